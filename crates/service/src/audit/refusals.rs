//! A record of refused requests, to find out later why a request failed.
//!
//! Refusals are written to the node's history, which keeps the newest, and to the log, without
//! values or secrets. The rate is limited, because a client that retries in a tight loop must not
//! cause a disk write each time; the next record says how many were skipped.

use std::{fmt, net::SocketAddr, ops::RangeInclusive};

use mainstay_kv::auth::NAME_LEN_MAX;
use mainstay_world::{EventLog, History, Instant};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::info;

use crate::audit::{AUDIT_TARGET, TEXT_BYTES_MAX, TraceId, bounded};

/// The kind of these records in the history.
pub const REFUSED_KIND: &str = "refused";

/// The stored refusals. The address follows the other fields; records of 0.1.4 and earlier have
/// none.
const REFUSALS: EventLog<RefusedRequest> = EventLog {
    kind: REFUSED_KIND,
    keep: 10_000,
    encode: |event| mainstay_codec::encode(&(event, &event.address)).ok(),
    decode: |bytes| match mainstay_codec::decode(bytes, RECORD_BYTES_MAX) {
        Ok((refusal, address)) => Some(RefusedRequest { address, ..refusal }),
        Err(_without_address) => mainstay_codec::decode(bytes, RECORD_BYTES_MAX).ok(),
    },
};

/// More than any record has bytes.
const RECORD_BYTES_MAX: usize = 16 * 1024;

/// The most records written per second.
const REFUSED_PER_SECOND: u32 = 10;

/// A refused request as stored in the history (`mainstay_codec`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedRequest {
    /// The node's wall clock in milliseconds since 1970.
    pub wall_ms: u64,
    /// The name of the operation.
    pub operation: String,
    /// The user name; empty if the client did not authenticate.
    pub principal: String,
    /// The trace id of the request; zero for none.
    pub trace_id: [u8; 16],
    /// The reason, as a sentence.
    pub why: String,
    /// The number of refusals before this one that the rate limit skipped.
    pub skipped: u64,
    /// The address of the client; empty if it was not recorded.
    #[serde(skip)]
    pub address: String,
}

/// Selects stored refusals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusalQuery {
    /// Their times, in milliseconds since 1970.
    pub wall_ms: RangeInclusive<u64>,
    /// Their user, or `None` for all; empty for clients that did not authenticate.
    pub principal: Option<String>,
    /// The most that are returned.
    pub limit: usize,
}

impl RefusalQuery {
    /// The newest refusals that match, newest first. It may decode all that are kept.
    pub(crate) fn run(&self, history: &dyn History) -> Vec<RefusedRequest> {
        let matches = |refusal: &RefusedRequest| {
            self.wall_ms.contains(&refusal.wall_ms)
                && self.principal.as_ref().is_none_or(|wanted| *wanted == refusal.principal)
        };
        REFUSALS.newest(history, REFUSALS.keep).filter(matches).take(self.limit).collect()
    }
}

/// Records refused requests at a limited rate.
pub(crate) struct RefusalLog {
    window: Mutex<RateWindow>,
}

struct RateWindow {
    second_began: Instant,
    written: u32,
    skipped: u64,
}

impl RefusalLog {
    pub(crate) fn new() -> Self {
        let window = RateWindow { second_began: Instant::now(), written: 0, skipped: 0 };
        Self { window: Mutex::new(window) }
    }

    /// Records that `operation` was refused.
    pub(crate) fn refused(
        &self,
        history: &dyn History,
        operation: &'static str,
        principal: impl FnOnce() -> String,
        client: SocketAddr,
        trace_id: [u8; 16],
        error: &dyn fmt::Display,
    ) {
        let Some(skipped) = self.admit() else { return };
        // Both may repeat whatever a client without a user has sent.
        let principal = bounded(&principal(), NAME_LEN_MAX);
        let error = bounded(&error.to_string(), TEXT_BYTES_MAX);
        info!(operation, principal, %client, skipped, %error, "a request was refused");
        info!(
            target: AUDIT_TARGET,
            operation, user = principal, %client, trace_id = %TraceId(&trace_id), skipped, why = %error,
            "refused"
        );
        let record = RefusedRequest {
            wall_ms: mainstay_world::wall_clock_ms(),
            operation: operation.to_owned(),
            principal,
            trace_id,
            why: error,
            skipped,
            address: client.to_string(),
        };
        REFUSALS.append(history, &record);
    }

    /// The number of refusals skipped since the last record, or `None` if this one is skipped, too.
    fn admit(&self) -> Option<u64> {
        let mut window = self.window.lock();
        let now = Instant::now();
        if now.since(window.second_began).as_secs() >= 1 {
            window.second_began = now;
            window.written = 0;
        }
        if window.written >= REFUSED_PER_SECOND {
            window.skipped += 1;
            return None;
        }
        window.written += 1;
        Some(std::mem::take(&mut window.skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    use bytes::Bytes;
    use mainstay_world::MemoryHistory;

    use crate::error::ServiceError;

    fn records(history: &MemoryHistory) -> Vec<RefusedRequest> {
        RefusalQuery { wall_ms: 0..=u64::MAX, principal: None, limit: 100 }.run(history)
    }

    #[test]
    fn refusals_are_selected_by_time_and_user() {
        let history = MemoryHistory::default();
        history.append(REFUSED_KIND, Bytes::from_static(b"\xff"), REFUSALS.keep);
        for (wall_ms, user) in [(1, "ann"), (2, ""), (3, "ann"), (4, "bob"), (5, "ann")] {
            let (operation, principal, why) = (String::new(), user.to_owned(), String::new());
            let refusal = RefusedRequest {
                wall_ms,
                operation,
                principal,
                trace_id: [0; 16],
                why,
                skipped: 0,
                address: String::new(),
            };
            let bytes = mainstay_codec::encode(&refusal).expect("encodes");
            history.append(REFUSED_KIND, bytes.into(), REFUSALS.keep);
        }
        let times = |wall_ms, user: Option<&str>, limit| -> Vec<u64> {
            let query = RefusalQuery { wall_ms, principal: user.map(str::to_owned), limit };
            query.run(&history).iter().map(|refusal| refusal.wall_ms).collect()
        };
        assert_eq!(times(2..=4, None, 9), [4, 3, 2]);
        assert_eq!(times(0..=9, Some("ann"), 2), [5, 3]);
        assert_eq!(times(0..=9, Some(""), 9), [2]);
    }

    #[tokio::test]
    async fn a_long_name_or_reason_is_cut_and_stays_on_one_line() {
        let (history, text) = (MemoryHistory::default(), "ä\n".repeat(100_000));
        let client = SocketAddr::from(([127, 0, 0, 1], 2379));
        RefusalLog::new().refused(&history, "log_in", || text.clone(), client, [0; 16], &text);
        let RefusedRequest { principal, why, .. } = records(&history).remove(0);
        assert_eq!(principal, "ä\\n".repeat(NAME_LEN_MAX / 4) + "...");
        assert_eq!(why, "ä\\n".repeat(TEXT_BYTES_MAX / 4) + "...");
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_written_slowly_and_counted() {
        let (audit, history) = (RefusalLog::new(), MemoryHistory::default());
        let client = SocketAddr::from(([127, 0, 0, 1], 2379));
        let refuse = || {
            audit.refused(
                &history,
                "put",
                || "ann".to_owned(),
                client,
                [7; 16],
                &ServiceError::ReadTimeout,
            )
        };
        for _ in 0..25 {
            refuse();
        }
        assert_eq!(records(&history).len(), 10);
        mainstay_world::sleep(Duration::from_secs(1)).await;
        refuse();
        let newest = records(&history).remove(0);
        assert_eq!((newest.skipped, newest.operation.as_str()), (15, "put"));
        assert_eq!((newest.principal.as_str(), newest.trace_id), ("ann", [7; 16]));
        assert_eq!(newest.why, ServiceError::ReadTimeout.to_string());
    }
}
