//! Tests that the checkers detect the planted bugs: each is detected within a number of seeds, in
//! the scenario that triggers it best and by a rule that it breaks. The same seeds pass without it.

use std::collections::BTreeMap;

use mainstay_chaos::{
    checkers::Rule,
    planted_bugs::{self, PlantedBug},
};

use crate::{assert_no_violation, execute, on_all_cores, plan};

/// The bugs whose search takes at most about three seconds.
const QUICKLY_FOUND: &str = "\
    ack-before-sync skip-dir-sync read-without-index vote-after-truncation count-vote-twice grant-without-key \
    forget-vote apply-out-of-order drop-watch-event trust-recovered-tail reuse-wiped-id \
    apply-again-after-start skip-after-start forgive-compacted-read progress-ahead \
    watch-ignores-start repeat-watch-event drop-delete-at-compaction index-before-first-entry \
    renew-revoked restore-assumes-end health-ignores-damage two-repairs-at-once \
    compare-unequal-sequences any-revocation-counts forwarding-fails alarm-outlasts-repair \
    ignore-other-site batch-forgets-origin";

#[test]
#[ignore = "second tier"]
fn the_bugs_that_are_quick_to_find_are_detected_and_clean_runs_pass() {
    let plants = QUICKLY_FOUND.split(' ').map(|name| planted_bugs::find(name).expect(name));
    assert_eq!(missed(plants.map(Case::of).collect(), 50), [""; 0], "not caught within 50 seeds");
}

mod long_run {
    use mainstay_chaos::planted_bugs::{PLANTED_BUGS, etcd_record::ENTRIES};

    use super::*;

    #[test]
    #[ignore = "long run"]
    fn every_planted_bug_is_detected_within_50_seeds_and_clean_runs_pass() {
        let cases = PLANTED_BUGS.iter().map(Case::of);
        assert_eq!(missed(cases.collect(), 50), [""; 0], "not caught within 50 seeds");
    }

    #[test]
    #[ignore = "long run"]
    fn half_of_the_seeds_detect_the_stale_read_of_a_deposed_leader() {
        let case = Case::of(planted_bugs::find("read-without-index").expect("the bug exists"));
        let found = on_all_cores((1..=40).collect(), |seed| case.is_detected(seed));
        assert!(found.iter().filter(|is_found| **is_found).count() >= 20, "{found:?}");
    }

    /// Bugs that break an additional rule, or that another scenario triggers, too.
    const FURTHER: [(&str, &str, &[Rule]); 2] = [
        ("wait-for-deposed-leader", "silent-leader", &[Rule::LeaseKept]),
        ("keep-title", "full-leader", &[Rule::TitleKept]),
    ];

    #[test]
    #[ignore = "long run"]
    fn a_bug_that_breaks_several_rules_is_detected_by_each() {
        let cases = FURTHER.into_iter().map(|(name, scenario, rules)| {
            let plant = planted_bugs::find(name).expect("the bug exists");
            Case { name, scenario, plant, rules }
        });
        assert_eq!(missed(cases.collect(), 10), [""; 0], "not caught within 10 seeds");
    }

    /// Every applicable bug of etcd, in the scenario that `etcd_record` names.
    #[test]
    #[ignore = "long run"]
    fn every_bug_of_etcds_record_is_detected_in_its_scenario() {
        let cases = ENTRIES.iter().filter_map(|entry| {
            let plant = planted_bugs::find(entry.plant).expect("the record names planted bugs");
            let (name, scenario, rules) = (entry.name, entry.scenario, plant.rules);
            let case = Case { name, scenario, plant, rules };
            // The others are covered by the test for all planted bugs.
            (plant.scenario != entry.scenario).then_some(case)
        });
        assert_eq!(missed(cases.collect(), 30), [""; 0], "not caught within 30 seeds");
    }
}

/// A planted bug and a scenario that triggers it.
#[derive(Debug, Clone, Copy)]
struct Case {
    name: &'static str,
    scenario: &'static str,
    plant: &'static PlantedBug,
    /// The rules that must detect it. Violations of other rules do not count.
    rules: &'static [Rule],
}

impl Case {
    /// The bug in the scenario that triggers it best.
    const fn of(plant: &'static PlantedBug) -> Self {
        Self { name: plant.name, scenario: plant.scenario, plant, rules: plant.rules }
    }

    /// Whether one of these rules detects the bug with this seed.
    fn is_detected(self, seed: u64) -> bool {
        let shows = |violation: &String| {
            let rule = violation.split(' ').next();
            self.rules.iter().any(|broken| Some(broken.as_str()) == rule)
        };
        execute(&plan(self.scenario, seed, Some(self.plant.name))).violations.iter().any(shows)
    }
}

/// The names of the bugs that are not detected within `seeds_max` seeds.
///
/// # Panics
/// If one of the tested seeds has a violation without the planted bug.
fn missed(cases: Vec<Case>, seeds_max: u64) -> Vec<&'static str> {
    let caught =
        on_all_cores(cases, |case| (case, (1..=seeds_max).find(|seed| case.is_detected(*seed))));
    // Bugs with the same scenario share the runs without a planted bug.
    let mut clean = BTreeMap::new();
    for (case, seed) in caught.iter().filter_map(|(case, seed)| Some((case, (*seed)?))) {
        let last = clean.entry(case.scenario).or_default();
        *last = seed.max(*last);
    }
    let seeds =
        clean.into_iter().flat_map(|(scenario, last)| (1..=last).map(move |at| (scenario, at)));
    assert_no_violation(seeds.collect());
    caught.iter().filter(|(_, seed)| seed.is_none()).map(|(case, _)| case.name).collect()
}
