//! Decides on a grant from the reports of the voters. Pure.
//!
//! A member says that it is being repaired from before it asks, so of two that ask at once, at least
//! one sees the other, whoever decides. A member that does not respond may be away with a grant.
//! A quorum was polled for that grant, so any quorum that remembers no such poll rules it out.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_peer::{
    message::{RepairGrantKind, VoterReport},
    quorum::has_quorum,
};

/// Why there is no grant now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Denial {
    /// This member is being repaired.
    Busy(u64),
    /// This member does not respond, and may be away with a grant.
    Silent(u64),
    /// The others are no quorum.
    NeededForQuorum,
    /// The others with a sound store are no quorum.
    NoSoundQuorum,
    /// The node whose directory is to be given up runs elsewhere.
    StillRuns,
}

/// Decides whether `member` gets a grant. `voters` has one set, or two in a joint configuration,
/// and `reports` the members that have responded.
pub(super) fn decide(
    member: u64,
    kind: RepairGrantKind,
    voters: &[BTreeSet<u64>],
    reports: &BTreeMap<u64, VoterReport>,
) -> Result<(), Denial> {
    let others = || reports.iter().filter(|(id, _report)| **id != member);
    let quorum_of = |holds: &dyn Fn(u64, &VoterReport) -> bool| {
        has_quorum(voters, |id| reports.get(&id).is_some_and(|report| holds(id, report)))
    };
    if let Some((id, _report)) = others().find(|(_id, report)| report.is_repairing) {
        return Err(Denial::Busy(*id));
    }
    if kind == RepairGrantKind::Rebuild && reports.contains_key(&member) {
        return Err(Denial::StillRuns);
    }
    if kind == RepairGrantKind::Restart {
        // One or two voters can never spare one, and without a sound store nobody is served.
        let has_no_other_way = voters.iter().any(|set| set.len() <= 2)
            || reports.values().all(|report| !report.is_sound);
        if !quorum_of(&|id, _report| id != member || has_no_other_way) {
            return Err(Denial::NeededForQuorum);
        }
    } else if !quorum_of(&|id, report| id != member && report.is_sound) {
        return Err(Denial::NoSoundQuorum);
    }
    let has_not_applied = |silent: u64| {
        quorum_of(&|_id, report| {
            report.applicants.as_ref().is_some_and(|applicants| !applicants.contains(&silent))
        })
    };
    let all = voters.iter().flatten().copied();
    let mut silent = all.filter(|id| *id != member && !reports.contains_key(id));
    silent.find(|id| !has_not_applied(*id)).map_or(Ok(()), |id| Err(Denial::Silent(id)))
}

#[cfg(test)]
mod tests {
    use super::{Denial::*, RepairGrantKind::*, *};

    /// The decision on member 0. Each letter is a voter: `s`ound, `d`amaged, being `r`epaired,
    /// `y`oung, `p`olled for the last voter, or silent (`-`).
    fn on_first(kind: RepairGrantKind, cluster: &str) -> Result<(), Denial> {
        let last = cluster.len() as u64 - 1;
        let report = |letter| VoterReport {
            is_repairing: letter == b'r',
            is_sound: !b"dr".contains(&letter),
            applicants: (letter != b'y').then(|| Vec::from_iter((letter == b'p').then_some(last))),
        };
        let responding = (0..).zip(cluster.bytes()).filter(|(_id, letter)| *letter != b'-');
        let reports = responding.map(|(id, letter)| (id, report(letter))).collect();
        decide(0, kind, &[(0..=last).collect()], &reports)
    }

    #[test]
    fn a_voter_restarts_only_if_it_can_be_spared_or_there_is_no_other_way() {
        for (cluster, decision) in [
            ("rss", Ok(())),
            ("ryy", Ok(())),
            ("rds", Ok(())),
            ("rdd", Ok(())),
            ("rsr", Err(Busy(2))),
            ("rs-", Err(NeededForQuorum)),
            ("rd-", Ok(())),
            ("r--", Err(NeededForQuorum)),
            ("r", Ok(())),
            ("rs", Ok(())),
            ("rr", Err(Busy(1))),
            ("r-", Err(NeededForQuorum)),
            ("rss--", Err(NeededForQuorum)),
        ] {
            assert_eq!(on_first(Restart, cluster), decision, "{cluster}");
        }
    }

    #[test]
    fn state_is_given_up_only_for_that_of_a_sound_quorum_of_others() {
        for (kind, cluster, decision) in [
            (ReplaceState, "rss", Ok(())),
            (ReplaceState, "rsd", Err(NoSoundQuorum)),
            (ReplaceState, "rs", Err(NoSoundQuorum)),
            (Rebuild, "-ss", Ok(())),
            (Rebuild, "-s-", Err(NoSoundQuorum)),
            (Rebuild, "-s", Err(NoSoundQuorum)),
            (Rebuild, "sss", Err(StillRuns)),
        ] {
            assert_eq!(on_first(kind, cluster), decision, "{kind:?} {cluster}");
        }
    }

    #[test]
    fn a_silent_voter_counts_as_repaired_unless_a_quorum_remembers_that_it_has_not_asked() {
        assert_eq!(on_first(Restart, "rsss-"), Ok(()));
        assert_eq!(on_first(Restart, "rssy-"), Ok(()));
        assert_eq!(on_first(Restart, "rsyy-"), Err(Silent(4)));
        // A grant of the last one took a quorum with itself, of which one may have restarted.
        assert_eq!(on_first(Restart, "rspp-"), Err(Silent(4)));
        assert_eq!(on_first(Restart, "rspy-"), Err(Silent(4)));
    }
}
