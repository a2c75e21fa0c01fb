//! Open-loop clients, which call at a fixed rate through the Rust client without
//! waiting for responses.
//!
//! An open-loop client has its own host, so nodes treat it as one client, separate from those of
//! the workload. Its calls are too many for the history; they are only counted, and use separate
//! keys.

use std::{ops::Range, sync::Arc, time::Duration};

use mainstay_client::{CallError, Client, ClientOptions, PageRequest, PutRequest};
use mainstay_world::{self as world, Buggify, Instant, Listener, Net, NetFuture, Stream, whole_ms};
use parking_lot::{Mutex, MutexGuard};

use crate::simulated::addresses::{client_address, client_url};

/// The time to live of the lease that an open-loop client keeps.
const LEASE_TTL: Duration = Duration::from_secs(3);

/// The parameters of an open-loop client.
#[derive(Debug, Clone)]
pub struct OpenLoopClient {
    /// The nodes that it knows, in the order of preference.
    pub nodes: Vec<u32>,
    /// The number of its calls.
    pub calls: u32,
    /// The time over which they are spread, in milliseconds.
    pub within_ms: u64,
    /// The operation that each call performs.
    pub op: OpenLoopOp,
    /// The timeout of a call in milliseconds.
    pub timeout_ms: u64,
    /// Whether the same program keeps a lease meanwhile.
    pub keeps_lease: bool,
}

/// One call of an open-loop client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenLoopOp {
    /// Writes a value of this many bytes.
    Put(usize),
    /// Lists the client's keys.
    Scan,
    /// A new program connects and reads its configuration, then writes a key.
    Reconnect,
}

/// The outcomes of an open-loop client's calls, updated while the simulation runs.
#[derive(Debug, Clone, Default)]
pub struct OpenLoopStats(Arc<Mutex<OpenLoopCounts>>);

/// The content of a [`OpenLoopStats`]. Times are simulated milliseconds.
#[derive(Debug, Default)]
pub struct OpenLoopCounts {
    /// When each successful call ended.
    pub served_ms: Vec<u64>,
    /// The calls that failed, and when.
    pub failed: Vec<(u64, CallError)>,
    /// The address of each attempt to connect.
    dialled: Vec<String>,
    /// Whether the lease was lost before the last call was sent.
    pub lost_lease: bool,
    /// Whether it is to make no further calls.
    pub is_stopped: bool,
    /// Whether all calls have ended.
    pub is_done: bool,
}

impl OpenLoopStats {
    /// Locks the counts.
    pub fn lock(&self) -> MutexGuard<'_, OpenLoopCounts> {
        self.0.lock()
    }

    /// The number of calls that succeeded in a period.
    #[must_use]
    pub fn served(&self, period_ms: Range<u64>) -> u64 {
        self.lock().served_ms.iter().filter(|at| period_ms.contains(at)).count() as u64
    }

    /// The number of attempts to connect to a node.
    #[must_use]
    pub fn dialled(&self, node: u32) -> usize {
        let address = client_address(node);
        self.lock().dialled.iter().filter(|dialled| **dialled == address).count()
    }
}

impl OpenLoopClient {
    /// Small writes at `per_second` for `ms` milliseconds.
    #[must_use]
    pub fn writing(nodes: &[u32], per_second: u64, ms: u64) -> Self {
        Self {
            nodes: nodes.to_vec(),
            calls: u32::try_from(per_second * ms / 1_000).unwrap_or(u32::MAX),
            within_ms: ms,
            op: OpenLoopOp::Put(8),
            timeout_ms: 2_000,
            keeps_lease: false,
        }
    }

    /// Makes all calls.
    pub(crate) async fn run(self, net: impl Net + 'static, buggify: Buggify, stats: OpenLoopStats) {
        let net: Arc<dyn Net> = Arc::new(ConnectCountingNet { net, stats: stats.clone() });
        let program = || Client::simulated(Arc::clone(&net), self.options(), buggify.clone());
        let shared = program();
        let lease = if self.keeps_lease { Some(shared.keep_lease(LEASE_TTL).await) } else { None };
        let (began, mut calls) = (Instant::now(), Vec::new());
        for number in 0..self.calls {
            let due = began + Duration::from_millis(self.within_ms) * number / self.calls;
            if due > Instant::now() {
                world::sleep_until(due).await;
            }
            if stats.lock().is_stopped {
                break;
            }
            let client = if self.op == OpenLoopOp::Reconnect { program() } else { shared.clone() };
            calls.push(world::spawn(self.op.count(client, stats.clone())));
        }
        stats.lock().lost_lease =
            lease.is_some_and(|lease| !lease.is_ok_and(|lease| lease.is_sure()));
        for call in calls {
            let _ended = call.await;
        }
        stats.lock().is_done = true;
    }

    fn options(&self) -> ClientOptions {
        let endpoint = |node: &u32| client_url(*node).parse().expect("it is well formed");
        ClientOptions {
            discover: false,
            sessions: false,
            timeout: Duration::from_millis(self.timeout_ms),
            attempt_timeout: Duration::from_millis(self.timeout_ms / 2),
            // A connection for each call, so that the nodes get the whole load.
            connections_max: 10_000,
            ..ClientOptions::new(self.nodes.iter().map(endpoint).collect())
        }
    }
}

impl OpenLoopOp {
    async fn count(self, client: Client, stats: OpenLoopStats) {
        let outcome = self.execute(&client).await;
        let now = turmoil::sim_elapsed().unwrap_or_default();
        let now_ms = whole_ms(now);
        match outcome {
            Ok(()) => stats.lock().served_ms.push(now_ms),
            Err(error) => stats.lock().failed.push((now_ms, error)),
        }
    }

    async fn execute(self, client: &Client) -> Result<(), CallError> {
        let len = match self {
            Self::Put(len) => len,
            Self::Scan => {
                let keys = PageRequest {
                    prefix: "crowd/".into(),
                    keys_only: true,
                    ..PageRequest::default()
                };
                return client.page(&keys).await.map(drop);
            }
            Self::Reconnect => client.get("crowd/configuration").await.map(|_response| 8)?,
        };
        client.put(PutRequest::new("crowd/key", vec![b'x'; len])).await.map(drop)
    }
}

/// A network that counts the attempts to connect.
struct ConnectCountingNet<N> {
    net: N,
    stats: OpenLoopStats,
}

impl<N: Net> Net for ConnectCountingNet<N> {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        self.stats.lock().dialled.push(address.to_owned());
        self.net.connect(address)
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        self.net.bind(address)
    }
}
