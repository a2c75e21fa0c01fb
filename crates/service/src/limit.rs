//! The limits that can delay or refuse a request: their names, who sets them, and how often each
//! has acted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::error::DoorError;

/// The time after which a refused client should retry, unless the limit knows better.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(100);

macro_rules! limits {
    ($($variant:ident $name:literal $reached:literal;)*) => {
        /// A limit of one node.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Limit {
            $(#[doc = concat!("Reached when ", $reached, ".")] $variant,)*
        }

        /// The name of each limit and what it means to reach it, in the order of [`Limit`].
        const LIMITS: &[(&str, &str)] = &[$(($name, $reached),)*];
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
    AnswerBytes "answer_bytes" "the answers that are being built are too large together";
    Watches "watches" "too many watches are open";
    Histories "histories" "too many readers of the whole history are running";
    KeepAlives "keep_alives" "too many keep-alives are waiting";
}

impl Limit {
    /// The name in metrics and errors; also the key of its setting, if it has one.
    #[must_use]
    pub const fn name(self) -> &'static str {
        LIMITS[self as usize].0
    }

    /// Says that the limit of the user or prefix `of` is reached, and who sets it.
    pub(crate) fn explain(self, of: Option<&str>) -> String {
        let (name, reached) = LIMITS[self as usize];
        match of {
            _ if self as usize > Self::Memory as usize => {
                format!("{reached} (the limit {name} is built in)")
            }
            Some(of) => format!("{reached} (the operator sets protection.{name}.{of})"),
            None => format!("{reached} (the operator sets protection.{name})"),
        }
    }
}

/// How often a limit has acted since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitCounts {
    /// See [`Limit::name`].
    pub limit: &'static str,
    /// Requests that it refused.
    pub refused: u64,
    /// Requests that it would have delayed or refused, had it been enforced for them.
    pub observed: u64,
    /// Requests that it made wait.
    pub delayed: u64,
}

/// Counts what the limits do.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    refused: [AtomicU64; LIMITS.len()],
    observed: [AtomicU64; LIMITS.len()],
    delayed: [AtomicU64; LIMITS.len()],
}

impl Tally {
    /// Counts a refusal and returns its error.
    pub(crate) fn refuse(&self, limit: Limit) -> DoorError {
        self.refuse_for(limit, None, RETRY_AFTER)
    }

    /// As [`Self::refuse`], with the user or prefix and the time to retry.
    pub(crate) fn refuse_for(
        &self,
        limit: Limit,
        of: Option<Arc<str>>,
        retry_after: Duration,
    ) -> DoorError {
        self.refused[limit as usize].fetch_add(1, Relaxed);
        DoorError::Overloaded { limit, of, retry_after }
    }

    pub(crate) fn observe(&self, limit: Limit) {
        self.observed[limit as usize].fetch_add(1, Relaxed);
    }

    pub(crate) fn delay(&self, limit: Limit) {
        self.delayed[limit as usize].fetch_add(1, Relaxed);
    }

    pub(crate) fn counts(&self) -> Vec<LimitCounts> {
        let counts = |at: usize| LimitCounts {
            limit: LIMITS[at].0,
            refused: self.refused[at].load(Relaxed),
            observed: self.observed[at].load(Relaxed),
            delayed: self.delayed[at].load(Relaxed),
        };
        (0..LIMITS.len()).map(counts).collect()
    }
}
