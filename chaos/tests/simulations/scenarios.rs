//! Tests every named scenario with a fixed seed, so that a failure is due to a change of the code.
//! New seeds are tested by `chaos run --for`.

use mainstay_chaos::scenarios;

use crate::{clean_run, first_violation, on_all_cores};

#[test]
fn no_scenario_has_a_violation() {
    let mut names: Vec<_> = scenarios::short().map(|scenario| scenario.name().to_owned()).collect();
    // The longest scenario starts first, so that it does not extend the total time.
    names.sort_by_key(|name| name != "sites-idle");
    let violations = on_all_cores(names, |name| first_violation(&name, 1));
    let violations: Vec<_> = violations.into_iter().flatten().collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn a_damaged_value_is_not_called_lost_while_the_members_with_its_copies_are_down() {
    assert_eq!(first_violation("file-swarm", 9_300_044), None);
}

#[test]
fn a_node_that_joins_again_on_a_full_disk_starts_once_there_is_room() {
    assert_eq!(first_violation("file-swarm", 1_798_530_002_081), None);
}

#[test]
fn a_node_that_is_saving_its_vote_does_not_depose_the_candidate() {
    for seed in [1_798_530_001_691, 1_798_530_002_778] {
        assert_eq!(first_violation("file-swarm", seed), None, "seed {seed}");
    }
}

#[test]
fn a_wrong_state_does_not_spread_when_the_voter_that_contradicted_it_falls_silent() {
    assert_eq!(first_violation("etcd-swarm", 1_798_547_043_914), None);
}

#[test]
fn a_write_that_is_repeated_while_authentication_is_being_enabled_takes_effect_once() {
    assert_eq!(first_violation("revoked-permissions", 1_798_627_223_629), None);
}

#[test]
fn a_disputing_leader_hands_over_if_it_has_purged_what_the_third_voter_needs() {
    assert_eq!(first_violation("swarm", 70), None);
}

#[test]
fn a_run_with_two_sites_counts_what_its_report_shows() {
    let coverage = &clean_run("lost-site", 1).coverage;
    assert_eq!((coverage["episode"], coverage["failovers"]), (1, 1));
    assert!(coverage["acknowledged-writes"] > 0 && coverage["elections"] >= 3, "{coverage:?}");
    for name in ["keys-searched", "watch-messages", "locks-held", "reads-at-the-end"] {
        assert!(coverage[name] > 0, "{name}: {coverage:?}");
    }
}
