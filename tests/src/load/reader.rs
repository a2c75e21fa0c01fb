//! Background readers that record what they read, with the time.
//!
//! Each reader always uses the same node, in order to detect a node that serves linearizable reads
//! with outdated data.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::task::JoinHandle;

use crate::{
    client::Client,
    load::write_history::WriteHistory,
    wait::{pause, until},
};

/// The maximum number of reads of one reader.
const READS_MAX: usize = 200_000;

/// The timeout for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// The result of a linearizable read.
#[derive(Debug, Clone)]
pub struct ObservedRead {
    /// The node that responded.
    pub url: String,
    /// The key.
    pub key: String,
    /// The mod revision of the key; 0 if it does not exist.
    pub mod_revision: u64,
    /// The time at which the read was sent.
    pub started: Instant,
    /// The time of the response.
    pub ended: Instant,
}

/// Background readers that run until they are stopped.
#[derive(Debug)]
pub struct BackgroundReader {
    responded: Vec<Arc<AtomicUsize>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<Vec<ObservedRead>>>,
}

impl BackgroundReader {
    /// Starts a reader for each node, which reads `keys` in turn.
    #[must_use]
    pub fn start(clients: &[Client], keys: &[String]) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let mut responded = Vec::new();
        let mut tasks = Vec::new();
        for client in clients {
            let counter = Arc::<AtomicUsize>::default();
            responded.push(Arc::clone(&counter));
            let (client, keys, stop) = (client.clone(), keys.to_vec(), Arc::clone(&stop));
            tasks.push(tokio::spawn(read(client, keys, counter, stop)));
        }
        Self { responded, stop, tasks }
    }

    /// Waits until reader `at` has received `count` more responses.
    ///
    /// # Panics
    /// If that does not happen.
    pub async fn reads(&self, at: usize, count: usize) {
        let responded = &self.responded[at];
        let before = responded.load(Ordering::Relaxed);
        until(&format!("{count} more reads of reader {at}"), async || {
            let more = responded.load(Ordering::Relaxed) - before;
            if more >= count { Ok(()) } else { Err(format!("{more} of them")) }
        })
        .await;
    }

    /// Stops the readers and returns their results.
    ///
    /// # Panics
    /// If a response did not conform to the API.
    pub async fn stop(self) -> Vec<ObservedRead> {
        self.stop.store(true, Ordering::Relaxed);
        let mut observations = Vec::new();
        for task in self.tasks {
            observations.extend(task.await.expect("a reader ends with its observations"));
        }
        observations
    }
}

async fn read(
    client: Client,
    keys: Vec<String>,
    responded: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
) -> Vec<ObservedRead> {
    let mut observations = Vec::new();
    for key in keys.iter().cycle().take(READS_MAX) {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let started = Instant::now();
        let response = client.get(key).within(RESPONSE_TIMEOUT).send().await;
        let ended = Instant::now();
        let mod_revision = match response {
            Ok(response) if response.status == 200 => response.number("Mainstay-Mod-Revision"),
            Ok(response) if response.status == 404 => 0,
            Ok(response) => {
                assert!(response.problem().is_some(), "{} {}", response.status, response.text());
                pause().await;
                continue;
            }
            Err(_no_response) => {
                pause().await;
                continue;
            }
        };
        responded.fetch_add(1, Ordering::Relaxed);
        let (url, key) = (client.url().to_owned(), key.clone());
        observations.push(ObservedRead { url, key, mod_revision, started, ended });
    }
    observations
}

/// Checks that no read returned an older revision of a key than any write or read that had ended
/// before it was sent, on whichever node.
///
/// # Panics
/// If a read returned an older revision.
pub fn assert_monotonic_reads(observations: &[ObservedRead], history: &WriteHistory) {
    // For each key, the known revisions as (time, revision).
    let mut known: BTreeMap<&str, Vec<(Instant, u64)>> = BTreeMap::new();
    for (write, revision) in history.revisions() {
        known.entry(&write.key).or_default().push((write.ended, revision));
    }
    for seen in observations {
        known.entry(&seen.key).or_default().push((seen.ended, seen.mod_revision));
    }
    let mut by_start: Vec<_> = observations.iter().collect();
    by_start.sort_by_key(|seen| seen.started);
    for (key, mut facts) in known {
        facts.sort_by_key(|(ended, _revision)| *ended);
        let mut facts = facts.into_iter().peekable();
        let mut highest = 0;
        for seen in by_start.iter().filter(|seen| seen.key == key) {
            while let Some((_, revision)) = facts.next_if(|(ended, _)| *ended < seen.started) {
                highest = highest.max(revision);
            }
            assert!(
                seen.mod_revision >= highest,
                "a linearizable read went back: {seen:?}, while revision {highest} was known"
            );
        }
    }
}
