//! The limits that can delay or refuse a request: their names, and who sets them.

use std::time::Duration;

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
    UserRate "user_rate" "this user sends too many requests a second";
    PrefixRate "prefix_rate" "these keys get too many requests a second";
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
}

impl Limit {
    /// The limits of rates.
    pub(crate) const RATES: [Self; 4] =
        [Self::NodeRate, Self::ClientRate, Self::UserRate, Self::PrefixRate];

    /// The name in metrics and errors; also the key of its setting, if it has one.
    #[must_use]
    pub const fn name(self) -> &'static str {
        LIMITS[self as usize].0
    }

    /// Says that the limit of the user or prefix `of` is reached, and who sets it. For
    /// [`Self::Watches`] and [`Self::Memory`], `of` is what is used.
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
            _ if self as usize > Self::Memory as usize => {
                format!("{reached} (the limit {name} is built in)")
            }
            Some(of) => format!("{reached} (the operator sets protection.{name}.{of})"),
            None => format!("{reached} (the operator sets protection.{name})"),
        }
    }
}
