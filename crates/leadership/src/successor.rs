//! Which voters could take over from their leader.

use crate::{Defect, Liveness, Voter};

/// A voter that lacks more entries than this is no successor.
pub const BEHIND_MAX: u64 = 10_000;

/// Those of the `others` that could take over from their leader, best first.
#[must_use]
pub fn successors(others: &[Voter]) -> Vec<&Voter> {
    let is_fit = |voter: &&Voter| {
        voter.is_heard() && voter.defects[Defect::StalledDisk] == 0 && voter.behind <= BEHIND_MAX
    };
    let mut successors: Vec<_> = others.iter().filter(is_fit).collect();
    successors.sort_by_key(|voter| (voter.defects, voter.behind, voter.usual_sync, voter.id));
    successors
}

/// Why an operator must not transfer leadership from `leader` to `voter`, as a clause. Such a voter
/// could not take over, or would soon give way again.
#[must_use]
pub fn objection(voter: &Voter, leader: &Voter) -> Option<&'static str> {
    let has = |defect| voter.defects[defect] > 0;
    let objections = [
        (voter.liveness != Liveness::Alive, "it is not heard"),
        (has(Defect::Damaged), "its store is damaged"),
        (has(Defect::NoReport), "it has not reported its state recently"),
        (has(Defect::StalledDisk), "its disk is slow, and a sync has not finished"),
        (has(Defect::FullDisk) && leader.defects[Defect::FullDisk] == 0, "its disk is nearly full"),
        (has(Defect::Slow), "its disk or its links have become much slower than its peers'"),
        (
            has(Defect::Options),
            "its options do not suffice for the archive in use, see mainstay dr pair",
        ),
    ];
    objections.into_iter().find_map(|(applies, why)| applies.then_some(why))
}
