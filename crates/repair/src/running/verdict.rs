//! What follows from the hashes that members had after the same entry. Pure.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_peer::membership::quorum::has_quorum;

/// What the hashes at one checkpoint say about one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority of voters has its hash.
    Agreed,
    /// A majority of voters has another hash.
    Diverged,
    /// Voters differ, and no hash has a majority.
    Contested,
    /// Too few voters have given a hash, and those agree.
    Undecided,
}

/// Judges a member's `own` state hash against the `hashes` that members gave for the same log
/// index. `voters` has one set, or two in a joint configuration. The hashes of learners do not
/// count.
///
/// The members in `copies` have loaded another member's snapshot, so their hashes may only repeat that
/// member's. They count towards a majority only if two other voters have that hash, or all do.
pub(super) fn judge(
    own: u128,
    hashes: &BTreeMap<u64, u128>,
    copies: &BTreeSet<u64>,
    voters: &[BTreeSet<u64>],
) -> Verdict {
    let distinct_hashes: BTreeSet<u128> =
        voters.iter().flatten().filter_map(|id| hashes.get(id).copied()).collect();
    let has_majority = |hash: &&u128| {
        let has_hash = |id: u64| hashes.get(&id) == Some(*hash);
        // Of the voters that are no copies, at most one is the source of a given copy.
        let originals = voters.iter().flatten().filter(|id| has_hash(**id) && !copies.contains(id));
        let is_confirmed = originals.collect::<BTreeSet<_>>().len() > 1
            || voters.iter().flatten().all(|id| has_hash(*id));
        has_quorum(voters, |id| has_hash(id) && (is_confirmed || !copies.contains(&id)))
    };
    match distinct_hashes.iter().find(has_majority) {
        Some(hash) if *hash == own => Verdict::Agreed,
        Some(_other) => Verdict::Diverged,
        None if distinct_hashes.len() > 1 => Verdict::Contested,
        None => Verdict::Undecided,
    }
}

/// Picks the verdict to act on from those of several checkpoints, which are given newest first. The
/// newest one that is not [`Verdict::Undecided`] normally wins. But if that one is
/// [`Verdict::Contested`], an older [`Verdict::Diverged`] wins, because it shows that this member
/// is the one that is wrong.
pub(super) fn decisive<Checkpoint: Copy>(
    verdicts: &[(Checkpoint, Verdict)],
) -> Option<(Checkpoint, Verdict)> {
    let newest = verdicts.iter().find(|(_checkpoint, verdict)| *verdict != Verdict::Undecided);
    let diverged = verdicts.iter().find(|(_checkpoint, verdict)| *verdict == Verdict::Diverged);
    match newest {
        Some((_checkpoint, Verdict::Contested)) => diverged.or(newest).copied(),
        _ => newest.copied(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    /// The verdict on member 0. Each letter is the hash of a member, `-` stands for none. A capital
    /// letter is the same hash from a member whose state is a copy.
    fn on_first(hashes: &str, voters: &[&[u64]]) -> Verdict {
        let given = (0..).zip(hashes.bytes()).filter(|(_id, hash)| *hash != b'-');
        let copies = given.clone().filter(|(_id, hash)| hash.is_ascii_uppercase());
        let copies = copies.map(|(id, _hash)| id).collect();
        let hashes: BTreeMap<u64, u128> =
            given.map(|(id, hash)| (id, hash.to_ascii_lowercase().into())).collect();
        let voters: Vec<BTreeSet<u64>> =
            voters.iter().map(|set| set.iter().copied().collect()).collect();
        judge(hashes[&0], &hashes, &copies, &voters)
    }

    #[test]
    fn a_copy_is_no_second_opinion_until_an_independent_voter_agrees() {
        for (hashes, verdict) in [
            ("abB", Contested),
            ("bBa", Contested),
            ("Bba", Contested),
            ("aA-", Undecided),
            ("Abb", Diverged),
            ("Aaa", Agreed),
            ("AAa", Agreed),
        ] {
            assert_eq!(on_first(hashes, &[&[0, 1, 2]]), verdict, "{hashes}");
        }
        assert_eq!(on_first("aabBB", &[&[0, 1, 2, 3, 4]]), Contested);
        assert_eq!(on_first("Aaa--", &[&[0, 1, 2, 3, 4]]), Agreed);
    }

    #[test]
    fn only_a_majority_calls_a_voter_sound_or_diverged() {
        for (hashes, verdict) in [
            ("a", Agreed),
            ("ab", Contested),
            ("aab", Agreed),
            ("aa-", Agreed),
            ("abb", Diverged),
            ("ab-", Contested),
            ("abc", Contested),
            ("a--", Undecided),
            ("aabb", Contested),
            ("aa---", Undecided),
            ("abb--", Contested),
            ("aabbb", Diverged),
        ] {
            let voters: Vec<u64> = (0..hashes.len() as u64).collect();
            assert_eq!(on_first(hashes, &[&voters]), verdict, "{hashes}");
        }
    }

    #[test]
    fn a_learner_is_judged_and_judges_nobody() {
        assert_eq!(on_first("abb-", &[&[1, 2, 3]]), Diverged);
        assert_eq!(on_first("ab--", &[&[1, 2, 3]]), Undecided);
        assert_eq!(on_first("a--bbb", &[&[0, 1, 2]]), Undecided);
        assert_eq!(on_first("ab", &[]), Undecided, "it knows no members yet");
    }

    #[test]
    fn a_joint_configuration_needs_a_majority_of_both_sets() {
        let joint: &[&[u64]] = &[&[0, 1, 2], &[0, 3, 4]];
        assert_eq!(on_first("abb--", joint), Contested);
        assert_eq!(on_first("abbbb", joint), Diverged);
        assert_eq!(on_first("aa-a-", joint), Agreed);
    }

    #[test]
    fn the_newest_verdict_counts_unless_an_older_one_settles_a_dispute() {
        assert_eq!(decisive(&[(9, Undecided), (8, Agreed), (4, Diverged)]), Some((8, Agreed)));
        assert_eq!(decisive(&[(9, Contested), (8, Agreed)]), Some((9, Contested)));
        assert_eq!(decisive(&[(9, Contested), (8, Diverged)]), Some((8, Diverged)));
        assert_eq!(decisive(&[(9, Undecided)]), None);
    }
}
