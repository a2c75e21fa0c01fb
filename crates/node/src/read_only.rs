//! Logs the beginning and the end of read-only mode, with the reason.
//!
//! The service decides whether writes are accepted ([`Door::write_mode`]).

use mainstay_consensus::ReadOnlyReason;
use mainstay_service::Door;
use tracing::{info, warn};

/// Logs each time the node begins to refuse writes, and when it accepts them again.
#[derive(Debug, Default)]
pub(crate) struct Announcer {
    told: Option<ReadOnlyReason>,
}

impl Announcer {
    /// Compares the present mode with the last one. A period that begins and ends between two calls
    /// is not logged.
    pub(crate) fn look(&mut self, door: &Door) {
        let now = door.write_mode().reason();
        if now == self.told {
            return;
        }
        match now {
            Some(reason) => warn!(
                reason = reason.as_str(),
                "this node refuses writes: {}; the data is safe, stale reads and watches go on; {}",
                reason.why(),
                reason.remedy()
            ),
            None => info!("this node takes writes again"),
        }
        self.told = now;
    }
}
