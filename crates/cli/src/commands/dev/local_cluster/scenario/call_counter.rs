//! Counts the calls of the command, by relaying its connections to the nodes.
//!
//! Only a listener that outlives a node sees the calls that are made while the node is down. So
//! this process listens at the client addresses, and closes a connection to a dead node at once.
//!
//! The bytes may be encrypted. A call begins when the command sends after a response or a pause, and
//! lasts until the last bytes that it receives before the next one.

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::Context as _;
use mainstay_world::{Instant, Listener, Net as _, RealNet, Stream, sleep, spawn, whole_ms};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};

use crate::commands::dev::local_cluster::layout::DevClusterLayout;

/// Times are kept in ticks of this length, so that memory does not grow with the rate of calls.
const TICK_MS: u64 = 10;

/// After so many ticks without a response, what the command sends is a new call.
const PAUSE_TICKS: u64 = 10;

const BUFFER_BYTES: usize = 16 * 1024;

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Clones share their counts.
#[derive(Clone)]
pub(super) struct CallCounter {
    start: Instant,
    counts: Arc<Mutex<BTreeMap<Call, u64>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    node: u32,
    first_tick: u64,
    last_tick: u64,
}

/// The newest call on a connection, and whether it has got a response.
type NewestCall = Mutex<Option<(Call, bool)>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CallCounter {
    /// Listens in place of the hidden nodes of the layout.
    pub(super) async fn listen(layout: &DevClusterLayout) -> anyhow::Result<Self> {
        let counter = Self { start: Instant::now(), counts: Arc::default() };
        for (node, plan) in (0..).zip(&layout.nodes) {
            let address = &plan.client_addr;
            if let Some(hidden) = layout.hidden_addresses.get(address) {
                let listener =
                    RealNet.bind(address).await.with_context(|| format!("listen on {address}"))?;
                spawn(counter.clone().accept(listener, node, hidden.clone()));
            }
        }
        Ok(counter)
    }

    /// The number of all calls so far.
    pub(super) fn total(&self) -> u64 {
        lock(&self.counts).values().sum()
    }

    /// The number of calls that were under way in `period`, at the nodes that `counts` accepts.
    pub(super) fn during(&self, period: Range<Instant>, counts: impl Fn(u32) -> bool) -> u64 {
        let (from, until) = (self.tick(period.start), self.tick(period.end));
        let calls = lock(&self.counts);
        let met =
            calls.iter().filter(|(call, _count)| call.last_tick > from && call.first_tick < until);
        met.filter(|(call, _count)| counts(call.node)).map(|(_call, count)| count).sum()
    }

    fn tick(&self, time: Instant) -> u64 {
        whole_ms(time.since(self.start)) / TICK_MS
    }

    async fn accept(self, mut listener: Box<dyn Listener>, node: u32, hidden: String) {
        loop {
            match listener.accept().await {
                Ok((command, _peer)) => {
                    drop(spawn(self.clone().relay(command, node, hidden.clone())))
                }
                Err(_no_descriptor) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    async fn relay(self, command: Stream, node: u32, hidden: String) {
        let newest = NewestCall::default();
        let Ok(to_node) = RealNet.connect(&hidden).await else {
            return self.note(&newest, node, false);
        };
        let ((from_command, to_command), (from_node, to_node)) = (split(command), split(to_node));
        let _closed = tokio::try_join!(
            copy(from_command, to_node, || self.note(&newest, node, false)),
            copy(from_node, to_command, || self.note(&newest, node, true)),
        );
    }

    /// Notes bytes on a connection.
    fn note(&self, newest: &NewestCall, node: u32, is_response: bool) {
        let (now, mut newest, mut counts) =
            (self.tick(Instant::now()), lock(newest), lock(&self.counts));
        let mut call = Call { node, first_tick: now, last_tick: now };
        match *newest {
            Some((earlier, has_response))
                if is_response || !has_response && now < earlier.last_tick + PAUSE_TICKS =>
            {
                call.first_tick = earlier.first_tick;
                if let Some(count @ 2..) = counts.remove(&earlier) {
                    counts.insert(earlier, count - 1);
                }
            }
            None if is_response => return,
            _ => {}
        }
        *counts.entry(call).or_default() += 1;
        *newest = Some((call, is_response));
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    note: impl Fn(),
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let len = from.read(&mut buffer).await?;
        if len == 0 {
            return to.shutdown().await;
        }
        note();
        to.write_all(&buffer[..len]).await?;
    }
}
