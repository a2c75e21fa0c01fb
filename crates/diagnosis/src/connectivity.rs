//! How many failures a cluster tolerates if only the links that are up can be used.
//!
//! Each node counts the voters that it hears itself. The leader may hear all of them while they cannot
//! reach each other, and then none could succeed it.

use crate::deployment::Link;

/// With more voters than this, trying every set of failures would take too long.
const VOTERS_MAX: usize = 12;

/// The largest number of voters that may fail, whichever they are, so that one of the others still
/// reaches a quorum. A link counts as up unless one of its ends reports that it is down.
pub(crate) fn failures_tolerated(voters: &[u64], links: &[Link]) -> Option<i64> {
    if voters.len() > VOTERS_MAX {
        return None;
    }
    let is_down = |one, other| {
        let joins = |link: &Link| [(one, other), (other, one)].contains(&(link.from, link.to));
        links.iter().any(|link| !link.is_up && joins(link))
    };
    let has_leader = |failed: u32| {
        let numbered = voters.iter().enumerate();
        let left: Vec<u64> =
            numbered.filter(|(bit, _id)| failed & (1 << bit) == 0).map(|(_bit, id)| *id).collect();
        let reached_by = |leader| left.iter().filter(|voter| !is_down(leader, **voter)).count();
        left.iter().any(|leader| reached_by(*leader) > voters.len() / 2)
    };
    let fatal = (0..1_u32 << voters.len()).filter(|failed| !has_leader(*failed));
    fatal.map(|failed| i64::from(failed.count_ones()) - 1).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tolerated(voters: u64, down: &[(u64, u64)]) -> Option<i64> {
        let link = |&(from, to): &(u64, u64)| Link { from, to, is_up: false, round_trip_ms: None };
        let (voters, links): (Vec<_>, Vec<_>) =
            ((1..=voters).collect(), down.iter().map(link).collect());
        failures_tolerated(&voters, &links)
    }

    #[test]
    fn with_all_links_up_a_minority_may_fail() {
        assert_eq!([1, 2, 3, 4, 5].map(|voters| tolerated(voters, &[])), [0, 0, 1, 1, 2].map(Some));
    }

    #[test]
    fn a_link_that_is_down_counts_only_where_no_other_voter_could_lead() {
        assert_eq!(tolerated(3, &[(2, 3)]), Some(0));
        assert_eq!(tolerated(5, &[(2, 3)]), Some(2));
        assert_eq!(tolerated(5, &[(2, 3), (4, 2)]), Some(1));
    }
}
