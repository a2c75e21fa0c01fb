//! What a watch asks for, apart from its start. Equal watches share one [`Selector`].

use std::sync::Arc;

use mainstay_kv::{Event, EventKind, KeyRange, RangeEnd};

use crate::{admission::limits::InFlightCounters, error::ServiceError, watch::WatchRequest};

/// The heap that a selector takes with its group and its place in the index, without its keys: for
/// a single key, and for a range.
const KEY_BYTES: usize = 432;
const RANGE_BYTES: usize = 592;

/// The keys and kinds of events that watches want; charged to the account of watches until it is
/// dropped.
#[derive(Debug)]
pub(crate) struct Selector {
    pub(crate) range: KeyRange,
    /// Whether events include the previous pair.
    pub(crate) previous: bool,
    no_put: bool,
    no_delete: bool,
    in_flight: Arc<InFlightCounters>,
}

impl Selector {
    pub(crate) fn new(
        request: &WatchRequest,
        in_flight: &Arc<InFlightCounters>,
    ) -> Result<Arc<Self>, ServiceError> {
        in_flight.reserve_watch_bytes(bytes(&request.range))?;
        Ok(Arc::new(Self {
            range: request.range.clone(),
            previous: request.previous,
            no_put: request.no_put,
            no_delete: request.no_delete,
            in_flight: Arc::clone(in_flight),
        }))
    }

    /// Its memory.
    pub(crate) fn bytes(&self) -> usize {
        bytes(&self.range)
    }

    /// What tells selectors of one range apart.
    pub(crate) const fn options(&self) -> [bool; 3] {
        [self.previous, self.no_put, self.no_delete]
    }

    /// The [`Self::options`] of the selector for `request`.
    pub(crate) const fn options_of(request: &WatchRequest) -> [bool; 3] {
        [request.previous, request.no_put, request.no_delete]
    }

    /// Whether `event`, whose key is in the range, passes the filters.
    pub(crate) const fn passes(&self, event: &Event) -> bool {
        match event.kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}

impl Drop for Selector {
    fn drop(&mut self) {
        self.in_flight.release_watch_bytes(bytes(&self.range));
    }
}

fn bytes(range: &KeyRange) -> usize {
    range.start.len()
        + match &range.end {
            RangeEnd::Single => KEY_BYTES,
            RangeEnd::Before(end) => RANGE_BYTES + end.len(),
            RangeEnd::Unbounded => RANGE_BYTES,
        }
}
