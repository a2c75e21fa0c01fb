//! Decides whether a leader whose heartbeats are acknowledged should give way because of its links.

use std::{cmp::Reverse, collections::BTreeSet};

use crate::{Defect, ElectionCause, Facts, Leading, LinkState, Voter};

/// The leader resigns if its working links leave it no quorum, and the other voters have one.
/// Returns the cause, and the voters that could be elected without it, the longest log first.
pub(crate) fn decide<'a>(
    facts: &'a Facts,
    role: &Leading,
) -> Option<(ElectionCause, Vec<&'a Voter>)> {
    let with_link = |link| facts.others.iter().filter(move |voter| voter.link == link);
    let served = with_link(LinkState::Works).chain([&facts.own]);
    if is_quorum(role, &served.map(|voter| voter.id).collect()) {
        return None;
    }
    let stalled_for = facts.others.iter().filter_map(|voter| match voter.link {
        LinkState::Stalled(time) | LinkState::LosesLarge { time, .. } => Some(time.as_millis()),
        LinkState::Works | LinkState::Silent | LinkState::BlockedByDisk | LinkState::OneWay => None,
    });
    let cause = match (stalled_for.max(), with_link(LinkState::OneWay).count() as u64) {
        (Some(ms), _) => {
            ElectionCause::NoQuorum { quorum_age_ms: ms.try_into().unwrap_or(u64::MAX) }
        }
        // Links that are merely silent have their own causes, whose successors get the whole log.
        (None, 0) => return None,
        (None, voters) => ElectionCause::Unheard { voters },
    };
    let unheard: Vec<u64> = with_link(LinkState::Silent).map(|voter| voter.id).collect();
    let unheard_by = |voter: &Voter| match voter.defects[Defect::NoReport] {
        0 => usize::from(voter.defects[Defect::UnheardVoters]),
        _ => unheard.len(),
    };
    let can_help = |voter: &&Voter| match voter.link {
        // Such a disk acknowledges nothing either.
        _ if voter.defects.has_any(&[Defect::StalledDisk, Defect::FullDisk]) => false,
        LinkState::Silent | LinkState::BlockedByDisk => false,
        // While only large messages are lost, small writes commit, so a change has to gain something.
        LinkState::LosesLarge { links_of_leader, links_of_voter, .. } => {
            links_of_voter.saturating_add(unheard_by(voter) as u64)
                < links_of_leader + unheard.len() as u64
        }
        LinkState::Works | LinkState::Stalled(_) | LinkState::OneWay => true,
    };
    let electors: Vec<&Voter> = facts.others.iter().filter(can_help).collect();
    let could_win = |voter: &&Voter| {
        let votes = electors.iter().filter(|elector| elector.last_entry <= voter.last_entry);
        // Reports have only the number of unheard voters, so any of the leader's stand for them.
        let heard_only_by_it = unheard.iter().copied().skip(unheard_by(voter));
        is_quorum(role, &votes.map(|elector| elector.id).chain(heard_only_by_it).collect())
    };
    let mut successors: Vec<&Voter> = electors.iter().copied().filter(could_win).collect();
    successors.sort_by_key(|voter| (Reverse(voter.last_entry), voter.defects));
    Some((cause, successors))
}

fn is_quorum(role: &Leading, voters: &BTreeSet<u64>) -> bool {
    role.voter_sets.iter().all(|set| 2 * set.intersection(voters).count() > set.len())
}
