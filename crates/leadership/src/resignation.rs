//! Decides whether a leader whose heartbeats are acknowledged should give way because of its links.

use std::{cmp::Reverse, time::Duration};

use crate::ElectionCause;

/// Why a leader should give way, and to whom.
#[derive(Debug, Clone, PartialEq)]
pub struct Resignation {
    /// The explanation of the election.
    pub cause: ElectionCause,
    /// Voters that could be elected without this leader, those with the longest log first.
    pub successors: Vec<u64>,
}

/// A voter that responds to the leader's heartbeats.
#[derive(Debug, Clone, Copy)]
pub struct RespondingVoter {
    /// Its id.
    pub id: u64,
    /// The state of its link to the leader.
    pub link: LinkState,
    /// A voter whose disk is stalled or full acknowledges nothing either, and would be no better.
    pub has_working_disk: bool,
    /// The last entry of its log, as far as the leader knows.
    pub log_end: u64,
    /// How many voters it does not hear; `None` if it has not said so recently.
    pub unheard: Option<u64>,
    /// The number of its lossy links.
    pub lossy: u64,
}

/// The state of the link between the leader and a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// The link carries the log and the calls.
    Works,
    /// Nothing of the log has reached the voter for this long.
    Stalled(Duration),
    /// The link loses large messages.
    LosesLarge {
        /// For how long.
        time: Duration,
        /// How many of the leader's links do that.
        links_of_leader: u64,
        /// How many of the voter's links do that.
        links_of_voter: u64,
    },
    /// The voter cannot dial the leader, and so cannot forward its clients' requests.
    OneWay,
}

/// The `leader` gives way if its working links leave it no quorum, and the other voters have one.
/// `unheard` are the voters that do not respond to it. `is_quorum` says whether some voters are a quorum.
pub fn decide(
    leader: u64,
    mut voters: Vec<RespondingVoter>,
    unheard: &[u64],
    is_quorum: impl Fn(&[u64]) -> bool,
) -> Option<Resignation> {
    let works = |voter: &&RespondingVoter| voter.link == LinkState::Works;
    let served: Vec<u64> =
        voters.iter().filter(works).map(|voter| voter.id).chain([leader]).collect();
    // Links that are merely silent have their own causes, whose successors get the whole log.
    if is_quorum(&served) || voters.iter().all(|voter| works(&voter)) {
        return None;
    }
    let stalled_ms = |voter: &RespondingVoter| match voter.link {
        LinkState::Stalled(time) | LinkState::LosesLarge { time, .. } => {
            Some(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
        }
        LinkState::Works | LinkState::OneWay => None,
    };
    let one_way = voters.iter().filter(|voter| voter.link == LinkState::OneWay);
    let cause = match voters.iter().filter_map(stalled_ms).max() {
        Some(quorum_age_ms) => ElectionCause::NoQuorum { quorum_age_ms },
        None => ElectionCause::Unheard { voters: one_way.count() as u64 },
    };
    // Reports have only the number of unheard voters, so any of the leader's stand for them.
    let heard_only_by = |voter: &RespondingVoter| {
        let skipped = voter.unheard.and_then(|count| usize::try_from(count).ok());
        unheard.iter().copied().skip(skipped.unwrap_or(usize::MAX))
    };
    // While only large messages are lost, small writes commit, so a change has to gain something.
    let is_no_better = |voter: &RespondingVoter| match voter.link {
        LinkState::LosesLarge { links_of_leader, links_of_voter, .. } => {
            let own_unheard = unheard.len() as u64;
            let its_unheard = voter.unheard.unwrap_or(own_unheard);
            links_of_voter.saturating_add(its_unheard) >= links_of_leader + own_unheard
        }
        _ => false,
    };
    voters.retain(|voter| voter.has_working_disk && !is_no_better(voter));
    voters.sort_by_key(|voter| (Reverse(voter.log_end), voter.unheard, voter.lossy));
    let could_win = |voter: &&RespondingVoter| {
        let electors = voters.iter().filter(|elector| elector.log_end <= voter.log_end);
        is_quorum(
            &electors.map(|elector| elector.id).chain(heard_only_by(voter)).collect::<Vec<_>>(),
        )
    };
    let successors: Vec<u64> = voters.iter().filter(could_win).map(|voter| voter.id).collect();
    (!successors.is_empty()).then_some(Resignation { cause, successors })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cause and the successors for leader 1 and a voter for each character, from 2 on: `.` works,
    /// `s` is stalled, `d` is stalled with a bad disk, `o` has a one-way link, and `x` is down.
    /// The link to `l` loses large messages, and so do all links of `L`. A higher id has a longer log.
    /// Only the link from the leader to `c` is cut.
    fn decision(others: &str) -> Option<(&'static str, Vec<u64>)> {
        let ids_of = |states: &'static str| {
            (2..)
                .zip(others.chars())
                .filter(|(_id, state)| states.contains(*state))
                .map(|(id, _state)| id)
        };
        let (down, unheard) = (ids_of("x").count() as u64, ids_of("xc").collect::<Vec<u64>>());
        let member = |(id, state): (u64, char)| {
            let link = match state {
                '.' => LinkState::Works,
                'o' => LinkState::OneWay,
                'l' | 'L' => LinkState::LosesLarge {
                    time: Duration::from_secs(1),
                    links_of_leader: 2,
                    links_of_voter: if state == 'l' { 1 } else { 2 },
                },
                's' | 'd' => LinkState::Stalled(Duration::from_secs(2)),
                _ => return None,
            };
            Some(RespondingVoter {
                id,
                link,
                has_working_disk: state != 'd',
                log_end: id,
                unheard: Some(down),
                lossy: 0,
            })
        };
        let members = (2..).zip(others.chars()).filter_map(member).collect();
        let is_quorum = |voters: &[u64]| 2 * voters.len() > others.len() + 1;
        let Resignation { cause, successors } = decide(1, members, &unheard, is_quorum)?;
        Some((cause.as_str(), successors))
    }

    #[test]
    fn a_leader_does_not_resign_while_it_has_a_quorum_or_only_silent_links() {
        for others in ["", "..", ".s", ".o", ".x", ".l", "..ss", ".ccc"] {
            assert_eq!(decision(others), None, "{others}");
        }
    }

    #[test]
    fn a_leader_stays_if_the_others_could_not_do_without_it() {
        for others in ["s", "sx", "xx", "sd", "LL", "ssxx", ".sdd"] {
            assert_eq!(decision(others), None, "{others}");
        }
    }

    #[test]
    fn a_voter_that_only_the_leader_does_not_hear_counts_for_the_others() {
        for others in ["sc", "Lc"] {
            assert_eq!(decision(others), Some(("no_quorum", vec![2])), "{others}");
        }
    }

    #[test]
    fn a_leader_gives_way_to_the_voter_with_the_longest_log() {
        assert_eq!(decision("ss"), Some(("no_quorum", vec![3])));
        assert_eq!(decision("ll"), Some(("no_quorum", vec![3])));
        assert_eq!(decision("oo"), Some(("unheard", vec![3])));
        assert_eq!(decision(".osd"), Some(("no_quorum", vec![4])));
    }
}
