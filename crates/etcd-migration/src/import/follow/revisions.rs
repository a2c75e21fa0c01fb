//! Turns the responses of a watch on all keys into steps of whole, consecutive revisions.

use std::collections::{BTreeSet, VecDeque};

use mainstay_client::{Import, KeyValue};
use mainstay_etcd_protocol::mvccpb::{Event, event::EventType};

use crate::import::{
    ImportError,
    destination::{STEP_BYTES, STEP_BYTES_MAX, STEP_ROWS, step_bytes},
    etcd_client::pair_of,
};

/// The events that were received and are not known to be written.
#[derive(Default)]
pub(super) struct PendingRevisions {
    revisions: VecDeque<Revision>,
    /// Whether a further fragment may add events to the last revision.
    is_last_open: bool,
}

struct Revision {
    number: u64,
    /// Incomplete once `bytes` is beyond the size of a step.
    pairs: Vec<KeyValue>,
    bytes: usize,
}

impl PendingRevisions {
    /// Adds the events of a response.
    pub(super) fn push(&mut self, events: Vec<Event>, is_fragment: bool) {
        if !events.is_empty() {
            self.is_last_open = is_fragment;
        }
        for event in events {
            let is_deletion = event.r#type() == EventType::Delete;
            let pair = pair_of(event.kv.unwrap_or_default());
            let number = pair.mod_revision;
            let pair = if is_deletion { Import::deletion(pair.key, number) } else { pair };
            if self.revisions.back().is_none_or(|last| last.number != number) {
                self.revisions.push_back(Revision { number, pairs: Vec::new(), bytes: 0 });
            }
            let last = self.revisions.back_mut().expect("there is one now");
            last.bytes += step_bytes(&pair);
            if last.bytes <= STEP_BYTES_MAX {
                last.pairs.push(pair);
            }
        }
    }

    /// Whether the whole revisions fill a step.
    pub(super) fn is_full(&self) -> bool {
        self.whole().map(|revision| revision.bytes).sum::<usize>() >= STEP_BYTES
    }

    /// Drops the revisions up to `written`, and returns the pairs of the step after it; none if no
    /// further revision is complete.
    ///
    /// # Errors
    /// [`ImportError::Gap`] if the next revision is missing or cannot be a step.
    pub(super) fn step_after(&mut self, written: u64) -> Result<Vec<KeyValue>, ImportError> {
        let done = self.whole().take_while(|revision| revision.number <= written).count();
        self.revisions.drain(..done);
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        for (number, revision) in (written + 1..).zip(self.whole()) {
            let obstacle = revision.obstacle(number);
            bytes += revision.bytes;
            let is_full = bytes > STEP_BYTES || pairs.len() >= STEP_ROWS;
            if !pairs.is_empty() && (is_full || obstacle.is_some()) {
                break;
            }
            if let Some(why) = obstacle {
                return Err(ImportError::Gap(format!("revision {number} of etcd {why}")));
            }
            pairs.extend_from_slice(&revision.pairs);
        }
        Ok(pairs)
    }

    fn whole(&self) -> impl Iterator<Item = &Revision> {
        let count = self.revisions.len().saturating_sub(usize::from(self.is_last_open));
        self.revisions.iter().take(count)
    }
}

impl Revision {
    /// Why this cannot be written as the revision `number`.
    fn obstacle(&self, number: u64) -> Option<&'static str> {
        let mut keys = BTreeSet::new();
        if self.number != number {
            Some("is missing in its watch")
        } else if self.bytes > STEP_BYTES_MAX {
            Some("changes more keys than one log entry takes")
        } else if !self.pairs.iter().all(|pair| keys.insert(&pair.key)) {
            Some("changes a key twice")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_etcd_protocol::mvccpb;
    use proptest::prelude::*;

    use super::*;

    fn event(key: usize, revision: u64, value_bytes: usize) -> Event {
        let kv = mvccpb::KeyValue {
            key: Bytes::from(key.to_string()),
            value: Bytes::from(vec![0; value_bytes]),
            mod_revision: revision.cast_signed(),
            version: 1,
            ..mvccpb::KeyValue::default()
        };
        Event { kv: Some(kv), ..Event::default() }
    }

    proptest! {
        #[test]
        fn every_step_has_whole_revisions_however_the_events_are_fragmented(
            sizes in prop::collection::vec(1..5_usize, 1..20),
            fragment in 1..7_usize,
            value_bytes in prop_oneof![Just(1_usize), Just(300_000)],
        ) {
            let of = |(revision, keys)| (0..keys).map(move |key| event(key, revision, value_bytes));
            let events: Vec<Event> = (5..).zip(sizes.clone()).flat_map(of).collect();
            let (mut pending, mut written, mut count) = (PendingRevisions::default(), 5, sizes[0]);
            let fragments = events.len().div_ceil(fragment);
            for (at, part) in events.chunks(fragment).enumerate() {
                pending.push(part.to_vec(), at + 1 < fragments);
                while let step = pending.step_after(written).expect("none is missing")
                    && let Some(last) = step.last()
                {
                    written = last.mod_revision;
                    count += step.len();
                    let whole = sizes.iter().zip(5..=written).map(|(keys, _)| keys);
                    prop_assert_eq!(count, whole.sum::<usize>());
                }
            }
            prop_assert_eq!(count, events.len());
        }
    }

    #[test]
    fn the_revisions_before_a_gap_are_written_first() {
        for (events, why) in [
            (vec![event(0, 4, 1)], "is missing"),
            (vec![event(0, 3, 1), event(0, 3, 1)], "twice"),
            ((0..8).map(|key| event(key, 3, 1_000_000)).collect(), "more keys"),
        ] {
            let mut pending = PendingRevisions::default();
            pending.push([vec![event(0, 2, 1)], events].concat(), false);
            assert_eq!(pending.step_after(1).expect("is whole").len(), 1);
            let gap = pending.step_after(2).expect_err("cannot be written").to_string();
            assert!(gap.contains("revision 3") && gap.contains(why), "{gap}");
        }
    }
}
