//! What each follower has acknowledged to this leader, to notice a log that has gone back.
//!
//! openraft then sends the entries again; this serves to tell the operator, once. It also shows which
//! followers this leader still has to probe.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

/// The acknowledgements of all followers; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acknowledged(Arc<Mutex<BTreeMap<u64, FollowerLog>>>);

/// What is known of one follower's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FollowerLog {
    /// The last entry that the follower has acknowledged.
    last: Option<Acknowledgement>,
    /// How often the log has gone back.
    detected_losses: u64,
}

impl FollowerLog {
    /// Whether the follower has acknowledged any entry to the leader of `term`.
    pub(crate) fn is_known_in(self, term: u64) -> bool {
        self.last.is_some_and(|last| last.term == term)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Acknowledgement {
    /// The term of this leader at that time, not that of the entry.
    term: u64,
    index: u64,
}

impl Acknowledged {
    /// What is known of the log of `follower`. Read it before sending a request, and pass it along
    /// with the response.
    pub(crate) fn of(&self, follower: u64) -> FollowerLog {
        self.0.lock().get(&follower).copied().unwrap_or_default()
    }

    /// Records that `follower` has acknowledged the log up to `index` to the leader of `term`.
    /// `before` is what was known when the request was sent; if the follower has been found to have
    /// lost entries since, the response is outdated and ignored.
    pub(crate) fn note(&self, follower: u64, before: FollowerLog, term: u64, index: u64) {
        let mut all = self.0.lock();
        let log = all.entry(follower).or_default();
        if log.detected_losses == before.detected_losses {
            log.last = log.last.max(Some(Acknowledgement { term, index }));
        }
    }

    /// Records that `follower` lacks the entry `index`, and detects whether it has lost data.
    /// `before` is what was known of its log when the request was sent. If it had acknowledged the
    /// entry to the leader of `term` by then, this returns the last index that it had acknowledged.
    /// Returns `None` for an ordinary conflict, and for a loss that was already reported.
    pub(crate) fn note_conflict(
        &self,
        follower: u64,
        before: FollowerLog,
        term: u64,
        index: u64,
    ) -> Option<u64> {
        let acknowledged_index =
            before.last.filter(|last| last.term == term && index <= last.index)?.index;
        let mut all = self.0.lock();
        // If the count has changed since the request was sent, another response has already
        // reported this loss.
        let log =
            all.get_mut(&follower).filter(|log| log.detected_losses == before.detected_losses)?;
        *log = FollowerLog { last: None, detected_losses: log.detected_losses + 1 };
        Some(acknowledged_index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_from_before_a_log_went_back_does_not_count() {
        let all = Acknowledged::default();
        let old_stream = all.of(2);
        all.note(2, old_stream, 5, 40);
        let heartbeat = all.of(2);
        assert_eq!(all.note_conflict(2, heartbeat, 5, 40), Some(40));
        assert_eq!(all.note_conflict(2, heartbeat, 5, 40), None, "it is reported once");
        all.note(2, old_stream, 5, 41);
        all.note(2, all.of(2), 5, 12);
        assert_eq!(all.note_conflict(2, all.of(2), 5, 12), Some(12));
    }

    #[test]
    fn a_conflict_beyond_what_was_acknowledged_in_this_term_is_an_ordinary_one() {
        let all = Acknowledged::default();
        all.note(2, all.of(2), 5, 40);
        assert_eq!(all.note_conflict(2, all.of(2), 5, 41), None);
        assert_eq!(all.note_conflict(2, all.of(2), 7, 30), None);
    }
}
