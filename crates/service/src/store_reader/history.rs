//! A reader of all keys with their history, limited in number by admission control.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use mainstay_consensus::Replica;
use mainstay_kv::Refusal;
use mainstay_replica::pinned_history::PinnedKeyHistory;

use crate::{admission::limits::InFlightCounters, error::ServiceError};

/// The history as of one moment, together with its share of the limit on readers.
pub struct HistoryReader {
    pinned: PinnedKeyHistory,
    _permit: HistoryReaderPermit,
}

/// A share of the limit, released when dropped.
#[derive(Debug)]
struct HistoryReaderPermit(Arc<InFlightCounters>);

impl HistoryReader {
    pub(crate) fn begin(
        replica: &Replica,
        in_flight: Arc<InFlightCounters>,
    ) -> Result<Self, ServiceError> {
        replica.check_local_read()?;
        in_flight.history_started()?;
        let permit = HistoryReaderPermit(in_flight);
        let pinned = replica.pin_history();
        if pinned.moment().is_importing() {
            return Err(Refusal::Importing.into());
        }
        Ok(Self { pinned, _permit: permit })
    }
}

impl Deref for HistoryReader {
    type Target = PinnedKeyHistory;

    fn deref(&self) -> &PinnedKeyHistory {
        &self.pinned
    }
}

impl DerefMut for HistoryReader {
    fn deref_mut(&mut self) -> &mut PinnedKeyHistory {
        &mut self.pinned
    }
}

impl Drop for HistoryReaderPermit {
    fn drop(&mut self) {
        self.0.history_ended();
    }
}
