//! A background load of writes, which are recorded in a history.
//!
//! Each logical client has one write in progress at a time, and changes to the next endpoint after
//! an error. Writes are never retried, so that the history shows the real outcome of each.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use mainstay_checkers::ledger::WriteOutcome;
use tokio::task::JoinHandle;

use crate::{
    client::{Client, NoResponse, Response},
    load::write_history::{Write, WriteHistory},
    wait::{pause, until},
};

/// The maximum number of logical clients.
const CLIENTS_MAX: usize = 256;

/// The maximum number of writes of a logical client: more than any test needs.
const WRITES_MAX: usize = 100_000;

/// The timeout after which the outcome of a write is unknown.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// A load that runs until it is stopped.
#[derive(Debug)]
pub struct BackgroundWriter {
    prefix: String,
    acknowledged: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<Vec<Write>>>,
}

impl BackgroundWriter {
    /// Starts `count` logical clients, distributed over the nodes of `clients`. All keys are below
    /// `prefix` and a slash.
    ///
    /// # Panics
    /// If `count` is out of range or there are no nodes.
    #[must_use]
    pub fn start(clients: &[Client], prefix: &str, count: usize) -> Self {
        assert!((1..=CLIENTS_MAX).contains(&count), "1 to {CLIENTS_MAX} logical clients");
        let acknowledged = Arc::<AtomicUsize>::default();
        let stop = Arc::<AtomicBool>::default();
        let tasks = (0..count).map(|number| {
            let load = LogicalClient {
                number,
                prefix: prefix.to_owned(),
                clients: clients.to_vec(),
                acknowledged: Arc::clone(&acknowledged),
                stop: Arc::clone(&stop),
            };
            tokio::spawn(load.run())
        });
        let tasks = tasks.collect();
        Self { prefix: format!("{prefix}/"), acknowledged, stop, tasks }
    }

    /// Waits until `count` more writes were acknowledged.
    ///
    /// # Panics
    /// If that does not happen.
    pub async fn acknowledges(&self, count: usize) {
        let before = self.acknowledged.load(Ordering::Relaxed);
        until(&format!("{count} more acknowledged writes"), async || {
            let more = self.acknowledged.load(Ordering::Relaxed) - before;
            if more >= count { Ok(()) } else { Err(format!("{more} of them")) }
        })
        .await;
    }

    /// Stops the load, waits for the writes in progress, and returns the history.
    ///
    /// # Panics
    /// If a response did not conform to the API.
    pub async fn stop(self) -> WriteHistory {
        self.stop.store(true, Ordering::Relaxed);
        let mut writes = Vec::new();
        for task in self.tasks {
            writes.extend(task.await.expect("a load ends with its writes"));
        }
        WriteHistory { prefix: self.prefix, writes }
    }
}

/// A logical client.
struct LogicalClient {
    number: usize,
    prefix: String,
    clients: Vec<Client>,
    acknowledged: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
}

impl LogicalClient {
    async fn run(self) -> Vec<Write> {
        let mut writes = Vec::new();
        let mut at = self.number;
        while writes.len() < WRITES_MAX && !self.stop.load(Ordering::Relaxed) {
            let write = self.write(writes.len(), at % self.clients.len()).await;
            match write.outcome {
                WriteOutcome::Acknowledged { .. } => {
                    self.acknowledged.fetch_add(1, Ordering::Relaxed);
                }
                WriteOutcome::Refused | WriteOutcome::Unknown => {
                    at += 1;
                    pause().await;
                }
            }
            writes.push(write);
        }
        writes
    }

    async fn write(&self, number: usize, at: usize) -> Write {
        let overwrites = number % 4 == 3;
        let key = if overwrites {
            format!("{}/{}/last", self.prefix, self.number)
        } else {
            format!("{}/{}/{number}", self.prefix, self.number)
        };
        let value = format!("{}-{number}", self.number);
        let started = Instant::now();
        let response =
            self.clients[at].put(&key, value.as_str()).within(RESPONSE_TIMEOUT).send().await;
        let outcome = outcome(&response);
        let ended = Instant::now();
        Write { client: self.number, key, value, overwrites, started, ended, outcome }
    }
}

fn outcome(response: &Result<Response, NoResponse>) -> WriteOutcome {
    match response {
        Ok(response) if response.status == 200 => {
            WriteOutcome::Acknowledged { revision: response.revision() }
        }
        Ok(response) => match response.problem() {
            Some(problem) if problem.took_effect == "no" => WriteOutcome::Refused,
            Some(problem) if problem.took_effect == "unknown" => WriteOutcome::Unknown,
            _ => panic!("{} is no response to a write: {}", response.status, response.text()),
        },
        Err(NoResponse::NotSent(_)) => WriteOutcome::Refused,
        Err(NoResponse::Lost(_)) => WriteOutcome::Unknown,
    }
}
