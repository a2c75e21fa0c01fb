//! The parameters of a benchmark: its mode, clients, keys, rate and duration.

use std::{sync::Arc, time::Duration};

use clap::ValueEnum;
use mainstay_client::{Credentials, Endpoint};
use mainstay_world::Net;

/// The workload of the clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum LoadMode {
    /// Write random keys.
    #[default]
    Put,
    /// Read random keys, linearizably.
    Get,
    /// Read random keys from the state of the connected node, without asking the leader.
    StaleGet,
    /// Read and write random keys, four reads for each write.
    Mixed,
    /// Read a key and write it if it has not changed since (compare and swap). There are few keys,
    /// so many attempts fail.
    Cas,
    /// The clients watch while --writers write.
    Watch,
    /// Write new keys through the Rust client, with sessions and retries, and check at the end that
    /// every acknowledged write exists and was applied once.
    Checked,
    /// Update pods of 5 to 20 kB by compare-and-put, beside node leases, lists, watches and
    /// compactions of the whole store.
    Kubernetes,
    /// Measure how long writes are interrupted when the process --stop-pid is paused and resumed.
    #[value(hide = true)]
    Freeze,
    /// Measure how long writes are interrupted by a transfer of leadership.
    #[value(hide = true)]
    Transfer,
    /// Measure the longest interruption of writes within --seconds; the caller causes the faults.
    #[value(hide = true)]
    Gap,
    /// Write until the first write is acknowledged.
    #[value(hide = true)]
    FirstWrite,
    /// Open --watches watches, and measure the time until one change has reached them.
    #[value(hide = true)]
    FanOut,
    /// Each client renews --keys leases on one stream, each as soon as its last renewal is done.
    #[value(hide = true)]
    Renew,
}

/// The API through which the clients send their requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum TargetApi {
    /// Mainstay's own, over HTTP/1.1.
    #[default]
    Native,
    /// Mainstay's own, through the Rust client; the clients of a thread share one.
    Rust,
    /// etcd's, over gRPC; the endpoints may be those of etcd.
    Etcd,
}

/// The parameters of [`LoadMode::Watch`]. All but `writers` apply to [`TargetApi::Etcd`] only.
#[derive(Debug, Clone, Copy, Default)]
pub struct WatchLoadOptions {
    /// The number of clients that write.
    pub writers: usize,
    /// The number of streams that carry the watches, between 1 and the number of clients.
    pub streams: usize,
    /// Whether each client watches the key with its number instead of all keys.
    pub one_key_each: bool,
    /// The number of further watchers of all keys, which never read.
    pub deaf: usize,
    /// The number of watches of [`LoadMode::FanOut`].
    pub count: u64,
}

/// The parameters of a measurement, with all defaults filled in.
#[derive(Clone)]
pub struct LoadPlan {
    /// The workload.
    pub mode: LoadMode,
    /// The API.
    pub api: TargetApi,
    /// The network on which clients connect.
    pub net: Arc<dyn Net>,
    /// The user that clients log in as.
    pub credentials: Option<Credentials>,
    /// The nodes; at least one.
    pub endpoints: Vec<Endpoint>,
    /// The number of clients.
    pub clients: usize,
    /// The number of gRPC connections that the clients share; at least 1.
    pub connections: usize,
    /// Between 1 and the number of connections.
    pub threads: usize,
    /// The writers and watches of [`LoadMode::Watch`].
    pub watches: WatchLoadOptions,
    /// The size of a value in bytes.
    pub value_size: usize,
    /// The number of different keys.
    pub keys: u64,
    /// The duration of the measurement.
    pub duration: Duration,
    /// The duration of the load before the measurement.
    pub warm_up: Duration,
    /// The requests per second of an open loop.
    pub rate: Option<u32>,
    /// The timeout of a request.
    pub timeout: Duration,
}

impl LoadPlan {
    /// The endpoint of a client. Clients are assigned to the endpoints in turn.
    pub(crate) fn endpoint(&self, client: usize) -> &Endpoint {
        &self.endpoints[client % self.endpoints.len()]
    }

    /// The header lines that every request of a client has: its host and its credentials.
    pub(crate) fn headers(&self, client: usize) -> String {
        let mut lines = format!("host: {}\r\n", self.endpoint(client).address());
        if let Some(header) = self.credentials.as_ref().map(Credentials::header) {
            lines += &format!("authorization: {}\r\n", String::from_utf8_lossy(header.as_bytes()));
        }
        lines
    }
}

impl LoadMode {
    /// Whether the mode leaves keys in the store.
    pub const fn writes(self) -> bool {
        !matches!(self, Self::Get | Self::StaleGet | Self::Renew)
    }

    /// Whether the mode works with [`TargetApi::Rust`].
    pub const fn can_use_rust_client(self) -> bool {
        matches!(
            self,
            Self::Put | Self::Get | Self::StaleGet | Self::Mixed | Self::Cas | Self::Checked
        )
    }

    /// The mode's name on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no mode is skipped");
        value.get_name().to_owned()
    }
}
