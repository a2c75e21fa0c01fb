//! When a leader resigns because its links cannot carry the log.

use mainstay_leadership::{
    Defect::{FailingLink, FullDisk, NoReport, StalledDisk, UnheardVoters},
    ElectionCause, LinkState,
};

use crate::{Node, ms};

/// A leader with a voter for each character, from id 2 on. A higher id has a longer log.
///
/// - `.` works, `x` is down, and `c` is cut off from the leader only.
/// - The log does not reach `s`, `d` and `r`. The disk of `d` is stalled, and that of `r` just was.
/// - `o` cannot dial the leader.
/// - The leader's link to `l` loses large messages, and so do all links of `L`.
fn leader_of(others: &str) -> Node {
    let mut node = Node::leader(others.len() as u64 + 1, ElectionCause::NoLeader);
    let down = others.matches('x').count() as u64;
    let loses_large = |links_of_voter| LinkState::LosesLarge {
        time: ms(1_000),
        links_of_leader: 2,
        links_of_voter,
    };
    for (id, state) in (2..).zip(others.chars()) {
        let voter = node.voter(id);
        voter.last_entry.index = id;
        voter.link = match state {
            '.' => LinkState::Works,
            'x' | 'c' => LinkState::Silent,
            's' => LinkState::Stalled(ms(2_000)),
            'd' | 'r' => LinkState::BlockedByDisk,
            'o' => LinkState::OneWay,
            'l' => loses_large(1),
            'L' => loses_large(2),
            other => panic!("{other} is not a state of a voter"),
        };
        voter.defects = (voter.defects)
            .with(NoReport, voter.link == LinkState::Silent)
            .with(FailingLink, voter.link != LinkState::Works)
            .with(StalledDisk, state == 'd')
            .with(UnheardVoters, down);
    }
    node
}

#[test]
fn a_leader_does_not_resign_while_it_has_a_quorum_or_only_silent_links() {
    for others in ["", "..", ".s", ".o", ".x", ".l", "..ss", ".ccc"] {
        assert_eq!(leader_of(others).until(0), "", "{others}");
    }
}

#[test]
fn a_leader_stays_if_the_others_could_not_do_without_it() {
    for others in ["s", "sx", "xx", "sd", "LL", "ssxx", ".sdd"] {
        assert_eq!(leader_of(others).until(0), "", "{others}");
    }
}

#[test]
fn a_voter_with_a_stalled_or_full_disk_is_no_part_of_the_next_quorum() {
    for defect in [StalledDisk, FullDisk] {
        let mut node = leader_of("ss");
        node.set(2, &[FailingLink, defect]);
        assert_eq!(node.until(0), "", "{defect:?}");
    }
}

#[test]
fn a_voter_that_only_the_leader_does_not_hear_counts_for_the_others() {
    for others in ["sc", "Lc"] {
        assert_eq!(leader_of(others).until(0), "0: no_quorum to [2]", "{others}");
    }
}

#[test]
fn a_leader_resigns_to_the_voter_with_the_longest_log() {
    assert_eq!(leader_of("ss").until(0), "0: no_quorum to [3]");
    assert_eq!(leader_of("ll").until(0), "0: no_quorum to [3]");
    assert_eq!(leader_of("oo").until(0), "0: unheard to [3]");
    assert_eq!(leader_of(".osd").until(0), "0: no_quorum to [4]");
}

#[test]
fn a_leader_does_not_blame_its_links_when_the_disks_of_its_followers_recover() {
    for others in ["dd", "rd", "rr", "rs"] {
        assert_eq!(leader_of(others).until(0), "", "{others}");
    }
}

#[test]
fn in_a_joint_configuration_the_leader_needs_a_quorum_of_both_sets() {
    let mut node = leader_of("ss..");
    assert_eq!(node.until(0), "");
    node.leading().voter_sets.push([1, 2, 3].into());
    assert_eq!(node.until(0), "0: no_quorum to [5, 4]");
}
