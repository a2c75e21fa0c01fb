//! Checks what the holders of locks and semaphores were told.
//!
//! It knows the calls of the clients and nothing of the store, so it holds across failovers that
//! lose writes.

mod retries;

use crate::{
    Rule, Violation,
    history::{EscapedBytes, History, LockHold, SecondsDisplay},
};

/// A hold, with what removals of its key mean for it.
#[derive(Clone, Copy)]
struct Hold<'a> {
    told: &'a LockHold,
    /// Its key certainly existed until then.
    certain_until_us: u64,
    /// The last moment of its call at which its key may have existed.
    possible_until_us: u64,
}

/// Checks all locks. `given_up_us` are the periods in which an operator has given up the locks that
/// were asked for or held then. `losses_us` are the times of the failovers that may lose writes.
#[must_use]
pub fn check(history: &History, given_up_us: &[(u64, u64)], losses_us: &[u64]) -> Vec<Violation> {
    let is_kept = |hold: &&LockHold| {
        !given_up_us
            .iter()
            .any(|(from_us, to_us)| hold.asked_us <= *to_us && *from_us <= hold.until_us)
    };
    let holds = history.lock_holds.iter().filter(is_kept).map(|told| Hold::of(told, history));
    let mut holds: Vec<Hold<'_>> = holds.collect();
    holds.sort_by_key(|hold| (&hold.told.name, hold.told.from_us));
    let mut violations = retries::check(history, losses_us);
    for of_name in holds.chunk_by(|one, next| one.told.name == next.told.name) {
        for (at, hold) in of_name.iter().enumerate() {
            let others = || of_name[..at].iter().chain(&of_name[at + 1..]);
            let found = hold
                .ended_early()
                .or_else(|| hold.too_many(&of_name[..at]))
                .or_else(|| hold.never_held(others()))
                .or_else(|| hold.token_fell(&of_name[..at], losses_us))
                .or_else(|| hold.wrote_late(others()));
            violations.extend(found.map(|(rule, why)| hold.violation(rule, &why)));
        }
    }
    violations
}

impl<'a> Hold<'a> {
    fn of(told: &'a LockHold, history: &History) -> Self {
        let removals = || history.lock_removals.iter().filter(|removal| removal.key == told.key);
        let began = removals().map(|removal| removal.began_us);
        let done = removals().filter_map(|removal| removal.done);
        let done = done.filter(|(_at_us, token)| told.token == Some(*token));
        Self {
            told,
            certain_until_us: began.fold(told.until_us, u64::min),
            possible_until_us: done.map(|(at_us, _token)| at_us).fold(told.from_us, u64::min),
        }
    }

    /// Whether the client counted on the lock at all while it certainly had its key.
    const fn was_certain(&self) -> bool {
        self.told.from_us < self.certain_until_us
    }

    fn ended_early(&self) -> Option<(Rule, String)> {
        let denied = SecondsDisplay(self.told.denied_us.filter(|us| *us <= self.certain_until_us)?);
        Some((Rule::HoldsAsTold, format!("and did not hold it any more at {denied}")))
    }

    fn too_many(&self, earlier: &[Self]) -> Option<(Rule, String)> {
        let beside = earlier.iter().filter(|other| self.told.from_us < other.certain_until_us);
        let holders = self.fill_the_limit(beside).filter(|_holders| self.was_certain())?;
        Some((Rule::TwoHolders, format!("while it was held by {holders}")))
    }

    /// An older key that outlived this one, or the call, was ahead of it all the time.
    fn never_held(&self, others: impl Iterator<Item = &'a Self>) -> Option<(Rule, String)> {
        let token = self.told.token?;
        let ahead = others.filter(|other| {
            other.told.token.is_some_and(|older| older < token)
                && other.was_certain()
                && self.possible_until_us < other.certain_until_us
        });
        let holders = self.fill_the_limit(ahead)?;
        let until = SecondsDisplay(self.possible_until_us);
        Some((Rule::GrantTruth, format!("although up to {until} its key was behind {holders}")))
    }

    fn token_fell(&self, earlier: &[Self], losses_us: &[u64]) -> Option<(Rule, String)> {
        let token = self.told.token?;
        let precedes = |other: &&Self| {
            let is_successor = self.told.limit == 1 && self.was_certain();
            is_successor || other.told.from_us < self.told.asked_us
        };
        // If a failover has lost its release, the same lease finds that it still holds.
        let goes_on = |other: &&Self| {
            (&other.told.key, other.told.token) == (&self.told.key, Some(token))
                && losses_us.iter().any(|us| (other.told.from_us..=self.told.from_us).contains(us))
        };
        let mut before = earlier.iter().filter(precedes).filter(|other| !goes_on(other));
        let higher = before.find(|it| it.told.token >= Some(token))?;
        Some((Rule::TokensGrow, format!("after {}", higher.describe())))
    }

    fn wrote_late(&self, mut others: impl Iterator<Item = &'a Self>) -> Option<(Rule, String)> {
        let token = self.told.token.filter(|_token| self.told.limit == 1)?;
        let last = self.told.guarded_writes.iter().max()?;
        let later = others.find(|other| {
            other.told.token > Some(token) && other.told.guarded_writes.iter().any(|it| it < last)
        })?;
        let why = format!("and wrote at revision {last}, after a write of {}", later.describe());
        Some((Rule::GuardedWrite, why))
    }

    /// The `others` as text, if they are as many as this client allows.
    fn fill_the_limit<'b>(&self, others: impl Iterator<Item = &'b Self>) -> Option<String>
    where
        'a: 'b,
    {
        let others: Vec<_> = others.map(Hold::describe).collect();
        (others.len() >= self.told.limit as usize).then(|| others.join(" and "))
    }

    fn describe(&self) -> String {
        let LockHold { client, token, from_us, until_us, .. } = self.told;
        let token = token.map_or_else(String::new, |token| format!("token {token}, "));
        format!(
            "client {client} ({token}{} to {})",
            SecondsDisplay(*from_us),
            SecondsDisplay(*until_us)
        )
    }

    fn violation(&self, rule: Rule, why: &str) -> Violation {
        let what =
            format!("{} got the lock {} {why}", self.describe(), EscapedBytes(&self.told.name));
        Violation { at_us: self.told.from_us, rule, node: None, what }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::LockRemoval, test_histories::bytes};

    /// A hold of the lock `a`, asked for at time 0.
    fn hold(token: u64, from_us: u64, until_us: u64) -> LockHold {
        let (name, key) = (bytes("a"), bytes(&format!("a/{token}")));
        LockHold {
            name,
            key,
            limit: 1,
            token: Some(token),
            from_us,
            until_us,
            ..LockHold::default()
        }
    }

    fn removal(token: u64, began_us: u64, done_us: Option<u64>) -> LockRemoval {
        LockRemoval { key: hold(token, 0, 0).key, began_us, done: done_us.map(|at| (at, token)) }
    }

    fn broken(
        holds: &[LockHold],
        removals: &[LockRemoval],
        given_up_us: &[(u64, u64)],
    ) -> Vec<Rule> {
        let (lock_holds, lock_removals) = (holds.to_vec(), removals.to_vec());
        let history = History { lock_holds, lock_removals, ..History::default() };
        check(&history, given_up_us, &[]).iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn holders_never_exceed_the_limit() {
        assert_eq!(broken(&[hold(1, 0, 10), hold(2, 10, 20)], &[], &[]), []);
        let other = LockHold { name: bytes("b"), ..hold(2, 5, 20) };
        assert_eq!(broken(&[hold(1, 0, 10), other], &[], &[]), []);
        assert_eq!(broken(&[hold(2, 5, 8), hold(1, 0, 10)], &[], &[]), [Rule::TwoHolders]);
        let three = [1, 2, 3].map(|token| LockHold { limit: 2, ..hold(token, token, 10) });
        assert_eq!(broken(&three[..2], &[], &[]), []);
        assert_eq!(broken(&three, &[], &[]), [Rule::TwoHolders]);
    }

    #[test]
    fn a_holder_whose_key_is_removed_may_learn_it_after_the_next_grant() {
        assert_eq!(broken(&[hold(1, 0, 10), hold(2, 5, 20)], &[removal(1, 4, None)], &[]), []);
    }

    #[test]
    fn a_grant_may_arrive_late_but_not_for_a_key_that_was_removed_while_it_waited() {
        let holds = [hold(1, 0, 10), hold(3, 20, 40), hold(2, 30, 35)];
        assert_eq!(broken(&holds, &[removal(2, 12, Some(14))], &[]), []);
        assert_eq!(broken(&holds, &[removal(2, 4, None)], &[]), []);
        assert_eq!(broken(&holds, &[removal(2, 4, Some(6))], &[]), [Rule::GrantTruth]);
    }

    #[test]
    fn a_holder_is_denied_only_after_its_time_or_a_removal() {
        let denied = |us| [LockHold { denied_us: Some(us), ..hold(1, 0, 10) }];
        assert_eq!(broken(&denied(11), &[], &[]), []);
        assert_eq!(broken(&denied(9), &[removal(1, 8, None)], &[]), []);
        assert_eq!(broken(&denied(9), &[], &[]), [Rule::HoldsAsTold]);
    }

    #[test]
    fn a_later_holder_has_a_higher_token() {
        let same = LockHold { key: bytes("a/other"), ..hold(1, 10, 20) };
        assert_eq!(broken(&[hold(1, 0, 10), same], &[], &[]), [Rule::TokensGrow]);
    }

    #[test]
    fn a_holder_gets_its_token_again_only_after_a_failover_and_if_nobody_held_meanwhile() {
        let broken = |holds: &[LockHold], losses_us: &[u64]| {
            let history = History { lock_holds: holds.to_vec(), ..History::default() };
            check(&history, &[], losses_us).iter().map(|it| it.rule).collect::<Vec<_>>()
        };
        let again = [hold(1, 2, 10), hold(1, 30, 40)];
        assert_eq!(broken(&again, &[20]), []);
        assert_eq!(broken(&again, &[1, 31]), [Rule::TokensGrow]);
        let between = [hold(1, 2, 10), hold(2, 10, 15), hold(1, 30, 40)];
        assert_ne!(broken(&between, &[20]), []);
    }

    #[test]
    fn a_guarded_write_does_not_follow_that_of_a_later_holder() {
        let writing = |hold, revision| LockHold { guarded_writes: vec![revision], ..hold };
        let holds = |first| [writing(hold(1, 0, 10), first), writing(hold(2, 10, 20), 7)];
        assert_eq!(broken(&holds(6), &[], &[]), []);
        assert_eq!(broken(&holds(8), &[], &[]), [Rule::GuardedWrite]);
    }

    #[test]
    fn an_operator_gives_up_only_the_locks_of_that_time() {
        let holds = [hold(1, 10, 30), hold(2, 20, 40)].map(|it| LockHold { asked_us: 10, ..it });
        assert_eq!(broken(&holds, &[], &[(14, 16)]), []);
        assert_eq!(broken(&holds, &[], &[(0, 5), (45, 48)]), [Rule::TwoHolders]);
    }
}
