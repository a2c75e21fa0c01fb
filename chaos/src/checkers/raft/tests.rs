//! Tests with planted violations: each is found under its own rule.

use crate::{checkers::raft::*, timeline::Role};

mod members;

/// A cluster of three nodes that have started with empty disks.
struct Fixture {
    cluster: RaftChecker,
    at_us: u64,
}

const fn mark(index: u64, term: u64) -> EntryDigest {
    EntryDigest { index, term, hash: 100 * term + index }
}

fn state(role: Role, term: u64, committed: u64) -> ObservedRaftState {
    ObservedRaftState {
        role,
        term,
        last: Some(committed.max(3)),
        committed: Some(committed),
        applied: Some(committed),
        snapshot: None,
        purged: None,
    }
}

fn start(identity: u64, entries: Vec<EntryDigest>) -> RaftNodeEvent {
    RaftNodeEvent::Started { identity, vote: None, snapshot: None, purged: None, entries }
}

fn applied(index: u64, term: u64) -> RaftNodeEvent {
    RaftNodeEvent::Applied {
        entry: mark(index, term),
        sequence: index,
        revision: 10 + index,
        state_hash: Some(u128::from(index)),
    }
}

impl Fixture {
    fn new(source: DurabilityEvidence) -> Self {
        let mut fixture = Self { cluster: RaftChecker::new(source), at_us: 0 };
        fixture.configured(0, 0, 1, &[&[0, 1, 2]], &[]);
        for node in 0..3 {
            fixture.record_event(node, start(u64::from(node), Vec::new()));
        }
        fixture
    }

    fn record_event(&mut self, node: u32, event: RaftNodeEvent) {
        self.at_us += 1;
        self.cluster.record_event(self.at_us, node, event);
    }

    /// Announces the configuration in the entry that the node appends next.
    fn configured(
        &mut self,
        node: u32,
        index: u64,
        term: u64,
        voters: &[&[u64]],
        learners: &[u64],
    ) {
        let configuration = MembershipConfig {
            voters: voters.iter().map(|set| set.iter().copied().collect()).collect(),
            learners: learners.iter().copied().collect(),
            reserved: BTreeSet::new(),
        };
        self.record_event(node, RaftNodeEvent::Configured { index, term, configuration });
    }

    /// Reports the state of a node. A leader gets the votes of all three nodes.
    fn observe_state(&mut self, node: u32, state: ObservedRaftState) {
        if state.role == Role::Leader {
            for id in 0..3 {
                self.cluster.members.vote(state.term, node, id);
            }
        }
        self.at_us += 1;
        self.cluster.observe_state(self.at_us, node, state);
    }

    /// The nodes append the entries and persist them.
    fn replicated(&mut self, nodes: &[u32], entries: &[EntryDigest]) {
        for node in nodes {
            self.record_event(*node, RaftNodeEvent::Appended(entries.to_vec()));
            let through = entries.last().expect("some entries").index;
            self.record_event(*node, RaftNodeEvent::Durable { through });
            self.record_event(*node, RaftNodeEvent::Flushed { through });
        }
    }

    /// Entries 0 to 3 of term 1, proposed by node 0, persisted on nodes 0 and 1, and committed.
    fn settled() -> Self {
        let mut fixture = Self::new(DurabilityEvidence::Disks);
        let entries: Vec<_> = (0..4).map(|index| mark(index, 1)).collect();
        fixture.record_event(0, RaftNodeEvent::VoteSaved(Vote { term: 1, voted_for: Some(0) }));
        fixture.replicated(&[0, 1], &entries);
        fixture.observe_state(0, state(Role::Leader, 1, 3));
        for index in 0..4 {
            fixture.record_event(0, applied(index, 1));
        }
        fixture.cluster.acknowledged(fixture.at_us, 0, 13);
        assert_eq!(fixture.rules(), []);
        fixture
    }

    fn rules(&self) -> Vec<Rule> {
        self.cluster.violations().iter().map(|violation| violation.rule).collect()
    }
}

#[test]
fn a_cluster_that_keeps_the_rules_has_no_violations() {
    let mut fixture = Fixture::settled();
    fixture.replicated(&[2], &(0..4).map(|index| mark(index, 1)).collect::<Vec<_>>());
    for index in 0..4 {
        fixture.record_event(1, applied(index, 1));
    }
    fixture.observe_state(1, state(Role::Leader, 2, 3));
    fixture.replicated(&[1, 2], &[mark(4, 2)]);
    fixture.observe_state(1, state(Role::Leader, 2, 4));
    fixture.record_event(0, RaftNodeEvent::Stopped);
    let entries = (0..4).map(|index| mark(index, 1)).collect();
    let vote = Some(Vote { term: 1, voted_for: Some(0) });
    let started =
        RaftNodeEvent::Started { identity: 0, vote, snapshot: None, purged: None, entries };
    fixture.record_event(0, started);
    fixture.replicated(&[0], &[mark(4, 2)]);
    assert_eq!(fixture.cluster.violations(), []);
}

#[test]
fn two_committed_entries_at_an_index_are_found() {
    let mut fixture = Fixture::settled();
    fixture.replicated(&[2], &[mark(0, 1), mark(1, 2)]);
    fixture.record_event(2, applied(0, 1));
    fixture.record_event(2, applied(1, 2));
    assert!(fixture.rules().contains(&Rule::OneEntryPerIndex));
}

#[test]
fn a_log_being_replaced_by_a_snapshot_is_not_compared_with_committed_entries() {
    let installs = |snapshot, applied| {
        let mut fixture = Fixture::settled();
        fixture.replicated(&[2], &[mark(0, 1), EntryDigest { term: 0, ..mark(1, 1) }]);
        let now = state(Role::Follower, 1, 3);
        fixture.observe_state(
            2,
            ObservedRaftState { snapshot: Some(snapshot), applied: Some(applied), ..now },
        );
        fixture.rules()
    };
    assert_eq!(installs(3, 0), []);
    assert!(installs(0, 0).contains(&Rule::OneEntryPerIndex));
}

#[test]
fn a_truncated_committed_entry_is_found() {
    let mut fixture = Fixture::settled();
    fixture.record_event(1, RaftNodeEvent::Truncated { from: 3 });
    assert_eq!(fixture.rules(), [Rule::OneEntryPerIndex]);
}

#[test]
fn a_log_that_differs_at_a_committed_entry_may_be_replaced_whole() {
    let mut fixture = Fixture::settled();
    let mut entries: Vec<_> = (0..5).map(|index| mark(index, 1)).collect();
    fixture.replicated(&[0], &entries[4..]);
    entries[4] = mark(4, 2);
    for voter in [1, 2] {
        let vote = Vote { term: 2, voted_for: Some(1) };
        fixture.record_event(voter, RaftNodeEvent::VoteSaved(vote));
    }
    fixture.replicated(&[1], &entries[4..]);
    fixture.replicated(&[2], &entries);
    fixture.observe_state(1, state(Role::Leader, 2, 4));
    fixture.record_event(0, RaftNodeEvent::Truncated { from: 3 });
    assert_eq!(fixture.rules(), []);
}

#[test]
fn two_leaders_of_a_term_are_found() {
    let mut fixture = Fixture::settled();
    fixture.record_event(1, RaftNodeEvent::Appended(vec![mark(4, 1)]));
    assert_eq!(fixture.rules(), [Rule::OneLeaderPerTerm]);
    let mut fixture = Fixture::settled();
    fixture.observe_state(1, state(Role::Leader, 1, 3));
    assert_eq!(fixture.rules(), [Rule::OneLeaderPerTerm]);
}

#[test]
fn an_entry_committed_without_a_majority_of_disks_is_found() {
    let mut fixture = Fixture::settled();
    fixture.replicated(&[0], &[mark(4, 1)]);
    fixture.record_event(1, RaftNodeEvent::Appended(vec![mark(4, 1)]));
    fixture.observe_state(0, state(Role::Leader, 1, 4));
    assert_eq!(fixture.rules(), [Rule::DurableOnMajority]);
    fixture.record_event(0, applied(4, 1));
    fixture.cluster.take_violations();
    fixture.cluster.acknowledged(fixture.at_us, 0, 14);
    assert_eq!(fixture.rules(), [Rule::DurableOnMajority]);
}

#[test]
fn an_acknowledged_revision_without_an_entry_is_found() {
    let mut fixture = Fixture::settled();
    fixture.cluster.acknowledged(9, 0, 99);
    assert_eq!(fixture.rules(), [Rule::DurableOnMajority]);
}

#[test]
fn a_lost_disk_does_not_make_an_acknowledgement_wrong() {
    let mut fixture = Fixture::settled();
    fixture.record_event(1, RaftNodeEvent::Stopped);
    fixture.record_event(1, RaftNodeEvent::DiskLost);
    fixture.cluster.acknowledged(fixture.at_us, 0, 13);
    assert_eq!(fixture.rules(), []);
}

#[test]
fn bit_rot_excuses_the_loss_of_flushed_entries_only_once() {
    let mut fixture = Fixture::settled();
    fixture.record_event(1, RaftNodeEvent::BitFlipped);
    fixture.record_event(1, RaftNodeEvent::Stopped);
    fixture.record_event(1, start(1, vec![mark(0, 1), mark(1, 1), mark(2, 1)]));
    fixture.cluster.acknowledged(fixture.at_us, 0, 13);
    assert_eq!(fixture.rules(), []);
    fixture.record_event(1, RaftNodeEvent::Stopped);
    fixture.record_event(1, start(1, vec![mark(0, 1)]));
    assert_eq!(fixture.rules(), [Rule::PromiseKept]);
}

#[test]
fn a_flush_reported_before_the_entry_is_durable_is_found() {
    let mut fixture = Fixture::settled();
    fixture.record_event(0, RaftNodeEvent::Appended(vec![mark(4, 1)]));
    fixture.record_event(0, RaftNodeEvent::Flushed { through: 4 });
    assert_eq!(fixture.rules(), [Rule::PromiseKept]);
}

#[test]
fn a_flushed_entry_that_is_missing_after_a_restart_is_found() {
    for source in [DurabilityEvidence::Disks, DurabilityEvidence::NodeReports] {
        let mut fixture = Fixture::new(source);
        fixture.replicated(&[0], &[mark(0, 1), mark(1, 1)]);
        fixture.record_event(0, RaftNodeEvent::Stopped);
        fixture.record_event(0, start(0, vec![mark(0, 1)]));
        assert_eq!(fixture.rules(), [Rule::PromiseKept], "{source:?}");
    }
}

#[test]
fn an_unflushed_entry_may_be_missing_after_a_restart() {
    let mut fixture = Fixture::new(DurabilityEvidence::NodeReports);
    fixture.replicated(&[0], &[mark(0, 1)]);
    fixture.record_event(0, RaftNodeEvent::Appended(vec![mark(1, 1)]));
    fixture.record_event(0, RaftNodeEvent::Stopped);
    fixture.record_event(0, start(0, vec![mark(0, 1)]));
    assert_eq!(fixture.rules(), []);
}

#[test]
fn a_recovered_tail_that_is_trusted_before_it_is_synced_is_found() {
    let mut fixture = Fixture::new(DurabilityEvidence::Disks);
    fixture.record_event(0, RaftNodeEvent::Appended(vec![mark(0, 1)]));
    fixture.record_event(0, RaftNodeEvent::Stopped);
    fixture.record_event(0, start(0, vec![mark(0, 1)]));
    assert_eq!(fixture.rules(), [Rule::PromiseKept]);
}

#[test]
fn a_forgotten_vote_is_found() {
    let vote = |term, voted_for| Vote { term, voted_for };
    for (found, rules) in [
        (None, &[Rule::PromiseKept][..]),
        (Some(vote(1, Some(1))), &[Rule::PromiseKept]),
        (Some(vote(2, Some(2))), &[Rule::PromiseKept]),
        (Some(vote(2, Some(1))), &[]),
        (Some(vote(2, None)), &[]),
        (Some(vote(3, None)), &[]),
    ] {
        let mut fixture = Fixture::new(DurabilityEvidence::Disks);
        fixture.record_event(0, RaftNodeEvent::VoteSaved(vote(2, Some(1))));
        fixture.record_event(0, RaftNodeEvent::Stopped);
        fixture.record_event(
            0,
            RaftNodeEvent::Started {
                identity: 0,
                vote: found,
                snapshot: None,
                purged: None,
                entries: Vec::new(),
            },
        );
        assert_eq!(fixture.rules(), rules, "{found:?}");
    }
}

#[test]
fn a_snapshot_may_be_gone_only_if_the_store_was_wrong_and_the_log_has_its_entries() {
    for (was_wrong, kept, is_found) in
        [(true, 0..4, false), (false, 0..4, true), (true, 0..2, true), (true, 1..4, true)]
    {
        let mut fixture = Fixture::settled();
        fixture.record_event(0, RaftNodeEvent::SnapshotSaved { index: 3 });
        if was_wrong {
            fixture.record_event(0, RaftNodeEvent::WentWrong { from: 2 });
        }
        fixture.record_event(0, RaftNodeEvent::Stopped);
        let vote = Some(Vote { term: 1, voted_for: Some(0) });
        let entries = kept.clone().map(|index| mark(index, 1)).collect();
        let started =
            RaftNodeEvent::Started { identity: 0, vote, snapshot: None, purged: None, entries };
        fixture.record_event(0, started);
        let is_gone = |it: &Violation| it.what.contains("is gone");
        assert_eq!(fixture.cluster.violations().iter().any(is_gone), is_found, "{kept:?}");
    }
}

#[test]
fn two_votes_in_a_term_are_found() {
    let mut fixture = Fixture::settled();
    fixture.record_event(0, RaftNodeEvent::VoteSaved(Vote { term: 1, voted_for: Some(1) }));
    assert_eq!(fixture.rules(), [Rule::OneVotePerTerm]);
}

#[test]
fn following_the_leader_of_a_term_does_not_free_a_vote() {
    let mut fixture = Fixture::new(DurabilityEvidence::Disks);
    for (voted_for, rules) in
        [(Some(1), &[][..]), (None, &[]), (Some(1), &[]), (Some(2), &[Rule::OneVotePerTerm])]
    {
        fixture.record_event(0, RaftNodeEvent::VoteSaved(Vote { term: 2, voted_for }));
        assert_eq!(fixture.rules(), rules, "{voted_for:?}");
    }
}

#[test]
fn a_leader_without_a_committed_entry_is_found() {
    let mut fixture = Fixture::settled();
    fixture.replicated(&[2], &[mark(0, 1), mark(1, 1)]);
    fixture.observe_state(2, state(Role::Leader, 2, 1));
    assert_eq!(fixture.rules(), [Rule::LeaderCompleteness]);
    assert!(fixture.cluster.violations()[0].what.contains("committed and acknowledged"));
}

#[test]
fn a_leader_needs_an_old_entry_only_if_that_was_committed_before_its_term() {
    for (term, rules) in [(2, &[][..]), (4, &[Rule::LeaderCompleteness])] {
        let mut fixture = Fixture::settled();
        fixture.replicated(&[2], &(0..4).map(|index| mark(index, 1)).collect::<Vec<_>>());
        fixture.replicated(&[0, 1], &[mark(4, 1)]);
        fixture.record_event(0, RaftNodeEvent::VoteSaved(Vote { term: 3, voted_for: Some(0) }));
        fixture.record_event(0, applied(4, 1));
        fixture.observe_state(2, state(Role::Leader, term, 3));
        assert_eq!(fixture.rules(), rules, "term {term}");
    }
}

#[test]
fn a_leader_with_a_snapshot_instead_of_the_entries_is_complete() {
    let mut fixture = Fixture::settled();
    let installed = RaftNodeEvent::SnapshotInstalled { index: 3, sequence: 3, state_hash: 3 };
    fixture.record_event(2, RaftNodeEvent::SnapshotSaved { index: 3 });
    fixture.record_event(2, installed);
    fixture.observe_state(2, state(Role::Leader, 2, 3));
    assert_eq!(fixture.rules(), []);
}

#[test]
fn a_proposal_below_a_seen_term_is_found() {
    let mut fixture = Fixture::settled();
    fixture.observe_state(0, state(Role::Follower, 2, 3));
    fixture.record_event(0, RaftNodeEvent::Appended(vec![mark(4, 1)]));
    assert_eq!(fixture.rules(), [Rule::NoProposalBelowTerm]);
}

#[test]
fn logs_that_do_not_match_are_found() {
    let mut fixture = Fixture::settled();
    fixture.record_event(2, RaftNodeEvent::Appended(vec![mark(0, 1)]));
    fixture.record_event(2, RaftNodeEvent::Appended(vec![EntryDigest { hash: 7, ..mark(1, 1) }]));
    assert_eq!(fixture.rules(), [Rule::LogMatching]);
    let mut fixture = Fixture::settled();
    fixture.record_event(2, RaftNodeEvent::Appended(vec![mark(0, 1), mark(2, 1)]));
    assert_eq!(fixture.rules(), [Rule::LogMatching]);
    let mut fixture = Fixture::settled();
    fixture.replicated(&[0], &[mark(4, 2)]);
    fixture.record_event(2, RaftNodeEvent::Appended(vec![mark(0, 1), mark(1, 1), mark(2, 1)]));
    fixture.record_event(
        2,
        RaftNodeEvent::Appended(vec![EntryDigest { term: 9, ..mark(3, 1) }, mark(4, 2)]),
    );
    assert_eq!(fixture.rules(), [Rule::LogMatching]);
}

#[test]
fn positions_that_go_back_are_found() {
    let mut fixture = Fixture::settled();
    fixture.observe_state(0, state(Role::Leader, 1, 2));
    assert_eq!(fixture.rules(), [Rule::Monotone, Rule::Monotone]);
    let mut fixture = Fixture::settled();
    fixture.observe_state(1, state(Role::Follower, 4, 3));
    fixture.observe_state(1, state(Role::Follower, 3, 3));
    assert_eq!(fixture.rules(), [Rule::Monotone]);
}

#[test]
fn applied_positions_may_go_back_with_a_restart_and_terms_may_not() {
    let mut fixture = Fixture::settled();
    fixture.record_event(0, RaftNodeEvent::Stopped);
    let vote = Some(Vote { term: 1, voted_for: Some(0) });
    let entries = (0..4).map(|index| mark(index, 1)).collect();
    let started =
        RaftNodeEvent::Started { identity: 0, vote, snapshot: None, purged: None, entries };
    fixture.record_event(0, started);
    fixture.observe_state(0, state(Role::Follower, 1, 0));
    assert_eq!(fixture.rules(), []);
    fixture.observe_state(0, state(Role::Follower, 0, 0));
    assert_eq!(fixture.rules(), [Rule::Monotone]);
}

#[test]
fn positions_out_of_order_are_found() {
    let mut fixture = Fixture::settled();
    let applied_too_far = ObservedRaftState { applied: Some(4), ..state(Role::Leader, 1, 3) };
    fixture.observe_state(0, applied_too_far);
    assert_eq!(fixture.rules(), [Rule::PositionOrder]);
}

#[test]
fn a_snapshot_may_be_ahead_of_the_store_only_on_a_non_leader_and_if_committed() {
    for (role, snapshot, rules) in [
        (Role::Follower, 3, &[][..]),
        (Role::Leader, 3, &[Rule::PositionOrder]),
        (Role::Follower, 4, &[Rule::PositionOrder]),
    ] {
        let mut fixture = Fixture::settled();
        let before_it_is_taken_over =
            ObservedRaftState { applied: Some(1), snapshot: Some(snapshot), ..state(role, 2, 1) };
        fixture.observe_state(1, before_it_is_taken_over);
        assert_eq!(fixture.rules(), rules, "{role:?} {snapshot}");
    }
}

#[test]
fn a_saved_vote_may_be_ahead_of_the_reported_term() {
    let mut fixture = Fixture::settled();
    fixture.record_event(0, RaftNodeEvent::VoteSaved(Vote { term: 2, voted_for: None }));
    fixture.observe_state(0, state(Role::Follower, 1, 3));
    assert_eq!(fixture.rules(), []);
}

#[test]
fn different_states_at_a_sequence_are_found() {
    let mut fixture = Fixture::settled();
    let other_hash = RaftNodeEvent::Applied {
        entry: mark(0, 1),
        sequence: 0,
        revision: 10,
        state_hash: Some(77),
    };
    fixture.record_event(1, other_hash);
    assert_eq!(fixture.rules(), [Rule::SameState]);
    let mut fixture = Fixture::settled();
    fixture.record_event(
        2,
        RaftNodeEvent::SnapshotInstalled { index: 3, sequence: 3, state_hash: 77 },
    );
    assert_eq!(fixture.rules(), [Rule::SameState]);
}

#[test]
fn entries_applied_out_of_order_are_found() {
    let mut fixture = Fixture::settled();
    fixture.record_event(1, applied(0, 1));
    fixture.record_event(1, applied(2, 1));
    assert!(fixture.rules().contains(&Rule::ApplyOrder));
    let mut fixture = Fixture::settled();
    fixture.record_event(1, applied(0, 1));
    let elsewhere =
        RaftNodeEvent::Applied { entry: mark(1, 1), sequence: 5, revision: 11, state_hash: None };
    fixture.record_event(1, elsewhere);
    assert_eq!(fixture.rules(), [Rule::ApplyOrder]);
}

#[test]
fn a_node_id_that_comes_back_without_its_disk_is_found() {
    let mut fixture = Fixture::settled();
    fixture.record_event(1, RaftNodeEvent::Stopped);
    fixture.record_event(1, RaftNodeEvent::DiskLost);
    fixture.record_event(1, start(77, Vec::new()));
    assert_eq!(fixture.rules(), []);
    fixture.record_event(1, start(1, Vec::new()));
    assert_eq!(fixture.rules(), [Rule::IdentityReused]);
}

#[test]
fn the_number_of_reported_violations_is_bounded() {
    let mut fixture = Fixture::settled();
    for _ in 0..1_000 {
        fixture.cluster.acknowledged(9, 0, 99);
    }
    assert_eq!(fixture.cluster.take_violations().len(), VIOLATIONS_MAX);
    fixture.cluster.acknowledged(9, 0, 99);
    assert_eq!(fixture.rules(), []);
}
