//! Quorums, and how many voters may fail.
//!
//! There is one set of voters, or two in a joint configuration, which must both agree.

use std::collections::BTreeSet;

/// Voters that respond minus the quorum, of the worse configuration; 0 without any voter.
pub fn failures_tolerated(voters: &[BTreeSet<u64>], responds: impl Fn(u64) -> bool) -> i64 {
    let tolerated = |set: &BTreeSet<u64>| {
        let responding = set.iter().filter(|id| responds(**id)).count();
        signed(responding) - signed(quorum(set.len()))
    };
    voters.iter().map(tolerated).min().unwrap_or(0)
}

/// Whether the voters for which `is_there` holds are a quorum of every set.
pub fn has_quorum(voters: &[BTreeSet<u64>], is_there: impl Fn(u64) -> bool) -> bool {
    !voters.is_empty()
        && voters.iter().all(|set| {
            let there = set.iter().filter(|id| is_there(**id)).count();
            there >= quorum(set.len())
        })
}

/// More than half of so many voters.
pub const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// A number of voters as a signed integer.
pub fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
