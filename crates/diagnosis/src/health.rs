//! The health and readiness of one node: its facts, as the checks of the probes show them.

use mainstay_api::{Fact, Health, HealthCheck};

use crate::{
    rule::{Blocks, Check},
    table::FactKind,
};

/// The checks that run unless one is asked for, in the order of the response.
const CHECKS: [Check; 11] = [
    Check::Member,
    Check::Leader,
    Check::Storage,
    Check::Disk,
    Check::Quota,
    Check::Operator,
    Check::Tasks,
    Check::Archive,
    Check::Site,
    Check::Running,
    Check::Memory,
];

/// etcd's names of our checks.
const ETCD_NAMES: [(&str, Check); 5] = [
    ("serializable_read", Check::Member),
    ("linearizable_read", Check::Leader),
    ("data_corruption", Check::Storage),
    ("NOSPACE", Check::Quota),
    ("CORRUPT", Check::Storage),
];

/// What a node can serve, by the facts that it states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeHealth {
    /// The kinds and details of the facts, in the order of the table.
    facts: Vec<(FactKind, String)>,
    checks: Vec<Check>,
    /// The result of the check `voter`, if it was asked for.
    voter: Option<Result<(), String>>,
}

impl NodeHealth {
    /// Runs all checks.
    #[must_use]
    pub fn of(facts: Vec<Fact>) -> Self {
        let known = facts.into_iter().filter_map(|fact| Some((FactKind::of(&fact)?, fact.detail)));
        let mut facts: Vec<_> = known.collect();
        facts.sort_by_key(|(kind, _detail)| *kind);
        Self { facts, checks: CHECKS.into(), voter: None }
    }

    /// Makes readiness depend on the check `voter`, too: whether the node votes and has caught up.
    /// Its `result` is no fact, because finding it takes a call to the leader.
    #[must_use]
    pub fn with_voter_check(self, result: Result<(), String>) -> Self {
        Self { voter: Some(result), ..self }
    }

    /// Removes checks by our names or etcd's; unknown names are ignored.
    #[must_use]
    pub fn without<'a>(mut self, names: impl Iterator<Item = &'a str>) -> Self {
        for name in names {
            self.checks.retain(|check| !has_name(*check, name));
        }
        self
    }

    /// Whether the node states a fact of this kind.
    #[must_use]
    pub fn has(&self, kind: FactKind) -> bool {
        self.facts.iter().any(|(stated, _detail)| *stated == kind)
    }

    /// Whether the node serves any request; leaving checks out does not change that.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.facts.iter().all(|(kind, _detail)| kind.rule().blocks < Blocks::Everything)
    }

    /// Whether etcd's `/health` would pass: there is a leader, and no alarm. Reasons to refuse
    /// writes that etcd lacks do not count, because its liveness probes cannot leave them out.
    #[must_use]
    pub fn passes_as_etcd(&self) -> bool {
        let of_etcd =
            |check: &&Check| matches!(check, Check::Leader | Check::Storage | Check::Quota);
        let mut failures = self.checks.iter().filter(of_etcd).filter_map(|it| self.failure(*it));
        self.serves() && failures.all(|(blocks, _detail)| blocks == Blocks::Nothing)
    }

    /// Whether the node should get traffic.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !self.is_blocked(Blocks::Readiness) && !matches!(self.voter, Some(Err(_)))
    }

    /// Whether writes can succeed.
    #[must_use]
    pub fn takes_writes(&self) -> bool {
        !self.is_blocked(Blocks::Writes) && !self.has(FactKind::SiteClosed)
    }

    /// The body of `GET /health`.
    #[must_use]
    pub fn report(&self) -> Health {
        let check = |check: &Check| {
            let detail = self.failure(*check).map(|(_blocks, detail)| detail);
            let (name, ok) = (check.as_str().to_owned(), detail.is_none());
            HealthCheck { name, ok, detail: detail.unwrap_or_default() }
        };
        let checks: Vec<_> = self.checks.iter().map(check).collect();
        let failed = checks.iter().find(|check| !check.ok);
        let status = match (self.serves(), failed) {
            (false, _) => "unhealthy",
            (true, Some(_check)) => "degraded",
            (true, None) => "healthy",
        };
        Health {
            status: status.to_owned(),
            health: self.takes_writes().to_string(),
            reason: failed.map_or_else(String::new, |check| check.detail.clone()),
            checks,
        }
    }

    /// The body of `GET /readyz`, in etcd's format.
    #[must_use]
    pub fn readiness(&self, verbose: bool) -> String {
        let lines = self.checks.iter().filter(|check| can_block_readiness(**check)).map(|check| {
            let failure = self.failure(*check).filter(|(blocks, _)| *blocks >= Blocks::Readiness);
            line(check.as_str(), failure.map(|(_blocks, detail)| detail), verbose)
        });
        let voter = self.voter.clone().map(|result| line("voter", result.err(), verbose));
        lines.chain(voter).chain([last_line(self.is_ready())]).collect()
    }

    /// Whether one check passes, and the body of `GET /readyz/NAME`; `None` if there is no such check.
    #[must_use]
    pub fn check(&self, name: &str, verbose: bool) -> Option<(bool, String)> {
        let mut all = CHECKS.into_iter().chain([Check::NonLearner, Check::Primary]);
        let check = all.find(|check| has_name(*check, name))?;
        // A load balancer asks only this one, so it covers a lost quorum and a shutdown, too.
        let also = if check == Check::Primary { &[Check::Leader, Check::Running][..] } else { &[] };
        let failure = [check].iter().chain(also).find_map(|check| self.failure(*check));
        let passes = failure.is_none();
        let text = line(name, failure.map(|(_blocks, detail)| detail), verbose);
        Some((passes, text + &last_line(passes)))
    }

    fn is_blocked(&self, at_least: Blocks) -> bool {
        let mut failures = self.checks.iter().filter_map(|check| self.failure(*check));
        failures.any(|(blocks, _detail)| blocks >= at_least)
    }

    /// What the failure of `check` blocks, and its reason.
    fn failure(&self, check: Check) -> Option<(Blocks, String)> {
        let (kind, _detail) =
            self.facts.iter().find(|(kind, _)| kind.rule().check == Some(check))?;
        let same = self.facts.iter().filter(|(other, _detail)| other == kind);
        let details: Vec<&str> = same.map(|(_kind, detail)| detail.as_str()).collect();
        Some((kind.rule().blocks, details.join("; ")))
    }
}

fn has_name(check: Check, name: &str) -> bool {
    check.as_str() == name || ETCD_NAMES.contains(&(name, check))
}

fn can_block_readiness(check: Check) -> bool {
    let mut rules = FactKind::ALL.iter().map(|kind| kind.rule());
    rules.any(|rule| rule.check == Some(check) && rule.blocks >= Blocks::Readiness)
}

fn line(name: &str, failure: Option<String>, verbose: bool) -> String {
    match failure {
        Some(detail) => format!("[-]{name} failed: {detail}\n"),
        None if verbose => format!("[+]{name} ok\n"),
        None => String::new(),
    }
}

fn last_line(passes: bool) -> String {
    if passes { "ok\n" } else { "not ready\n" }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::{FactKind::*, *};

    fn health(kinds: &[FactKind]) -> NodeHealth {
        NodeHealth::of(kinds.iter().map(|kind| kind.fact(kind.code())).collect())
    }

    #[test]
    fn a_node_says_what_it_can_serve() {
        for (kinds, status, takes_writes, is_ready) in [
            (&[][..], "healthy", true, true),
            (&[Learner], "healthy", true, true),
            (&[SiteClosed], "healthy", false, true),
            (&[DiskNearlyFull], "degraded", true, true),
            (&[FileDamaged], "degraded", true, true),
            (&[Quota], "degraded", false, true),
            (&[Memory], "degraded", false, true),
            (&[DiskNearlyFull, DiskReserve], "degraded", false, true),
            (&[Disputed], "degraded", false, true),
            (&[NoLeader], "degraded", false, false),
            (&[StorageFailed], "degraded", false, false),
            (&[FileDamaged, StoreDamaged], "unhealthy", false, false),
            (&[NotMember, NoLeader], "unhealthy", false, false),
            (&[Stopping], "unhealthy", false, false),
        ] {
            let (health, report) = (health(kinds), health(kinds).report());
            let found = (report.status.as_str(), report.health == "true", health.is_ready());
            assert_eq!(found, (status, takes_writes, is_ready), "{kinds:?}");
            assert_eq!(health.serves(), status != "unhealthy", "{kinds:?}");
        }
    }

    #[test]
    fn etcds_health_fails_without_a_leader_and_with_an_alarm_unless_they_are_left_out() {
        for (kind, name) in [
            (NoLeader, "leader"),
            (CutOff, "leader"),
            (Quota, "NOSPACE"),
            (NoSpaceAlarm, "NOSPACE"),
            (CorruptAlarm, "CORRUPT"),
        ] {
            assert!(!health(&[kind]).passes_as_etcd(), "{kind:?}");
            assert!(health(&[kind]).without([name].into_iter()).passes_as_etcd(), "{kind:?}");
        }
        assert!(health(&[Learner, FileDamaged, Operator, Memory, SiteClosed]).passes_as_etcd());
        assert!(!health(&[Stopping]).passes_as_etcd());
    }

    #[test]
    fn the_fact_that_blocks_most_is_the_reason_of_its_check() {
        assert_eq!(health(&[FileDamaged, StorageFailed]).report().reason, "storage_failed");
        for (at, earlier) in FactKind::ALL.iter().map(|kind| kind.rule()).enumerate() {
            let later = FactKind::ALL[at..].iter().filter(|it| it.rule().check == earlier.check);
            for kind in later {
                assert!(kind.rule().blocks <= earlier.blocks, "{kind:?} is too late in the table");
            }
        }
    }

    #[test]
    fn every_fact_that_blocks_something_fails_a_check() {
        for kind in FactKind::ALL.iter().filter(|kind| kind.blocks_writes()) {
            assert!(!health(&[*kind]).takes_writes(), "{kind:?}");
        }
    }

    #[test]
    fn a_probe_can_leave_checks_out() {
        let health = health(&[NoLeader, Quota, Operator]);
        assert!(!health.takes_writes());
        let health = health.without(["leader", "NOSPACE", "operator", "nothing"].into_iter());
        assert!(health.takes_writes() && health.is_ready());
    }

    #[test]
    fn one_check_can_be_asked_for_by_our_name_or_etcds() {
        let learner = health(&[Learner, NoLeader]);
        for (name, expected) in [
            ("member", Some(true)),
            ("serializable_read", Some(true)),
            ("leader", Some(false)),
            ("linearizable_read", Some(false)),
            ("data_corruption", Some(true)),
            ("non_learner", Some(false)),
            ("primary", Some(false)),
            ("nothing", None),
        ] {
            assert_eq!(
                learner.check(name, false).map(|(passes, _text)| passes),
                expected,
                "{name}"
            );
        }
    }
}
