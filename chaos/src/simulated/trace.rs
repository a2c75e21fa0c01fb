//! Computes a hash of all events of a run in order.
//!
//! It covers every network message with its payload, every disk call, every change of role and
//! every applied position, each with the simulated time. Two runs are identical if and only if
//! their hashes are equal. With a log, each event also produces a line, which shows the first
//! difference between two runs.

use std::{fmt::Write as _, sync::Arc};

use mainstay_world::NodeEvent;
use parking_lot::Mutex;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The hash and the log of a run. Clones refer to the same state.
#[derive(Clone, Default)]
pub struct Trace {
    state: Arc<Mutex<TraceState>>,
}

#[derive(Default)]
struct TraceState {
    hasher: Xxh3,
    now_us: u64,
    events: u64,
    messages: u64,
    log: Option<String>,
}

impl Trace {
    /// Creates a trace that also records a line for each event.
    #[must_use]
    pub fn with_log() -> Self {
        let trace = Self::default();
        trace.state.lock().log = Some(String::new());
        trace
    }

    /// Sets the time of the following events, in simulated microseconds.
    pub fn set_now_us(&self, now_us: u64) {
        self.state.lock().now_us = now_us;
    }

    /// The simulated time in microseconds.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.state.lock().now_us
    }

    /// Adds an event of `kind` on the host `host`, with its numbers and its payload.
    pub fn record(&self, kind: &'static str, host: u32, numbers: &[u64], bytes: &[u8]) {
        let mut state = self.state.lock();
        let now_us = state.now_us;
        state.events += 1;
        state.hasher.update(&now_us.to_le_bytes());
        state.hasher.update(kind.as_bytes());
        state.hasher.update(&host.to_le_bytes());
        for number in numbers {
            state.hasher.update(&number.to_le_bytes());
        }
        state.hasher.update(&(bytes.len() as u64).to_le_bytes());
        state.hasher.update(bytes);
        if let Some(log) = &mut state.log {
            let hash = xxh3_64(bytes);
            let len = bytes.len();
            // Writing to a string cannot fail.
            let _ = writeln!(log, "{now_us} {kind} {host} {numbers:?} {len} {hash:016x}");
        }
    }

    /// Adds a write of `host` to the connection between `ports`.
    pub fn record_message(&self, host: u32, ports: &[u64], bytes: &[u8]) {
        self.state.lock().messages += 1;
        self.record("sent", host, ports, bytes);
    }

    /// The number of writes to all connections so far.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.state.lock().messages
    }

    /// Adds an event that the code of a node has reported.
    pub fn record_event(&self, host: u32, event: &NodeEvent) {
        let mut state = self.state.lock();
        let now_us = state.now_us;
        state.events += 1;
        std::hash::Hash::hash(&(now_us, host, event), &mut state.hasher);
        if let Some(log) = &mut state.log {
            // Writing to a string cannot fail.
            let _ = writeln!(log, "{now_us} event {host} {event:?}");
        }
    }

    /// The hash of all events so far.
    #[must_use]
    pub fn hash(&self) -> u128 {
        self.state.lock().hasher.digest128()
    }

    /// The number of events so far.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.state.lock().events
    }

    /// The recorded lines; empty without a log.
    #[must_use]
    pub fn log(&self) -> String {
        self.state.lock().log.clone().unwrap_or_default()
    }
}

impl std::fmt::Debug for Trace {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Trace").field("events", &self.events()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_depends_on_order_time_host_and_payload() {
        let hash = |time, host, bytes: &[u8]| {
            let trace = Trace::default();
            trace.set_now_us(time);
            trace.record("sent", host, &[1], bytes);
            trace.record("sent", 9, &[], b"");
            trace.hash()
        };
        assert_eq!(hash(1, 2, b"a"), hash(1, 2, b"a"));
        assert_ne!(hash(1, 2, b"a"), hash(2, 2, b"a"));
        assert_ne!(hash(1, 2, b"a"), hash(1, 3, b"a"));
        assert_ne!(hash(1, 2, b"a"), hash(1, 2, b"b"));
    }

    #[test]
    fn the_log_has_a_line_for_each_event() {
        let trace = Trace::with_log();
        trace.record("sync", 1, &[7], b"x");
        trace.record("sync", 2, &[8], b"");
        assert_eq!(trace.log().lines().count(), 2);
        assert_eq!(trace.events(), 2);
    }
}
