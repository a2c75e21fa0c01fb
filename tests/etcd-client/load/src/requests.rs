//! Clients that put or get random keys, one request at a time.

use std::time::{Duration, Instant};

use etcd_client::{Client, Error};

use crate::{
    arguments::{Arguments, Mode},
    connect, key,
    stats::{Clock, Stats},
};

/// The workload that all clients run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Work {
    mode: Mode,
    keys: u64,
    value_size: usize,
    end: Instant,
}

impl Work {
    pub(crate) fn of(arguments: &Arguments) -> Self {
        let end = Instant::now() + Duration::from_secs(arguments.seconds);
        let Arguments { mode, keys, value_size, .. } = *arguments;
        Self { mode, keys, value_size, end }
    }

    /// Runs `count` clients on these connections until their time is over.
    pub(crate) async fn run(self, connections: &[Client], count: usize) -> Stats {
        let running: Vec<_> = (1_u64..)
            .zip(connections.iter().cycle().take(count))
            .map(|(seed, client)| tokio::spawn(self.client(client.clone(), seed)))
            .collect();
        let mut all = Stats::default();
        for client in running {
            all.add(client.await.unwrap_or_default());
        }
        all
    }

    async fn client(self, mut client: Client, seed: u64) -> Stats {
        let value = vec![b'v'; self.value_size];
        let (mut random, mut stats) = (seed, Stats::default());
        loop {
            let began = Instant::now();
            if began >= self.end {
                return stats;
            }
            let key = key(pick(&mut random, self.keys));
            let responded = match self.mode {
                Mode::Get => client.get(key, None).await.map(|_response| ()),
                Mode::Put | Mode::Watch => {
                    client.put(key, value.clone(), None).await.map(|_response| ())
                }
            };
            match responded {
                Ok(()) => stats.took(began.elapsed()),
                Err(_refused) => stats.failed += 1,
            }
        }
    }
}

pub(crate) async fn measure(arguments: &Arguments) -> Result<String, Error> {
    let connections = connect(&arguments.endpoints, arguments.connections).await?;
    let clock = Clock::start()?;
    let mut stats = Work::of(arguments).run(&connections, arguments.clients).await;
    let operations = stats.operations();
    stats.report(&clock, operations)
}

/// A random number below `keys`, from SplitMix64.
fn pick(state: &mut u64, keys: u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed ^ (mixed >> 31)) % keys
}
