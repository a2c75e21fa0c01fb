//! The results of one round and of all rounds, and their JSON.

use std::{collections::BTreeMap, time::Duration};

use mainstay_checkers::Rule;
use serde_json::{Value, json};

/// What the canary checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// Reads and writes of keys, with their revisions.
    Linearizability,
    /// Watches report every change, in order and as it was written.
    Watches,
    /// Leases end neither early nor late, and take their keys with them.
    Leases,
    /// Locks and semaphores keep their limit, their tokens grow, and they guard writes.
    Locks,
}

impl Check {
    /// All checks.
    pub const ALL: [Self; 4] = [Self::Linearizability, Self::Watches, Self::Leases, Self::Locks];

    /// The name in the output and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Linearizability => "linearizability",
            Self::Watches => "watches",
            Self::Leases => "leases",
            Self::Locks => "locks",
        }
    }

    pub(crate) const fn of(rule: Rule) -> Self {
        match rule {
            Rule::WatchOrder | Rule::WatchComplete | Rule::WatchTruth => Self::Watches,
            Rule::LeaseTooShort | Rule::LeaseTooLong | Rule::LeaseRevived => Self::Leases,
            Rule::TwoHolders | Rule::GrantTruth | Rule::TokensGrow | Rule::GuardedWrite => {
                Self::Locks
            }
            _ => Self::Linearizability,
        }
    }
}

/// How a round ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoundResult {
    /// Every check passed through every member.
    Passed,
    /// No violation, but some check or member was left out.
    Partial,
    /// Nothing could be checked.
    NotChecked,
    /// A guarantee was violated.
    Violated,
}

impl RoundResult {
    /// All results.
    pub const ALL: [Self; 4] = [Self::Passed, Self::Partial, Self::NotChecked, Self::Violated];

    /// The name in the output and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Partial => "partial",
            Self::NotChecked => "not_checked",
            Self::Violated => "violated",
        }
    }
}

/// The report of one round.
#[derive(Debug, Clone, Default)]
pub struct RoundReport {
    /// Its number, from 1.
    pub number: u64,
    /// When it ended, in milliseconds since 1970.
    pub at_ms: u64,
    /// The members, in the order of their numbers in the history.
    pub nodes: Vec<NodeReport>,
    /// The violations.
    pub violations: Vec<Finding>,
    /// Why the round is partial or was not checked.
    pub reason: Option<String>,
    /// After a violation, all calls and messages of watches as text; otherwise empty.
    pub history: String,
}

/// What a round found at one member.
#[derive(Debug, Clone, Default)]
pub struct NodeReport {
    /// The member's name.
    pub name: String,
    /// The checks that passed through it.
    pub passed: Vec<Check>,
    /// The number of failed requests.
    pub errors: u64,
    /// The cause of the first one.
    pub error: Option<String>,
    /// The latencies of its successful reads.
    pub reads: Vec<Duration>,
    /// The latencies of its successful writes.
    pub writes: Vec<Duration>,
}

/// A violation in a round.
#[derive(Debug, Clone)]
pub struct Finding {
    /// The check that found it.
    pub check: Check,
    /// The name of the violated rule.
    pub rule: &'static str,
    /// The member whose response showed it. The fault may be another's.
    pub node: String,
    /// The facts that contradict each other.
    pub what: String,
}

impl RoundReport {
    /// How the round ended.
    #[must_use]
    pub fn result(&self) -> RoundResult {
        if !self.violations.is_empty() {
            RoundResult::Violated
        } else if self.nodes.iter().all(|node| node.passed.is_empty()) {
            RoundResult::NotChecked
        } else if self.nodes.iter().all(NodeReport::has_passed_all) {
            RoundResult::Passed
        } else {
            RoundResult::Partial
        }
    }

    /// The report as JSON, without the history and the latencies.
    #[must_use]
    pub fn json(&self) -> Value {
        let nodes = self.nodes.iter().map(|node| {
            let passed: Value = node.passed.iter().map(|check| check.as_str()).collect();
            let errors = node.errors.to_string();
            (&node.name, json!({"passed": passed, "errors": errors, "error": node.error}))
        });
        let violations = self.violations.iter().map(|Finding { check, rule, node, what }| {
            json!({"check": check.as_str(), "rule": rule, "node": node, "what": what})
        });
        json!({
            "round": self.number.to_string(),
            "at_ms": self.at_ms,
            "result": self.result().as_str(),
            "reason": self.reason,
            "nodes": nodes.collect::<Value>(),
            "violations": violations.collect::<Value>(),
        })
    }
}

impl NodeReport {
    /// Whether every check passed through this member.
    #[must_use]
    pub fn has_passed_all(&self) -> bool {
        self.passed == Check::ALL
    }
}

/// The totals of all rounds.
#[derive(Debug, Default)]
pub struct Summary {
    rounds: [u64; RoundResult::ALL.len()],
    nodes: BTreeMap<String, NodeTotals>,
}

/// The totals of one member.
#[derive(Debug, Default)]
pub struct NodeTotals {
    /// The number of rounds in which each of [`Check::ALL`] passed.
    pub passed: [u64; Check::ALL.len()],
    /// The number of failed requests.
    pub errors: u64,
}

impl Summary {
    /// Adds a round, and forgets the nodes that are no members any more.
    pub fn add(&mut self, round: &RoundReport) {
        self.rounds[round.result() as usize] += 1;
        self.nodes.retain(|name, _totals| round.nodes.iter().any(|node| node.name == *name));
        for node in &round.nodes {
            let totals = self.nodes.entry(node.name.clone()).or_default();
            totals.errors += node.errors;
            for check in &node.passed {
                totals.passed[*check as usize] += 1;
            }
        }
    }

    /// The number of rounds with this result.
    #[must_use]
    pub const fn rounds(&self, result: RoundResult) -> u64 {
        self.rounds[result as usize]
    }

    /// The present members by name.
    #[must_use]
    pub const fn nodes(&self) -> &BTreeMap<String, NodeTotals> {
        &self.nodes
    }

    /// The result of the whole run. It has passed if there was no violation, and every check passed
    /// through every present member in some round.
    #[must_use]
    pub fn result(&self) -> RoundResult {
        let counts = || self.nodes.values().flat_map(|totals| totals.passed);
        if self.rounds(RoundResult::Violated) > 0 {
            RoundResult::Violated
        } else if counts().all(|count| count == 0) {
            RoundResult::NotChecked
        } else if counts().all(|count| count > 0) {
            RoundResult::Passed
        } else {
            RoundResult::Partial
        }
    }

    /// The summary as JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        let rounds = RoundResult::ALL.map(|it| (it.as_str(), self.rounds(it).to_string()));
        let nodes = self.nodes.iter().map(|(name, totals)| {
            let passed = Check::ALL.map(|it| (it.as_str(), totals.passed[it as usize].to_string()));
            (name, json!({"passed": Value::from_iter(passed), "errors": totals.errors.to_string()}))
        });
        json!({
            "result": self.result().as_str(),
            "rounds": Value::from_iter(rounds),
            "nodes": nodes.collect::<Value>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(nodes: &[(&str, &[Check])]) -> RoundReport {
        let nodes = nodes.iter().map(|(name, passed)| NodeReport {
            name: (*name).to_owned(),
            passed: passed.to_vec(),
            ..NodeReport::default()
        });
        RoundReport { nodes: nodes.collect(), ..RoundReport::default() }
    }

    #[test]
    fn a_run_passes_only_if_every_present_member_passed_every_check() {
        use RoundResult::{NotChecked, Partial, Passed};
        let all = &Check::ALL[..];
        let mut summary = Summary::default();
        assert_eq!(summary.result(), NotChecked);
        for (round, of_round, of_run) in [
            (round(&[]), NotChecked, NotChecked),
            (round(&[("n1", &[]), ("n2", &[])]), NotChecked, NotChecked),
            (round(&[("n1", all), ("n2", &[Check::Watches])]), Partial, Partial),
            (round(&[("n1", &[]), ("n2", all)]), Partial, Passed),
            (round(&[("n1", all), ("n2", all), ("n3", &[])]), Partial, Partial),
            (round(&[("n1", all), ("n2", all)]), Passed, Passed),
        ] {
            summary.add(&round);
            assert_eq!((round.result(), summary.result()), (of_round, of_run), "{round:?}");
        }
    }
}
