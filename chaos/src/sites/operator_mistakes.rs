//! Episodes in which operators and infrastructure break what the sites assume. Each begins with a
//! healthy pair, and ends with the remedy that the alarms and the runbook name.

use mainstay_consensus::LocalNode;
use mainstay_kv::ArchiveAck;
use mainstay_tools::scenario::Fault;

use crate::{
    checkers::Rule,
    cluster::SPARE_WITNESS,
    simulated::bucket::{BucketFaults, InitialStoreContent},
    sites::{
        failure_episodes::{RTO_MS, force_failover, lose_the_site},
        pair_driver::TwoSiteDriver,
        repeated_restores::new_cluster,
    },
    timeline::FaultKind,
};

/// Long enough for a report of the primary after a fault of the store. What the store loses within
/// that time, together with the primary, no standby can know of.
const REPORT_MS: u64 = 2_500;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// The primary is restored from its archive, or recovered from one disk, and started with its old
/// options. It then replaces the pair by force, or becomes the standby.
pub(crate) fn restore_beside_the_standby(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.avoid_stale_data();
    let (nodes, since_us) = (pair.sites.cluster(primary), pair.now_us());
    let chain = pair.chain(primary).id;
    nodes.iter().for_each(|node| pair.kill_process(*node));
    let old_disk = pair.rng().percent(50).then(|| pair.snapshot_disk(nodes[0]));
    let Some(made) = new_cluster(pair, nodes[0], chain, old_disk.as_ref()) else { return };
    pair.rebuild_from(nodes[0], &made.disk);
    pair.restart(nodes[0]);
    let is_forced = pair.rng().percent(60);
    if !is_forced || pair.rng().percent(50) {
        pair.require_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
    }
    let ms = pair.rng().between(1_000..=6_000);
    pair.run_for(ms);
    if !is_forced {
        return make_the_standby(pair, primary);
    }
    pair.allowances.restored_revision = Some(made.restored_revision);
    force_failover(pair, primary);
    nodes[1..].iter().for_each(|node| pair.start_to_join(*node, nodes[0]));
}

/// A restored cluster replaces the primary while the standby is down and the archive loses a segment.
/// Then an operator forces a failover at the standby too, while many calls fail.
pub(crate) fn force_after_a_replacement(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.avoid_stale_data();
    pair.allow_lost_objects();
    let (node, standby) = (pair.leader_of(primary), pair.sites.cluster(1 - primary));
    let chain = pair.chain(primary).id;
    let lacking = pair.running(1 - primary).map(|node| node.replica.site().next_segment).max();
    standby.iter().for_each(|node| pair.kill_process(*node));
    pair.run_for(4_000);
    pair.kill_process(node);
    let Some(made) = new_cluster(pair, node, chain, None) else { return };
    pair.rebuild_from(node, &made.disk);
    pair.restart(node);
    pair.run_for(3_000);
    pair.allowances.restored_revision = Some(made.restored_revision);
    force_failover(pair, primary);
    pair.allowances.restored_revision = None;
    let segments = format!("{chain:016x}/segments/");
    let number = format!("/{:04}", lacking.unwrap_or_default());
    pair.bucket().delete_where(|name| name.starts_with(&segments) && name.ends_with(&number));
    standby.iter().for_each(|node| pair.restart(*node));
    pair.run_for(1_000);
    pair.fail_calls(300);
    pair.force_failover(1 - primary);
    pair.fail_calls(0);
    pair.outlast_the_permit();
    let is_stuck = |node: &LocalNode| {
        node.replica.site().chain.id == chain && !node.replica.site().is_primary()
    };
    if pair.running(1 - primary).any(|node| is_stuck(&node)) {
        // Without a witness, nothing tells it of the new chain.
        make_the_standby(pair, 1 - primary);
    }
}

/// A lost site is built anew with empty disks and its old options.
pub(crate) fn rebuild_the_site(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.avoid_stale_data();
    let (nodes, since_us) = (pair.sites.cluster(primary), pair.now_us());
    pair.rebuild(primary);
    let ms_max = pair.sites.permit_ms + 3_000;
    let ms = pair.rng().below(ms_max);
    pair.run_for(ms);
    // Either of the two is enough to fence it, and so is their silence.
    match pair.rng().below(4) {
        0 => pair.bucket().divert(&nodes, InitialStoreContent::Empty, false),
        1 => drop(pair.inject(Fault::Partition, &nodes)),
        _ => {}
    }
    nodes.iter().for_each(|node| pair.restart(*node));
    pair.require_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
    pair.run_for(3_000);
    pair.bucket().undo_diversion(None);
    // With its unchanged options, it becomes the standby by itself.
    if pair.rng().percent(30) {
        make_the_standby(pair, primary);
    }
}

/// All disks of the primary are put back to a snapshot.
pub(crate) fn roll_back_the_primary(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let since_us = roll_back(pair, primary);
    pair.require_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
}

/// The disks of the standby, or of one node of a larger primary, are put back to a snapshot.
pub(crate) fn roll_back_a_part(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    if pair.sites.nodes_each == 1 || pair.rng().percent(30) {
        roll_back(pair, 1 - primary);
        return;
    }
    let nodes = pair.sites.cluster(primary);
    let (node, ms) = (*pair.rng().pick(&nodes), pair.rng().between(REPORT_MS..=5_000));
    let image = pair.snapshot_disk(node);
    pair.run_for(ms);
    pair.put_back_disk(node, &image);
    pair.restart(node);
}

/// The disks of a site are put back to a time before it changed its role.
pub(crate) fn roll_back_a_change_of_roles(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let site = pair.rng().below(2).try_into().unwrap_or(0);
    let image = pair.snapshot_cluster(site);
    lose_the_site(pair, primary);
    if pair.settle().is_ok() {
        pair.begin("disks-from-an-earlier-epoch");
        pair.avoid_stale_data();
        pair.put_back_cluster(&image);
        pair.sites.cluster(site).into_iter().for_each(|node| pair.restart(node));
        pair.run_for(2_000);
    }
}

/// A copy of a primary of one node runs beside it, and is asked to write.
pub(crate) fn clone_the_primary(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.avoid_stale_data();
    let (node, host) = (pair.sites.cluster(primary)[0], pair.sites.cluster(SPARE_WITNESS + 1)[0]);
    let image = pair.snapshot_disk(node);
    // Until one of the two has archived an entry, nothing tells them apart, and only `after` holds
    // their writes back.
    let age_ms = if pair.sites.ack == ArchiveAck::After { 0 } else { REPORT_MS };
    let ms = age_ms + pair.rng().below(1_000);
    pair.run_for(ms);
    // The one that loses the race for the archive answers reads until it writes, too.
    let is_race = pair.sites.ack == ArchiveAck::After;
    pair.set_quiet(is_race);
    pair.start_clone(node, &image, host);
    for _attempt in 0..4 {
        let through = if is_race && pair.rng().percent(30) { node } else { host };
        pair.write_through(through, node, 8);
    }
    pair.kill(host);
    if is_race {
        pair.write_through(node, node, 8);
    }
}

/// The primary is restarted with another archive, or finds another store at the same URL, and is
/// then lost for a while. The standby must not take over.
pub(crate) fn move_the_primary(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    let (content, has_own_url) = *pair.rng().pick(&[
        (InitialStoreContent::Empty, true),
        (InitialStoreContent::Copy, true),
        (InitialStoreContent::Empty, false),
    ]);
    pair.allow_lost_objects();
    nodes.iter().for_each(|node| pair.kill_process(*node));
    pair.bucket().divert(&nodes, content, has_own_url);
    nodes.iter().for_each(|node| pair.restart(*node));
    if pair.rng().percent(40) {
        // The witness never learns of it, so the standby takes over and the primary must not
        // respond.
        let _until_healed = pair.inject(Fault::Partition, &nodes);
        pair.outlast_the_permit();
        return pair.share_the_store(None);
    }
    let ms = pair.rng().between(1..=8_000);
    pair.run_for(ms);
    if ms > 2 * REPORT_MS {
        pair.require_ineligible(1 - primary);
    }
    nodes.iter().for_each(|node| pair.kill_process(*node));
    pair.outlast_the_permit();
    pair.share_the_store((pair.primary() == primary).then_some(nodes[0]));
}

/// The standby finds a copy or a lagging replica in place of the store. The primary then loses the
/// witness and goes on by its chain, so the standby must not take over.
pub(crate) fn divert_the_standby(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let lag_ms = pair.rng().between(2_000..=4_000);
    let content = *pair.rng().pick(&[
        InitialStoreContent::Copy,
        InitialStoreContent::Replica { lag_ms },
        InitialStoreContent::Empty,
    ]);
    pair.allow_lost_objects();
    pair.bucket().divert(&pair.sites.cluster(1 - primary), content, false);
    pair.run_for(2 * REPORT_MS);
    pair.require_ineligible(1 - primary);
    let nodes = pair.sites.cluster(primary);
    let _until_healed = pair.inject(Fault::Partition, &nodes);
    pair.outlast_the_permit();
    pair.bucket().undo_diversion(None);
}

/// Objects are deleted below the running or stopped primary, which is lost when it has repaired
/// that.
pub(crate) fn empty_the_store(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (nodes, is_stopped) = (pair.sites.cluster(primary), pair.rng().percent(40));
    let doomed = *pair.rng().pick(&["", "", "/segments/", "/bases/", "/parts/"]);
    pair.allow_lost_objects();
    nodes.iter().filter(|_node| is_stopped).for_each(|node| pair.kill_process(*node));
    pair.bucket().delete_where(|name| name.contains(doomed));
    nodes.iter().for_each(|node| pair.restart(*node));
    if pair.settle().is_ok() {
        pair.begin("loss-after-lost-objects");
        lose_the_site(pair, primary);
    }
}

/// An operator forces a failover although the primary has moved to another store. That primary must
/// stay closed when the witness is lost, although its chain has no END.
pub(crate) fn force_a_moved_primary_out(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    pair.allow_lost_objects();
    nodes.iter().for_each(|node| pair.kill_process(*node));
    pair.bucket().divert(&nodes, InitialStoreContent::Empty, true);
    nodes.iter().for_each(|node| pair.restart(*node));
    pair.require_write(primary, pair.now_us(), RTO_MS, FaultKind::Step(Fault::StoreOutage));
    pair.run_for(REPORT_MS);
    nodes.iter().for_each(|node| pair.kill_process(*node));
    force_failover(pair, 1 - primary);
    pair.run_for(REPORT_MS);
    nodes.iter().for_each(|node| pair.restart(*node));
    // Only the witness can tell it of the failover, so it has to start before that is lost.
    pair.run_for(pair.allowed_ms(REPORT_MS));
    pair.sites.cluster(pair.sites.witness).into_iter().for_each(|node| pair.kill_process(node));
    pair.outlast_the_permit();
    pair.share_the_store(None);
}

/// Only the primary loses the store. If it cannot write without it, the standby must take over.
pub(crate) fn cut_the_primary_from_the_store(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let since_us = pair.now_us();
    pair.bucket().cut_off(&pair.sites.cluster(primary));
    match pair.sites.ack {
        ArchiveAck::After => {
            pair.require_write(1 - primary, since_us, 20_000, FaultKind::Step(Fault::StoreOutage))
        }
        ArchiveAck::Before | ArchiveAck::Bounded => pair.run_for(8_000),
    }
}

/// The standby loses the store when it has taken the permit, and the primary returns.
pub(crate) fn strand_a_failover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (nodes, standby) = (pair.sites.cluster(primary), pair.sites.cluster(1 - primary));
    nodes.iter().for_each(|node| pair.kill_process(*node));
    pair.bucket().set(BucketFaults { latency_ms_min: 30, ..BucketFaults::default() });
    pair.wait_until(RTO_MS, |pair| {
        pair.running(1 - primary).any(|node| node.replica.site().takeover.is_some())
    });
    let ms = pair.rng().between(30..=150);
    pair.run_for(ms);
    pair.bucket().cut_off(&standby);
    nodes.iter().for_each(|node| pair.restart(*node));
    let has_ended = |pair: &TwoSiteDriver<'_>| {
        pair.running(primary).any(|node| !node.replica.site().is_primary())
    };
    let has_permit = |pair: &TwoSiteDriver<'_>| {
        pair.running(primary).any(|node| {
            node.replica.gate().facts(node.replica.site().chain.epoch).permit_until.is_some()
        })
    };
    let is_decided = pair.wait_until(RTO_MS, |pair| has_ended(pair) || has_permit(pair));
    pair.require(is_decided, Rule::RecoveryTime, || "the standby kept the permit".to_owned());
}

/// The primary is lost, and a call of the standby never returns.
pub(crate) fn hang_a_call(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let since_us = pair.now_us();
    pair.sites.cluster(primary).into_iter().for_each(|node| pair.cut_power(node));
    let ms = pair.sites.permit_ms - 2_000 + pair.rng().below(2_500);
    pair.run_for(ms);
    pair.bucket().hang_once(&pair.sites.cluster(1 - primary));
    pair.require_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
}

/// The wall clocks of one site are wrong by months while the primary is lost.
pub(crate) fn set_clocks_wrong(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let site = pair.rng().below(2).try_into().unwrap_or(0);
    pair.avoid_stale_data();
    let (nodes, by_ms) = (pair.sites.cluster(site), *pair.rng().pick(&[60, -60]) * DAY_MS);
    nodes.iter().for_each(|node| pair.jump_clock(*node, by_ms));
    pair.run_for(REPORT_MS);
    lose_the_site(pair, primary);
    nodes.iter().for_each(|node| pair.jump_clock(*node, -by_ms));
}

/// Puts the disks of a site back by some seconds; returns when they were stopped.
fn roll_back(pair: &mut TwoSiteDriver<'_>, site: u32) -> u64 {
    let image = pair.snapshot_cluster(site);
    pair.avoid_stale_data();
    let ms = pair.rng().below(2_000);
    pair.run_for(ms);
    pair.put_back_cluster(&image);
    pair.sites.cluster(site).into_iter().for_each(|node| pair.restart(node));
    pair.now_us()
}

/// Builds a fenced site anew with `standby_of`.
fn make_the_standby(pair: &mut TwoSiteDriver<'_>, site: u32) {
    let chain = pair.chain(1 - site).id;
    pair.rebuild(site);
    pair.sites.cluster(site).into_iter().for_each(|node| pair.set_standby_of(node, Some(chain)));
}
