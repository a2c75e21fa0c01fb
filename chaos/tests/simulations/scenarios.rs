//! Tests every named scenario with a fixed seed, so that a failure is due to a change of the code.
//! New seeds are tested by `chaos run --for`.

mod situations;

use mainstay_chaos::scenarios::{self, AnyScenario};

use crate::{assert_no_violation, clean_run};

/// The scenarios of the first tier: a few short ones, because that build is not optimised.
const FIRST_TIER: &str = "one-way-cuts damaged-logs etcd-alone";

/// The scenarios that only `scripts/long-run.sh` runs, besides those that take an hour.
const THIRD_TIER: &str = "sites-idle sites-swarm-at-three-nodes";

#[test]
fn no_cheap_scenario_has_a_violation() {
    assert_no_violation(FIRST_TIER.split(' ').map(|name| (name, 1)).collect());
}

#[test]
#[ignore = "second tier"]
fn no_other_scenario_has_a_violation() {
    let elsewhere: Vec<_> = FIRST_TIER.split(' ').chain(THIRD_TIER.split(' ')).collect();
    let all: Vec<_> = scenarios::short().collect();
    let others = all.iter().map(AnyScenario::name).filter(|name| !elsewhere.contains(name));
    assert_no_violation(others.map(|name| (name, 1)).collect());
}

#[test]
#[ignore = "second tier"]
fn twenty_seeds_of_random_faults_have_no_violation() {
    assert_no_violation((1..=20).map(|seed| ("swarm", seed)).collect());
}

#[test]
#[ignore = "second tier"]
fn two_rare_sequences_around_a_stalled_disk_have_no_violation() {
    // A follower's disk stalls, and then its connection for the log gets stuck.
    let stuck_follower = 7_100_125;
    // A deposed leader accepts a new leader's entries while its vote is still being synced.
    let queued_truncation = 7_100_575;
    assert_no_violation(vec![("swarm", stuck_follower), ("swarm", queued_truncation)]);
}

#[test]
#[ignore = "second tier"]
fn an_archive_that_is_emptied_during_an_upload_can_be_restored_after_the_repair() {
    // The leader writes two bases of the same entry, before and after it restarts the chain.
    assert_no_violation(vec![("archive-damage", 4_533_670_960_562)]);
}

#[test]
#[ignore = "second tier"]
fn an_alarm_about_deleted_objects_of_the_archive_is_not_a_false_alarm() {
    // The nodes judge their health in the 200 ms between finding the loss and repairing it.
    assert_no_violation(vec![("archive-damage", 4_533_728_255_288)]);
}

#[test]
#[ignore = "second tier"]
fn the_error_of_an_inventory_ends_with_the_next_one_even_just_after_a_base() {
    assert_no_violation(vec![("diverged-standby", 71_016)]);
}

#[test]
#[ignore = "second tier"]
fn a_follower_is_not_ready_while_a_leader_with_a_damaged_store_has_not_given_way() {
    assert_no_violation(vec![("swarm", 80_183)]);
}

#[test]
#[ignore = "second tier"]
fn writes_are_not_said_to_succeed_while_a_new_leader_waits_for_a_follower_that_needs_a_snapshot() {
    assert_no_violation(vec![("swarm", 90_254)]);
}

#[test]
#[ignore = "second tier"]
fn a_forced_failover_that_waits_for_the_old_primary_is_not_given_up_for_one_failed_read() {
    assert_no_violation(vec![("sites-without-witness", 131_012)]);
}

#[test]
#[ignore = "second tier"]
fn a_leader_with_a_wrong_store_does_not_archive_its_hash_for_a_client_that_waits() {
    assert_no_violation(vec![("diverged-standby", 141_020)]);
}

#[test]
#[ignore = "second tier"]
fn a_follower_does_not_continue_the_archive_after_a_segment_that_was_deleted() {
    // A stale listing hides the leader's new segment, so the chain seems to have stalled.
    assert_no_violation(vec![("archive-damage", 4_533_736_959_467)]);
}

#[test]
#[ignore = "second tier"]
fn recovering_a_cluster_that_has_not_claimed_its_place_does_not_hide_what_it_had_given_up() {
    assert_no_violation(vec![("operator-mistakes", 77), ("operator-mistakes", 101)]);
}

#[test]
#[ignore = "second tier"]
fn a_restored_cluster_that_has_archived_nothing_does_not_hide_its_time_line_from_founders() {
    assert_no_violation(vec![("operator-mistakes", 724)]);
}

#[test]
#[ignore = "second tier"]
fn the_address_of_a_dead_voter_can_be_reserved_after_its_removal() {
    assert_no_violation(vec![("reserved-members", 4_534_024_824_001)]);
}

#[test]
#[ignore = "second tier"]
fn a_returning_node_catches_up_whenever_the_leader_purges_its_log() {
    assert_no_violation((1..=5).map(|seed| ("return-during-purges", seed)).collect());
}

#[test]
#[ignore = "second tier"]
fn a_node_that_gets_no_snapshot_during_a_dispute_is_not_ready() {
    // In both runs, neither disputing voter has the entries that the third node needs.
    let stuck = 5;
    // The node gets an append before the leader has responded to one of its heartbeats.
    let outdated_commit_index = 19;
    assert_no_violation(vec![
        ("disputed-leader", stuck),
        ("disputed-leader", outdated_commit_index),
    ]);
}

#[test]
#[ignore = "second tier"]
fn a_leader_whose_stalled_disk_keeps_it_from_applying_entries_transfers_leadership() {
    assert_no_violation((1..=5).map(|seed| ("stall-during-join", seed)).collect());
}

#[test]
#[ignore = "second tier"]
fn a_snapshot_that_can_wait_is_saved_only_after_another_voter_has_confirmed_it() {
    assert_no_violation((1..=10).map(|seed| ("unconfirmed-snapshot", seed)).collect());
}

#[test]
#[ignore = "second tier"]
fn a_store_that_goes_wrong_before_a_snapshot_is_due_does_not_stop_writes_for_good() {
    // Two nodes differ, cannot reach each other, and raise their format. If both saved a snapshot
    // and purged their logs, the third node could never catch up and break the tie.
    assert_no_violation(vec![("swarm", 4_533_709_173_020)]);
}

#[test]
#[ignore = "second tier"]
fn a_follower_gets_the_log_again_as_soon_as_its_link_carries_large_messages() {
    // An earlier disk stall has raised the timeout of the silent connection to nine seconds.
    assert_no_violation(vec![("swarm", 4_533_709_178_749)]);
}

#[test]
#[ignore = "second tier"]
fn a_lease_keeps_its_remaining_time_through_a_slow_switchover() {
    // A lease of 2.5 s is renewed just before a pause of 10 s, and again just after it.
    assert_no_violation(vec![("slow-store", 4_534_499_796_123)]);
}

#[test]
#[ignore = "second tier"]
fn a_run_with_two_sites_counts_what_its_report_shows() {
    let coverage = &clean_run("lost-site", 1).coverage;
    assert_eq!((coverage["episode"], coverage["failovers"]), (1, 1));
    assert!(coverage["acknowledged-writes"] > 0 && coverage["elections"] >= 3, "{coverage:?}");
    for name in ["keys-searched", "watch-messages", "locks-held", "reads-at-the-end"] {
        assert!(coverage[name] > 0, "{name}: {coverage:?}");
    }
}
