//! Tests of the rules that follow from options.

use std::sync::Arc;

use mainstay_kv::ArchiveAck;
use mainstay_replica::proposed_options::ProposedOptions;

use super::*;

fn lone() -> PairOptions {
    PairOptions {
        archive: Some("/archive".to_owned()),
        archive_ack: Some(ArchiveAck::After),
        archive_days: Some(30),
        site: Some("a".to_owned()),
        ..PairOptions::default()
    }
}

fn paired() -> PairOptions {
    PairOptions { witness: Some(witness("w1", 7).endpoints), ..lone() }
}

fn witness(url: &str, cluster_id: u64) -> PairWitness {
    PairWitness { endpoints: vec![url.to_owned()], cluster_id: Some(cluster_id) }
}

fn facts(voters: [&PairOptions; 3]) -> PairFacts {
    let options = |pair: &PairOptions| {
        Some(Arc::new(ProposedOptions { pair: pair.clone(), ..ProposedOptions::default() }))
    };
    let voters = VoterOptions((1..).zip(voters.map(options)).collect());
    PairFacts { cluster_id: 1, voters, witnesses: vec![witness("w1", 7)], ..PairFacts::default() }
}

fn seeded(options: &PairOptions) -> PairRules {
    next_rules(None, &facts([options; 3])).expect("the voters have an archive")
}

fn after(stored: &PairRules, facts: &PairFacts) -> PairRules {
    next_rules(Some(stored), facts).expect("rules are kept")
}

#[test]
fn the_first_rules_need_an_archive_on_most_voters_and_ignore_one_without_options() {
    let none = PairOptions::default();
    assert_eq!(next_rules(None, &facts([&paired(), &none, &none])), None);
    let rules = next_rules(None, &facts([&none, &paired(), &paired()]));
    assert_eq!(rules, Some(seeded(&paired())));
    assert_eq!(seeded(&paired()).witness, Some(witness("w1", 7)));
}

#[test]
fn a_rule_changes_only_when_all_voters_propose_the_new_value() {
    let (stored, new) = (seeded(&paired()), PairOptions { archive_days: Some(3), ..paired() });
    assert_eq!(after(&stored, &facts([&new, &new, &paired()])), stored);
    let mut unknown = facts([&new; 3]);
    unknown.voters.0.insert(3, None);
    assert_eq!(after(&stored, &unknown), stored);
    assert_eq!(after(&stored, &facts([&new; 3])).archive_days, 3);
}

#[test]
fn missing_options_remove_nothing_from_a_pair() {
    let none = PairOptions::default();
    let stored = seeded(&paired());
    let kept = after(&stored, &facts([&none; 3]));
    assert_eq!(kept.agreed.archive, stored.agreed.archive);
    assert_eq!(PairRules { agreed: stored.agreed.clone(), ..kept }, stored);
}

#[test]
fn a_missing_option_brings_back_its_default_only_if_that_protects_more() {
    let plain = PairOptions { archive: lone().archive, ..PairOptions::default() };
    for (given, kept) in [((365, 400), (365, 400)), ((2, 3), (7, 30))] {
        let options = PairOptions {
            archive_days: Some(given.0),
            archive_daily_days: Some(given.1),
            ..lone()
        };
        let rules = after(&seeded(&options), &facts([&plain; 3]));
        assert_eq!((rules.archive_days, rules.archive_daily_days), kept);
        assert_eq!(rules.archive_ack, ArchiveAck::After);
    }
    let named =
        PairOptions { archive_ack: Some(ArchiveAck::Before), archive_days: Some(7), ..plain };
    let rules = after(&seeded(&lone()), &facts([&named; 3]));
    assert_eq!((rules.archive_ack, rules.archive_days), (ArchiveAck::Before, 7));
}

#[test]
fn an_archive_alone_is_given_up_only_by_all_voters_and_an_operator() {
    let (stored, none) = (seeded(&lone()), PairOptions::default());
    assert_eq!(after(&stored, &facts([&none; 3])), stored);
    let applied = |voters: [&PairOptions; 3]| PairFacts { applies_all: true, ..facts(voters) };
    assert_eq!(after(&stored, &applied([&none, &none, &lone()])), stored);
    assert_eq!(next_rules(Some(&stored), &applied([&none; 3])), None);
}

#[test]
fn a_site_that_takes_over_keeps_the_rules_until_an_operator_applies_its_options() {
    let of_b = PairOptions {
        archive: Some("/mounted/elsewhere".to_owned()),
        archive_ack: Some(ArchiveAck::Before),
        archive_days: Some(1),
        site: Some("b".to_owned()),
        ..paired()
    };
    let mut at_b = PairFacts { cluster_id: 2, epoch: 2, ..facts([&of_b; 3]) };
    let rules = after(&after(&seeded(&paired()), &at_b), &at_b);
    assert_eq!((rules.archive_ack, rules.archive_days), (ArchiveAck::After, 30));
    assert_eq!(rules.agreed.archive, of_b.archive);
    assert_eq!([2, 1].map(|id| rules.site_name(id)), [Some("b"), Some("a")]);
    at_b.applies_all = true;
    assert_eq!(after(&rules, &at_b).archive_days, 1);
    // The operator may be faster than the site's first change of the rules.
    assert_eq!(after(&seeded(&paired()), &at_b), after(&rules, &at_b));
}

#[test]
fn another_witness_is_adopted_only_when_it_has_responded() {
    let moved = PairOptions { witness: Some(witness("w2", 8).endpoints), ..paired() };
    let (stored, mut facts) = (seeded(&paired()), facts([&moved; 3]));
    assert_eq!(after(&stored, &facts), stored);
    facts.witnesses.push(witness("w2", 8));
    assert_eq!(after(&stored, &facts).witness, Some(witness("w2", 8)));
}

#[test]
fn a_pair_that_was_left_keeps_its_witness_until_the_archive_knows_and_then_stays_dissolved() {
    let standby = Some(PairSite { cluster_id: 2, name: "b".to_owned() });
    let mut facts = PairFacts { standby, ..facts([&paired(); 3]) };
    let leaving = PairRules { has_left: true, ..after(&seeded(&paired()), &facts) };
    assert_eq!(after(&leaving, &facts), leaving);
    facts.is_archived = true;
    assert!(!after(&after(&leaving, &facts), &facts).is_paired());
}

#[test]
fn the_standbys_mode_of_failover_counts_if_the_primary_has_none() {
    let standby = Some(PairSite { cluster_id: 2, name: "b".to_owned() });
    let off = PairOptions { failover: Some(FailoverMode::Off), ..paired() };
    for (options, mode) in [(paired(), FailoverMode::On), (off, FailoverMode::Off)] {
        let (standby, standby_failover) = (standby.clone(), Some(FailoverMode::On));
        let facts = PairFacts { standby, standby_failover, ..facts([&options; 3]) };
        assert_eq!(after(&seeded(&options), &facts).failover, Some(mode));
    }
}

#[test]
fn automatic_failover_waits_for_the_archive_also_if_the_standby_came_before_the_witness() {
    let alone = PairOptions { archive_ack: None, ..lone() };
    let standby = Some(PairSite { cluster_id: 2, name: "b".to_owned() });
    let failover = Some(FailoverMode::On);
    let with_standby = PairFacts { standby, standby_failover: failover, ..facts([&alone; 3]) };
    let stored = after(&seeded(&alone), &with_standby);
    assert_eq!((stored.sites.len(), stored.archive_ack), (2, ArchiveAck::Before));
    let with_witness = PairOptions { archive_ack: None, failover, ..paired() };
    assert_eq!(after(&stored, &facts([&with_witness; 3])).archive_ack, ArchiveAck::After);
}

#[test]
fn a_pair_adopts_only_keys_that_can_read_its_archive() {
    let with_keys = |keys: &[&str]| {
        let archive_keys = Some(keys.iter().map(|key| (*key).to_owned()).collect());
        PairOptions { archive_keys, ..paired() }
    };
    let stored = seeded(&with_keys(&["old"]));
    assert_eq!(after(&stored, &facts([&with_keys(&["new"]); 3])), stored);
    let moved = PairOptions { archive: Some("/other".to_owned()), ..with_keys(&["new"]) };
    for options in [with_keys(&["new", "old"]), moved] {
        assert_eq!(after(&stored, &facts([&options; 3])).agreed, options);
    }
}

#[test]
fn a_missing_key_file_ends_the_encryption_only_when_an_operator_applies_the_options() {
    let stored = seeded(&PairOptions { archive_keys: Some(vec!["k".to_owned()]), ..lone() });
    for options in [lone(), PairOptions { archive: Some("/other".to_owned()), ..lone() }] {
        let mut facts = facts([&options; 3]);
        assert_eq!(after(&stored, &facts).key_in_use(), Some("k"));
        facts.applies_all = true;
        assert_eq!(after(&stored, &facts).key_in_use(), None);
    }
}

#[test]
fn a_change_of_roles_does_not_end_the_encryption_but_new_options_do() {
    let with_keys = |keys: &[&str]| {
        let archive_keys = Some(keys.iter().map(|key| (*key).to_owned()).collect());
        PairOptions { archive_keys, ..paired() }
    };
    let (encrypted, clear_first) =
        (seeded(&with_keys(&["k", "clear"])), with_keys(&["clear", "k"]));
    let mut at_b = PairFacts { cluster_id: 2, epoch: 2, ..facts([&clear_first; 3]) };
    let rules = after(&after(&encrypted, &at_b), &at_b);
    assert_eq!((rules.key_in_use(), rules.archive_keys()), (Some("k"), encrypted.archive_keys()));
    at_b.applies_all = true;
    assert_eq!(after(&rules, &at_b).key_in_use(), Some("k"));
    assert_eq!(after(&encrypted, &facts([&clear_first; 3])).key_in_use(), None);
}

#[test]
fn a_protection_is_unmet_if_every_voter_asks_for_more_than_the_rules_give() {
    let asked = PairOptions { failover: Some(FailoverMode::On), ..paired() };
    let in_force = seeded(&asked);
    let weaker = PairRules {
        archive_ack: ArchiveAck::Bounded,
        failover: None,
        archive_days: 7,
        ..in_force.clone()
    };
    let alone = PairRules { witness: None, ..in_force.clone() };
    let left = PairRules { has_left: true, ..alone.clone() };
    let unmet = |rules, third| unmet_protections(rules, &facts([&asked, &asked, third]).voters);
    assert_eq!(unmet(&weaker, &asked), ["archive_ack=after", "failover=on", "archive_days=30"]);
    assert_eq!(unmet(&alone, &asked), ["witness=w1"]);
    for (rules, third) in [(&in_force, &asked), (&left, &asked), (&weaker, &PairOptions::default())]
    {
        assert_eq!(unmet(rules, third), [""; 0]);
    }
}
