//! Whether the connections of one kind to a peer work, for the verdicts about health.

use std::sync::Arc;

use mainstay_world::Instant;
use parking_lot::Mutex;

/// The failures of one kind of connection; clones share them.
#[derive(Debug, Clone, Default)]
pub struct FailureRecord(Arc<Mutex<Failures>>);

#[derive(Debug, Default)]
struct Failures {
    since: Option<Instant>,
    last: Option<(Instant, Arc<str>)>,
    has_fallen_silent: bool,
}

impl FailureRecord {
    /// Records that a connection could not be opened, or was lost.
    pub fn failed(&self, error: Arc<str>) {
        let (now, mut failures) = (Instant::now(), self.0.lock());
        failures.since.get_or_insert(now);
        failures.last = Some((now, error));
    }

    /// Records that an open connection was given up because nothing arrived on it.
    pub fn fell_silent(&self) {
        self.0.lock().has_fallen_silent = true;
    }

    /// Whether [`Self::fell_silent`] was called since the last call of this method.
    pub(crate) fn take_silence(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_fallen_silent)
    }

    /// Records that the peer has responded.
    pub fn responded(&self) {
        self.0.lock().since = None;
    }

    /// The time of the first failure after the last response; `None` if there was none.
    pub fn failing_since(&self) -> Option<Instant> {
        self.0.lock().since
    }

    /// The newest error, if it is current or has occurred at `since` or later.
    pub fn last_error(&self, since: Instant) -> Option<Arc<str>> {
        let failures = self.0.lock();
        let (at, error) = failures.last.as_ref()?;
        (failures.since.is_some() || *at >= since).then(|| Arc::clone(error))
    }
}
