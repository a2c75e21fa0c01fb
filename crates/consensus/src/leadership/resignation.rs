//! Decides whether a leader whose heartbeats are acknowledged should give way because of its links.
//!
//! Pure: the caller supplies the state of each link.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use mainstay_peer::{message::ElectionCause, quorum::has_quorum};
use mainstay_world::whole_ms;

/// Why a leader should give way, and to whom.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Resignation {
    pub(crate) cause: ElectionCause,
    /// Voters that form a quorum without this leader, those with the longest log first.
    pub(crate) successors: Vec<u64>,
}

/// A member that responds to the leader's heartbeats.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RespondingMember {
    pub(crate) id: u64,
    pub(crate) link: LinkState,
    /// A member whose disk is stalled or full acknowledges nothing either, and would be no better.
    pub(crate) has_working_disk: bool,
    /// The last entry of its log, as far as the leader knows.
    pub(crate) log_end: u64,
}

/// The state of the link between the leader and a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkState {
    Works,
    /// Nothing of the log has reached the member for this long.
    Stalled(Duration),
    /// The link has been losing large messages for this long. The member has better links if fewer
    /// of its own do that than of the leader's.
    LosesLarge {
        time: Duration,
        has_better_links: bool,
    },
    /// The member cannot dial the leader, and so cannot forward its clients' requests.
    OneWay,
}

/// The `leader` gives way if its working links leave it no quorum, and the other voters have one.
pub(crate) fn decide(
    leader: u64,
    voters: &[BTreeSet<u64>],
    mut members: Vec<RespondingMember>,
) -> Option<Resignation> {
    members.retain(|member| voters.iter().any(|set| set.contains(&member.id)));
    let is_served = |id| members.iter().any(|it| it.id == id && it.link == LinkState::Works);
    if has_quorum(voters, |id| id == leader || is_served(id)) {
        return None;
    }
    let stalled_for = |member: &RespondingMember| match member.link {
        LinkState::Stalled(time) | LinkState::LosesLarge { time, .. } => Some(time),
        LinkState::Works | LinkState::OneWay => None,
    };
    let one_way = members.iter().filter(|member| member.link == LinkState::OneWay);
    let cause = match members.iter().filter_map(stalled_for).max() {
        Some(time) => ElectionCause::NoQuorum { quorum_age_ms: whole_ms(time) },
        None => ElectionCause::Unheard { voters: one_way.count() as u64 },
    };
    // While only large messages are lost, small writes commit, so a change has to gain something.
    let is_no_better = |link| matches!(link, LinkState::LosesLarge { has_better_links: false, .. });
    members.retain(|member| member.has_working_disk && !is_no_better(member.link));
    members.sort_by_key(|member| Reverse(member.log_end));
    let successors: Vec<u64> = members.iter().map(|member| member.id).collect();
    has_quorum(voters, |id| successors.contains(&id)).then_some(Resignation { cause, successors })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cause and the successors for leader 1 and a voter for each character, from 2 on: `.` works,
    /// `s` is stalled, `d` is stalled with a bad disk, `o` has a one-way link, and `x` is down.
    /// The link to `l` loses large messages, and so do all links of `L`. A higher id has a longer log.
    /// A stalled learner is always there.
    fn decision(others: &str) -> Option<(&'static str, Vec<u64>)> {
        let member = |(id, state): (u64, char)| {
            let link = match state {
                '.' => LinkState::Works,
                'o' => LinkState::OneWay,
                'l' | 'L' => LinkState::LosesLarge {
                    time: Duration::from_secs(1),
                    has_better_links: state == 'l',
                },
                's' | 'd' => LinkState::Stalled(Duration::from_secs(2)),
                _ => return None,
            };
            Some(RespondingMember { id, link, has_working_disk: state != 'd', log_end: id })
        };
        let members = (2..).zip(others.chars()).chain([(99, 's')]).filter_map(member).collect();
        let voters = [(1..=1 + others.len() as u64).collect()];
        let Resignation { cause, successors } = decide(1, &voters, members)?;
        Some((cause.as_str(), successors))
    }

    #[test]
    fn a_leader_stays_while_its_working_links_give_it_a_quorum() {
        for others in ["", "..", ".s", ".o", ".x", ".l", "..ss"] {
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
    fn a_leader_gives_way_to_the_voter_with_the_longest_log() {
        assert_eq!(decision("ss"), Some(("no_quorum", vec![3, 2])));
        assert_eq!(decision("ll"), Some(("no_quorum", vec![3, 2])));
        assert_eq!(decision("oo"), Some(("unheard", vec![3, 2])));
        assert_eq!(decision(".osd"), Some(("no_quorum", vec![4, 3, 2])));
    }
}
