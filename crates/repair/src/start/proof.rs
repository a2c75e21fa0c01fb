//! Decides at which positions a repaired log may end.
//!
//! The node must keep every entry that is committed with its acknowledgement, or may still be. Such
//! an entry is in every log that is at least as up to date as the position at which a leader counted
//! its quorum (Ongaro and Ousterhout 2014, section 5.4.3). So it is enough to know an upper bound of
//! those positions: any log that ends at or above it will do, whichever node it comes from. These
//! are such bounds:
//!
//! - The end of the node's own log. If that is unknown, the beginning of the term after its vote,
//!   because it has acknowledged nothing of a later term.
//! - The end of the log of a current leader, which has what earlier leaders committed and all that
//!   it has sent itself.
//! - The highest position that the logs of a quorum of the voters may share. A leader remembers
//!   acknowledgements, and could complete its quorum after the others have responded. So every voter
//!   has to respond in two rounds, and the end of whoever led in either counts, too.

use std::collections::BTreeSet;

use mainstay_peer::{
    log_id::log_order_key,
    membership::quorum::quorum,
    message::{LogOutline, NodePhase},
};
use mainstay_storage::KnownTerms;

/// Term and index, which order logs by how up to date they are.
pub(super) type LogOrder = (u64, u64);

/// The lowest position at which this node's repaired log may end without dropping an entry that the
/// node has helped to commit. Each of three positions is high enough for that, so the lowest of
/// them is returned:
///
/// - the end of this node's `own` log, since it has acknowledged nothing beyond that;
/// - the end of a current leader's log, since that log has every committed entry;
/// - the highest position that a quorum of `voters` may have acknowledged.
///
/// `round` has the peers' latest outlines, and `earlier` those of the round before.
pub(super) fn least_end(
    terms: &KnownTerms,
    own: &LogOutline,
    voters: &[BTreeSet<u64>],
    earlier: &[LogOutline],
    round: &[LogOutline],
) -> LogOrder {
    // A leader is current if this node cannot have followed a later one.
    let is_current_leader =
        |peer: &&LogOutline| matches!(peer.phase, NodePhase::Leading { is_current: true, .. });
    let leaders_ends = round.iter().filter(is_current_leader).map(end_at_most);
    let quorums_end = end_of_quorum(terms, own, voters, earlier, round);
    leaders_ends.chain(quorums_end).fold(end_at_most(own), Ord::min)
}

/// An upper bound on the position at which `log` ends. If its end is lost, that is the beginning of
/// the term after its node's vote, since the node has accepted no entry of a later term.
fn end_at_most(log: &LogOutline) -> LogOrder {
    if log.is_end_known { log_order_key(log.last) } else { (log.term.saturating_add(1), 0) }
}

/// An upper bound on the last position that the logs `one` and `other` have in common. It looks for
/// the newest term that both have entries of. If `terms` does not show where the logs part, the
/// bound is the lower of their two ends.
fn shared_at_most(terms: &KnownTerms, one: &LogOutline, other: &LogOutline) -> LogOrder {
    let lower_end = end_at_most(one).min(end_at_most(other));
    // A log's index range for each term, oldest first. `None` if it is empty or its end is unknown.
    let spans_of =
        |log: &LogOutline| log.last.filter(|_| log.is_end_known).map(|end| terms.trace(end));
    let Some(spans) = spans_of(one) else { return lower_end };
    let Some(other_spans) = spans_of(other) else { return lower_end };
    for span in spans.iter().rev() {
        if let Some(same_term) = other_spans.iter().find(|other| other.term == span.term) {
            return (span.term, span.last.min(same_term.last));
        }
        // The other log's older terms are not known, so it may have all of this span.
        if span.term < other_spans[0].term {
            return (span.term, span.last);
        }
    }
    lower_end
}

/// An upper bound on the log positions that a quorum of `voters` may have acknowledged, and that
/// may therefore be committed. `own` describes this node's log. `earlier` and `round` describe the
/// peers' logs, as reported in two successive rounds of requests.
///
/// Returns `None` unless every other voter has responded in both rounds. One round is not enough,
/// because a leader remembers acknowledgements, and could complete a quorum after the other voters
/// have responded.
fn end_of_quorum(
    terms: &KnownTerms,
    own: &LogOutline,
    voters: &[BTreeSet<u64>],
    earlier: &[LogOutline],
    round: &[LogOutline],
) -> Option<LogOrder> {
    let log_of = |id: &u64| {
        if *id == own.node_id {
            return Some(own);
        }
        let responded_earlier = earlier.iter().any(|peer| peer.node_id == *id);
        round.iter().find(|peer| responded_earlier && peer.node_id == *id)
    };
    let mut highest = None;
    // During a membership change there are two sets of voters. The old set commits alone before the
    // change and the new set after it, so the higher of their bounds counts.
    for set in voters {
        let logs = set.iter().map(log_of).collect::<Option<Vec<_>>>()?;
        // For each log, finds the highest position up to which a quorum of the logs may match it.
        for one in &logs {
            let mut shared: Vec<_> =
                logs.iter().map(|other| shared_at_most(terms, one, other)).collect();
            shared.sort_unstable();
            // With a quorum of n, at least n logs may match `one` up to the n-th highest position.
            let shared_by_quorum = *shared.iter().nth_back(quorum(set.len()) - 1)?;
            highest = highest.max(Some(shared_by_quorum));
        }
    }
    // Whoever led in either round may yet complete a quorum for any entry in its log.
    let leads = |peer: &&LogOutline| matches!(peer.phase, NodePhase::Leading { .. });
    let leaders_ends = earlier.iter().chain(round).filter(leads).map(end_at_most);
    Some(leaders_ends.fold(highest?, Ord::max))
}

#[cfg(test)]
mod tests {
    use mainstay_storage::LogPosition;

    use super::*;

    /// A node in term 2 whose log ends at `index` of that term.
    fn node(node_id: u64, index: u64) -> LogOutline {
        LogOutline {
            node_id,
            term: 2,
            last: Some(LogPosition { index, term: 2 }),
            is_end_known: true,
            terms: KnownTerms::default(),
            phase: NodePhase::Starting { covered: None },
            members: None,
        }
    }

    fn unknown(node_id: u64) -> LogOutline {
        LogOutline { is_end_known: false, ..node(node_id, 1) }
    }

    fn leader(node_id: u64, index: u64, is_current: bool) -> LogOutline {
        LogOutline { phase: NodePhase::Leading { applied: 0, is_current }, ..node(node_id, index) }
    }

    fn least_end(
        own: &LogOutline,
        voters: &[BTreeSet<u64>],
        earlier: &[LogOutline],
        round: &[LogOutline],
    ) -> LogOrder {
        super::least_end(&own.terms, own, voters, earlier, round)
    }

    fn of_three(own: &LogOutline, round: &[LogOutline]) -> LogOrder {
        least_end(own, &[BTreeSet::from([1, 2, 3])], round, round)
    }

    #[test]
    fn a_tail_is_dropped_only_if_no_quorum_can_have_it() {
        let own = node(1, 7);
        assert_eq!(of_three(&own, &[]), (2, 7));
        assert_eq!(of_three(&own, &[node(2, 6)]), (2, 7), "the third may have it");
        assert_eq!(of_three(&own, &[node(2, 6), node(3, 7)]), (2, 7));
        assert_eq!(of_three(&own, &[node(2, 6), unknown(3)]), (2, 7));
        assert_eq!(of_three(&own, &[node(2, 6), node(3, 5)]), (2, 6));
    }

    #[test]
    fn tails_of_two_terms_that_only_their_leaders_have_need_not_be_kept() {
        let mut own = node(1, 9);
        let (fork, later) = (LogPosition { index: 6, term: 2 }, LogPosition { index: 7, term: 3 });
        let round = [LogOutline { term: 3, last: Some(later), ..node(2, 0) }, node(3, 5)];
        assert_eq!(of_three(&own, &round), (2, 9), "it is not known where the logs part");
        own.terms.note_after(fork, later);
        assert_eq!(of_three(&own, &round), (2, 6));
    }

    #[test]
    fn an_unknown_end_needs_the_current_leader_or_all_voters() {
        let own = unknown(1);
        assert_eq!(of_three(&own, &[node(2, 9)]), (3, 0), "only a later term will do");
        assert_eq!(of_three(&own, &[leader(2, 9, false)]), (3, 0));
        assert_eq!(of_three(&own, &[leader(2, 9, true)]), (2, 9));
        assert_eq!(of_three(&own, &[node(2, 9), node(3, 5)]), (2, 9));
        assert_eq!(of_three(&own, &[node(2, 9), unknown(3)]), (3, 0));
        assert_eq!(least_end(&own, &[BTreeSet::from([1])], &[], &[]), (3, 0));
        assert_eq!(least_end(&own, &[], &[], &[]), (3, 0), "the voters are not known");
    }

    #[test]
    fn a_leader_that_may_remember_an_acknowledgement_raises_the_bound() {
        let (own, voters) = (unknown(1), [BTreeSet::from([1, 2, 3, 4, 5])]);
        let with = |fifth| [node(2, 4), node(3, 4), node(4, 4), fifth];
        let (calm, led) = (with(node(5, 9)), with(leader(5, 9, false)));
        assert_eq!(least_end(&own, &voters, &calm, &calm), (2, 4));
        assert_eq!(least_end(&own, &voters, &led, &calm), (2, 9));
        assert_eq!(least_end(&own, &voters, &calm[..3], &calm), (3, 0), "it may have led");
    }

    #[test]
    fn each_set_of_a_changing_membership_counts() {
        let voters = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])];
        let round = [node(2, 4), node(3, 4), node(4, 7)];
        assert_eq!(least_end(&node(1, 8), &voters, &round, &round), (2, 7));
    }
}
