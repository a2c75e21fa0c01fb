//! Episodes in which the primary is lost in a way that the seed draws, after something has happened
//! to the pair. They set no time limit for the failover, so any call to the store or the witness may
//! fail.

use mainstay_tools::scenario::Fault;

use crate::{checkers::Rule, simulated::disk::DiskDamage, sites::pair_driver::TwoSiteDriver};

/// The time limit for finding and repairing damage, in milliseconds.
const REPAIR_MS: u64 = 60_000;

/// The primary is lost until the standby has opened, or has had the time for that.
pub(crate) fn lose_the_primary(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    fail_some_calls(pair);
    let nodes = pair.sites.cluster(primary);
    if pair.rng().percent(25) {
        // More is lost, but the standby may still be eligible.
        pair.bucket().cut_off(&nodes);
        let ms = pair.rng().below(3_500);
        pair.run_for(ms);
    }
    match pair.rng().below(5) {
        0 | 1 => nodes.iter().for_each(|node| pair.kill_process(*node)),
        2 => nodes.iter().for_each(|node| pair.cut_power(*node)),
        3 => {
            let _until_healed = pair.inject(Fault::Partition, &nodes);
            pair.bucket().cut_off(&nodes);
        }
        _ => {
            let _until_healed = pair.inject(Fault::Pause, &nodes);
        }
    }
    await_takeover(pair, primary);
}

/// The store is away for longer than the primary keeps its log for it. Nothing is written when it is
/// back, and the primary is lost as soon as the status states a bound again.
pub(crate) fn outlast_the_log(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    pair.allow_a_gap();
    pair.restart_with(&nodes, |config| {
        config.archive.iter_mut().for_each(|archive| archive.log_bytes = 16 * 1024);
    });
    pair.run_for(3_000);
    pair.bucket().cut_off(&pair.site_nodes());
    for _write in 0..16 {
        let leader = pair.leader_of(primary);
        pair.write_through(leader, leader, 16 * 1024);
        pair.run_for(500);
    }
    pair.set_quiet(true);
    // Until the last lease has ended.
    let ms = pair.rng().between(35_000..=50_000);
    pair.run_for(ms);
    pair.bucket().cut_off(&[]);
    pair.run_for(3_000);
    let site = *pair.rng().pick(&[0, 1]);
    pair.wait_for_status(60_000, site, |status| status.loss_ms_max.is_some());
    lose_the_primary(pair, pair.primary());
}

/// Nothing is written for minutes, then a little, and the primary is lost.
pub(crate) fn stay_quiet(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.set_quiet(true);
    let (quiet_ms, busy_ms) = (pair.rng().between(90_000..=150_000), pair.rng().below(1_500));
    pair.run_for(quiet_ms);
    pair.require(pair.primary() == primary, Rule::NeedlessElection, || {
        "the standby took over from a quiet primary".to_owned()
    });
    if pair.rng().percent(50) {
        pair.set_quiet(false);
        pair.run_for(busy_ms);
    }
    lose_the_primary(pair, primary);
}

/// A snapshot of a node is damaged, or the store of one among three goes wrong. The primary is lost
/// while that is repaired.
pub(crate) fn damage_a_node(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.site_nodes();
    let (node, damage) = (*pair.rng().pick(&nodes), *pair.rng().pick(&DiskDamage::ALL));
    let is_alone = pair.sites.nodes_each == 1;
    if is_alone || pair.rng().percent(50) {
        pair.damage_file(node, damage, "snapshot-");
    } else {
        pair.make_store_wrong(node);
    }
    // A single node has no other copy, so it has to find the damage before it is stopped.
    let ms = if is_alone { 8_000 } else { pair.rng().below(4_000) };
    pair.run_for(ms);
    lose_the_primary(pair, primary);
    require_repair(pair, node);
}

/// The store of one of the standby's three nodes goes wrong. The primary is lost before, during or
/// after its repair.
pub(crate) fn diverge_at_the_standby(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(1 - primary);
    let node = *pair.rng().pick(&nodes);
    pair.make_store_wrong(node);
    let ms = pair.rng().below(4_000);
    pair.run_for(ms);
    lose_the_primary(pair, primary);
    require_repair(pair, node);
}

fn require_repair(pair: &mut TwoSiteDriver<'_>, node: u32) {
    if pair.settle().is_ok() {
        let is_sound = pair.wait_until(REPAIR_MS, |pair| {
            pair.damage(node).is_empty() && !pair.record().lock().is_store_wrong(node)
        });
        pair.require(is_sound, Rule::RepairEnds, || format!("node {node} is still damaged"));
    }
}

/// A node of either site loses its disk and joins again, and the primary is lost meanwhile.
pub(crate) fn replace_a_member(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let site = *pair.rng().pick(&[0, 1]);
    let mut nodes = pair.sites.cluster(site);
    pair.rng().shuffle(&mut nodes);
    if pair.destroy_disk(nodes[0]) {
        pair.start_to_join(nodes[0], nodes[1]);
    }
    let ms = pair.rng().below(13_000);
    pair.run_for(ms);
    lose_the_primary(pair, primary);
}

/// In half of all cases, lets some of the calls to the store and the witness fail.
pub(super) fn fail_some_calls(pair: &mut TwoSiteDriver<'_>) {
    let per_mille = *pair.rng().pick(&[0, 0, 0, 20, 60, 150]);
    pair.fail_calls(per_mille);
}

/// Waits until another site than `primary` has opened, or has had the time for that, and a little
/// longer.
pub(super) fn await_takeover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let ms = pair.permit_ms_max() + 5_000;
    pair.wait_until(ms, |pair| pair.primary() != primary);
    let ms = pair.rng().below(1_200);
    pair.run_for(ms);
}
