//! The limits that can delay or refuse a request: their names, and who sets them.

use std::{sync::Arc, time::Duration};

/// The time after which a refused client should retry, unless the limit provides a more precise
/// one.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(100);

macro_rules! limits {
    ($($variant:ident $name:literal $reached:literal;)*) => {
        /// A limit of one node.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Limit {
            $(#[doc = concat!("Reached when ", $reached, ".")] $variant,)*
        }

        /// The name of each limit and what it means to reach it, in the order of [`Limit`].
        pub(crate) const LIMITS: &[(&str, &str)] = &[$(($name, $reached),)*];
    };
}

limits! {
    NodeRate "node_rate" "this node gets too many requests a second";
    ClientRate "client_rate" "this client sends too many requests a second";
    UserRate "user_rate" "this client is blocked, or sends more requests a second than its own rate";
    PrefixRate "prefix_rate" "these keys get too many requests a second";
    RoleRequests "role_requests" "this team sends too many requests a second";
    RoleBytes "role_bytes" "this team sends and receives too many bytes a second";
    RoleWatches "role_watches" "this team has too many watches";
    Concurrency "concurrency" "too many requests are running";
    ClientConcurrency "client_concurrency" "too many requests of this client are running";
    Memory "memory_bytes" "this node is short of memory";
    Reads "reads" "too many reads are running or waiting";
    Writes "writes" "too many writes are running or waiting";
    WriteBytes "write_bytes" "the writes that are running or waiting are too large together";
    ResponseBytes "answer_bytes" "the responses that are being built or sent are too large together";
    Watches "watches" "the open watches take too much memory";
    Histories "histories" "too many readers of the whole history are running";
    KeepAlives "keep_alives" "too many keep-alives are waiting";
    Connections "connections" "this client has its share of the node's connections";
    CostlyWrites "costly_writes" "too many transactions that visit many keys are waiting";
    LeaseMemory "lease_memory" "this client's leases take their share of the node's memory";
}

impl Limit {
    /// The limits that an operator sets for clients.
    pub(crate) const RATES: [Self; 7] = [
        Self::NodeRate,
        Self::ClientRate,
        Self::UserRate,
        Self::PrefixRate,
        Self::RoleRequests,
        Self::RoleBytes,
        Self::RoleWatches,
    ];

    /// The name in metrics and errors; also the key of its setting, if it has one.
    #[must_use]
    pub const fn name(self) -> &'static str {
        LIMITS[self as usize].0
    }

    /// Says that the limit of the user or prefix `of` is reached, and who sets it. For the
    /// other limits, `of` says how much is used.
    pub(crate) fn explain(self, of: Option<&str>) -> String {
        let (name, reached) = LIMITS[self as usize];
        match of {
            Some(usage) if self == Self::Watches => format!(
                "{reached}: {usage} (they get half of protection.memory_bytes, which the operator \
                 sets)"
            ),
            Some(usage) if self == Self::Memory => format!(
                "{reached}: the keys, index and small values of the store take {usage}, their share \
                 of protection.memory_bytes; delete keys and compact, or give the nodes more memory"
            ),
            Some(usage)
                if matches!(self, Self::RoleRequests | Self::RoleBytes | Self::RoleWatches) =>
            {
                format!("{usage} (the operator sets that with mainstay role limit)")
            }
            Some(usage) if self as usize > Self::Memory as usize => {
                format!("{reached}: {usage} (the limit {name} is built in)")
            }
            _ if self as usize > Self::Memory as usize => {
                format!("{reached} (the limit {name} is built in)")
            }
            Some(of) => format!("{reached} (the operator sets protection.{name}.{of})"),
            None => format!("{reached} (the operator sets protection.{name})"),
        }
    }
}

/// A bucket has no token for a request now.
#[derive(Debug)]
pub(crate) struct Throttled {
    pub(crate) limit: Limit,
    /// The user or prefix, or how much is used.
    pub(crate) of: Option<Arc<str>>,
    /// The time until there is one.
    pub(crate) wait: Duration,
    /// Whether that token is reserved for this request.
    pub(crate) is_reserved: bool,
}

impl Throttled {
    /// The one that refuses the request, or else the longer wait.
    pub(crate) fn worse(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter().chain(other).max_by_key(|it| (!it.is_reserved, it.wait))
    }
}
