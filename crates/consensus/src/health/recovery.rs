//! Whether the leader's log has reached a node since its start, or since a time without a leader.
//!
//! Pure: the caller supplies the terms and the indexes.

/// The progress of one node towards being ready.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    stage: Stage,
    required: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    AwaitsTerm,
    AwaitsEntries,
    Done,
}

/// What a node knows at one time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecoverySample {
    /// Whether it has recently been in contact with a leader, or as the leader with a quorum.
    pub(crate) has_contact: bool,
    /// The term of the leader that it knows, and that of the last append that it has received.
    pub(crate) known_term: u64,
    pub(crate) append_term: u64,
    /// The last entry of the leader's log, if that is known.
    pub(crate) leader_end: Option<u64>,
    pub(crate) committed_index: u64,
    pub(crate) applied_index: u64,
    pub(crate) applied_term: u64,
}

impl Recovery {
    /// Starts over, because the contact with the leader was lost.
    pub(crate) const fn restart(&mut self) {
        self.stage = Stage::AwaitsTerm;
    }

    /// Lowers the index that this node must reach to `end`, where the leader's log ends. A new
    /// leader overstates its commit index, and may lose those entries.
    pub(crate) fn limit_to(&mut self, end: u64) {
        self.required = self.required.min(end);
    }

    /// Moves through the stages of catching up. First the node must be in contact with a leader,
    /// and apply an entry of that leader's term. The commit index at that moment becomes the
    /// `required` index. The node has caught up once it has applied that index.
    pub(crate) fn advance(&mut self, sample: RecoverySample) {
        if self.stage == Stage::AwaitsTerm {
            // Until an entry of the leader's term is applied, the commit index is not reliable. The
            // end of the leader's log, if it is known, is required meanwhile.
            let has_applied_term = sample.applied_term == sample.known_term;
            self.required = match sample.leader_end {
                Some(leader_end) if !has_applied_term => leader_end,
                Some(_) | None => sample.committed_index,
            };
            // An append from a later term comes from a leader that this node does not know yet.
            // `has_applied_term` then refers to the old leader, and proves nothing.
            let is_known_term_outdated = sample.append_term > sample.known_term;
            if has_applied_term && sample.has_contact && !is_known_term_outdated {
                self.stage = Stage::AwaitsEntries;
            }
        }
        if self.stage == Stage::AwaitsEntries && sample.applied_index >= self.required {
            self.stage = Stage::Done;
        }
    }

    /// Whether the node has caught up with the leader's log.
    pub(crate) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// The index that the node must apply to have caught up: the commit index when its contact with
    /// the leader began.
    pub(crate) const fn required(&self) -> u64 {
        self.required
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that has all of term 1, and is in contact with that term's leader.
    const CURRENT: RecoverySample = RecoverySample {
        has_contact: true,
        known_term: 1,
        append_term: 1,
        leader_end: None,
        committed_index: 70,
        applied_index: 70,
        applied_term: 1,
    };

    fn done_after<const N: usize>(samples: [RecoverySample; N]) -> [bool; N] {
        let mut recovery = Recovery::default();
        samples.map(|sample| {
            recovery.advance(sample);
            recovery.is_done()
        })
    }

    #[test]
    fn a_node_needs_a_leader_and_the_entries_that_were_committed_when_it_found_one() {
        let alone = RecoverySample { has_contact: false, ..CURRENT };
        let found = RecoverySample { committed_index: 90, ..CURRENT };
        let caught_up = RecoverySample { committed_index: 95, applied_index: 90, ..CURRENT };
        assert_eq!(done_after([alone, found, caught_up]), [false, false, true]);
    }

    #[test]
    fn a_restarted_leader_does_not_take_its_unknown_commit_index_for_a_low_one() {
        let (known_term, append_term, leader_end) = (8, 0, Some(178));
        let elected =
            RecoverySample { known_term, append_term, leader_end, committed_index: 0, ..CURRENT };
        let mut recovery = Recovery::default();
        recovery.advance(elected);
        assert_eq!(recovery.required(), 178);
        let (committed_index, applied_index, applied_term) = (180, 180, 8);
        recovery.advance(RecoverySample {
            committed_index,
            applied_index,
            applied_term,
            ..elected
        });
        assert_eq!((recovery.required(), recovery.is_done()), (180, true));
    }

    #[test]
    fn an_append_from_a_leader_that_is_not_known_yet_does_not_end_the_recovery() {
        let first_append = RecoverySample { append_term: 5, ..CURRENT };
        let known = RecoverySample { known_term: 5, committed_index: 120, ..first_append };
        let caught_up = RecoverySample { applied_index: 120, applied_term: 5, ..known };
        assert_eq!(done_after([first_append, known, caught_up]), [false, false, true]);
    }
}
