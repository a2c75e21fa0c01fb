//! Programs that use the Rust client continuously. They stop at the first failed request, and
//! return the writes at the end.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use mainstay_checkers::ledger::{WriteLedger, WriteOutcome};
use mainstay_client::{Client as RustClient, ClientOptions, Endpoint, PutRequest};
use mainstay_tests::{WAIT_TIMEOUT, until};
use mainstay_world::RealNet;
use tokio::task::JoinHandle;

/// The interval between the writes of a program. Every fifth write is read back.
const PACE: Duration = Duration::from_millis(20);

/// Running programs.
pub(crate) struct ClientLoad {
    shared: Arc<LoadState>,
    tasks: Vec<JoinHandle<WriteLedger>>,
}

/// The state that all programs share.
#[derive(Debug, Default)]
struct LoadState {
    requests: AtomicUsize,
    stop: AtomicBool,
}

impl ClientLoad {
    /// Starts one program for each of `clients`, with keys that begin with `prefix`.
    pub(crate) fn start(prefix: &str, clients: impl IntoIterator<Item = RustClient>) -> Self {
        let shared = Arc::<LoadState>::default();
        let tasks = clients
            .into_iter()
            .enumerate()
            .map(|(number, client)| {
                let keys = format!("{prefix}{number}/");
                tokio::spawn(program(client, keys, Arc::clone(&shared)))
            })
            .collect();
        Self { shared, tasks }
    }

    /// Waits until `count` more requests have succeeded.
    pub(crate) async fn write_more(&self, count: usize) {
        let before = self.shared.requests.load(Ordering::Relaxed);
        until(&format!("{count} more requests"), async || {
            assert!(self.tasks.iter().all(|task| !task.is_finished()), "a request failed");
            let more = self.shared.requests.load(Ordering::Relaxed) - before;
            if more >= count { Ok(()) } else { Err(format!("{more} of them")) }
        })
        .await;
    }

    /// Stops the programs and returns what they wrote.
    pub(crate) async fn stop(self) -> WriteLedger {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut written = WriteLedger::default();
        for task in self.tasks {
            written.append(task.await.expect("no request failed"));
        }
        written
    }
}

/// A Rust client whose calls do not fail for lack of time.
pub(crate) fn patient_client(endpoints: Vec<Endpoint>) -> RustClient {
    let options = ClientOptions {
        timeout: WAIT_TIMEOUT,
        unreachable_patience: WAIT_TIMEOUT,
        ..ClientOptions::new(endpoints)
    };
    RustClient::new(Arc::new(RealNet), options)
}

/// Writes keys and reads every fifth one back until it is stopped. Panics at the first failed
/// request.
async fn program(client: RustClient, keys: String, shared: Arc<LoadState>) -> WriteLedger {
    let mut written = WriteLedger::default();
    let mut pace = tokio::time::interval(PACE);
    for count in 0.. {
        if shared.stop.load(Ordering::Relaxed) {
            break;
        }
        pace.tick().await;
        let key = format!("{keys}{count}");
        let put = client.put(PutRequest::new(key.clone(), key.clone())).await;
        let revision = put.unwrap_or_else(|error| panic!("{key}: {error:?}")).value.revision;
        written.record(
            key.clone().into(),
            key.clone().into(),
            WriteOutcome::Acknowledged { revision },
        );
        if count % 5 == 0 {
            let got = client.get(key.as_str()).await;
            let got = got.unwrap_or_else(|error| panic!("get of {key}: {error:?}")).value;
            assert_eq!(got.map(|pair| pair.mod_revision), Some(revision), "{key}");
        }
        shared.requests.fetch_add(1, Ordering::Relaxed);
    }
    written
}
