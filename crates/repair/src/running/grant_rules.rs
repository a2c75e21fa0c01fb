//! Decides on a repair grant from the reports of the voters. Pure.
//!
//! A member reports itself as under repair before it asks. So of two members that ask at once, at
//! least one sees the other, whoever decides. A member that does not respond may be away with a
//! grant. But a quorum was polled for that grant, so any quorum that remembers no such poll rules
//! it out.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_peer::{
    membership::quorum::has_quorum,
    message::{RepairGrantKind, VoterReport},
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

/// Decides whether `member` gets a *grant*: the permission to leave the cluster for a repair. No
/// other member may be away for one, and the rest must be a quorum. For a repair that discards data
/// (every `kind` but `Restart`), that quorum must also have intact (*sound*) stores. `voters` has
/// one set, or two in a joint configuration. `reports` has the members that have responded to a
/// poll.
pub(super) fn decide(
    member: u64,
    kind: RepairGrantKind,
    voters: &[BTreeSet<u64>],
    reports: &BTreeMap<u64, VoterReport>,
) -> Result<(), Denial> {
    let has_quorum_where = |counts: &dyn Fn(u64, &VoterReport) -> bool| {
        has_quorum(voters, |id| reports.get(&id).is_some_and(|report| counts(id, report)))
    };
    let busy = reports.iter().find(|(id, report)| **id != member && report.is_repairing);
    if let Some((id, _report)) = busy {
        return Err(Denial::Busy(*id));
    }
    // A node that asks to rebuild its data directory serves no polls. A response under its id
    // therefore comes from a second process, which still runs as that member.
    if kind == RepairGrantKind::Rebuild && reports.contains_key(&member) {
        return Err(Denial::StillRuns);
    }
    if kind == RepairGrantKind::Restart {
        // Normally the other voters must form a quorum without `member`. That rule is dropped where
        // waiting cannot help. With one or two voters, the others are never a quorum. And if no
        // store is intact, no client is served anyway.
        let is_waiting_futile = voters.iter().any(|set| set.len() <= 2)
            || reports.values().all(|report| !report.is_sound);
        if !has_quorum_where(&|id, _report| id != member || is_waiting_futile) {
            return Err(Denial::NeededForQuorum);
        }
    } else if !has_quorum_where(&|id, report| id != member && report.is_sound) {
        return Err(Denial::NoSoundQuorum);
    }
    // A silent voter may be away with a grant. If so, a quorum has seen its application, and any
    // two quorums overlap. So a quorum that remembers no such application proves that the voter has
    // no grant. `applicants` is `None` on a node that has started too recently to know.
    for &id in voters.iter().flatten() {
        let is_silent = id != member && !reports.contains_key(&id);
        let saw_no_application = |_voter, report: &VoterReport| {
            report.applicants.as_ref().is_some_and(|applicants| !applicants.contains(&id))
        };
        if is_silent && !has_quorum_where(&saw_no_application) {
            return Err(Denial::Silent(id));
        }
    }
    Ok(())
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
