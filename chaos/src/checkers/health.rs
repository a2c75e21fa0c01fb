//! Checks what a node says of its health, once a second, against what the simulation knows.
//!
//! A fault may begin or end between two of these judgements, so only what has lasted counts.

use mainstay_client::ErrorCode;

use super::{Rule, verdicts::VERDICT_AGE_US_MAX};
use crate::history::{History, Outcome};

/// For how long a node must have called itself healthy, and have refused all writes within that.
const HEALTHY_US: u64 = 5_000_000;
const REFUSING_US: u64 = 3_000_000;

/// The time within which a member that is down must be named.
const NAMED_WITHIN_US: u64 = 5_000_000;

/// One judgement of a node, and what was the case then.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Judgement {
    pub(crate) at_us: u64,
    pub(crate) says_healthy: bool,
    pub(crate) names_lost_member: bool,
    /// Whether it has found damage that is not repaired.
    pub(crate) knows_damage: bool,
    /// A member of its cluster that has no process.
    pub(crate) lost_member: Option<u64>,
}

/// Follows the judgements of one node.
#[derive(Debug, Default)]
pub(crate) struct HealthChecker {
    last: Option<Judgement>,
    healthy_since_us: Option<u64>,
    unnamed_since_us: Option<u64>,
}

impl HealthChecker {
    /// Takes the next judgement of `node`; returns the rule that it breaks, and how.
    pub(crate) fn check(
        &mut self,
        node: u32,
        new: Judgement,
        history: &History,
    ) -> Option<(Rule, String)> {
        let now_us = new.at_us;
        let last = self.last.replace(new).filter(|last| now_us - last.at_us <= VERDICT_AGE_US_MAX);
        let since = |since_us: Option<u64>, holds: bool| {
            holds.then(|| since_us.filter(|_us| last.is_some()).unwrap_or(now_us))
        };
        let is_same_member = last.is_some_and(|last| last.lost_member == new.lost_member);
        let is_unnamed = new.lost_member.is_some() && is_same_member && !new.names_lost_member;
        self.healthy_since_us = since(self.healthy_since_us, new.says_healthy);
        self.unnamed_since_us = since(self.unnamed_since_us, is_unnamed);

        let hides_damage = |it: Judgement| it.says_healthy && it.knows_damage;
        let has_lasted = |since_us: Option<u64>, us| since_us.is_some_and(|it| now_us - it >= us);
        let broken = if hides_damage(new) && last.is_some_and(hides_damage) {
            (Rule::HealthIsTrue, "it calls itself healthy, and knows of damage".to_owned())
        } else if has_lasted(self.healthy_since_us, HEALTHY_US) && refuses(node, now_us, history) {
            (Rule::HealthIsTrue, "it calls itself healthy, and refuses every write".to_owned())
        } else if has_lasted(self.unnamed_since_us, NAMED_WITHIN_US) {
            let member = new.lost_member.unwrap_or_default();
            (
                Rule::FaultIsNamed,
                format!("member {member} is down, and its diagnosis does not say so"),
            )
        } else {
            return None;
        };
        // One cause is reported once in each period.
        *self = Self::default();
        Some(broken)
    }
}

/// Whether `node` has lately refused writes as read-only for [`REFUSING_US`], and taken none.
fn refuses(node: u32, now_us: u64, history: &History) -> bool {
    let recent =
        history.operations.iter().rev().take_while(|it| it.invoked_us + HEALTHY_US >= now_us);
    let writes = recent.filter(|it| it.node == node && it.call.write().is_some());
    let mut refused_us = Vec::new();
    for write in writes {
        match &write.outcome {
            Outcome::Ok { .. } => return false,
            Outcome::Refused { code } if code == ErrorCode::ReadOnly.as_str() => {
                refused_us.push(write.settled_us())
            }
            Outcome::Refused { .. } | Outcome::Unknown => {}
        }
    }
    let span = refused_us.iter().max().zip(refused_us.iter().min());
    span.is_some_and(|(last_us, first_us)| last_us - first_us >= REFUSING_US)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_histories::{created, history, put};

    /// The first rule that is broken if the node judges like this at these seconds.
    fn broken(judgement: Judgement, seconds: &[u64], history: &History) -> Option<Rule> {
        let mut checker = HealthChecker::default();
        let at = |second: &u64| Judgement { at_us: second * 1_000_000, ..judgement };
        let node = history.operations.first().map_or(0, |operation| operation.node);
        seconds.iter().find_map(|second| Some(checker.check(node, at(second), history)?.0))
    }

    #[test]
    fn a_healthy_node_that_refuses_every_write_is_found() {
        let healthy = Judgement { says_healthy: true, ..Judgement::default() };
        let mut calls = history(
            [1, 3, 4]
                .map(|it| (it * 1_000_000, it * 1_000_000 + 9, put("a", "1"), created(2)))
                .into(),
        );
        calls.operations.iter_mut().for_each(|operation| operation.node = 0);
        let seconds = [0, 1, 2, 3, 4, 5];
        for at in [0, 2] {
            calls.operations[at].outcome = Outcome::Refused { code: "read_only".to_owned() };
        }
        assert_eq!(broken(healthy, &seconds, &calls), None, "one write was taken");
        calls.operations.remove(1);
        assert_eq!(broken(healthy, &seconds, &calls), Some(Rule::HealthIsTrue));
        assert_eq!(broken(Judgement::default(), &seconds, &calls), None);
    }

    #[test]
    fn a_healthy_node_with_damage_is_found_at_its_second_judgement() {
        let hiding = Judgement { says_healthy: true, knows_damage: true, ..Judgement::default() };
        assert_eq!(broken(hiding, &[1], &History::default()), None);
        assert_eq!(broken(hiding, &[1, 2], &History::default()), Some(Rule::HealthIsTrue));
    }

    #[test]
    fn a_member_that_stays_down_must_be_named_unless_the_node_was_paused() {
        let (silent, none) =
            (Judgement { lost_member: Some(7), ..Judgement::default() }, History::default());
        let seconds = [0, 1, 2, 3, 4, 5, 6];
        assert_eq!(broken(silent, &seconds, &none), Some(Rule::FaultIsNamed));
        assert_eq!(broken(Judgement { names_lost_member: true, ..silent }, &seconds, &none), None);
        assert_eq!(broken(silent, &[0, 1, 2, 30, 31], &none), None);
    }
}
