//! Episodes in which operators and infrastructure break what the sites assume. Each begins with a
//! healthy pair, and ends with the remedy that the alarms and the runbook name.

use mainstay_client::{PutRequest, SiteOrder, SiteRequest};
use mainstay_consensus::ArchiveAck;
use mainstay_disaster_recovery::Target;

use crate::{
    checkers::Rule,
    cluster::WITNESS,
    driver::archive_check::{recovered_image, restored_image},
    simulated::bucket::{BucketHardship, Content},
    sites::{
        failure_episodes::{RTO_MS, lose_the_site},
        pair_driver::Pair,
    },
    timeline::FaultKind,
};

/// Long enough for a report of the primary after a fault of the store. What the store loses within
/// that time, together with the primary, no standby can know of.
const REPORT_MS: u64 = 2_500;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// The primary is restored from its archive, or recovered from one disk, and started with its old
/// options. It then replaces the pair by force, or becomes the standby.
pub(crate) fn restore_beside_the_standby(pair: &mut Pair<'_>, primary: u32) {
    let (nodes, since_us) = (pair.sites.cluster(primary), pair.now_us());
    let (seed, chain) = (pair.dice().next_u64(), pair.chain(primary));
    nodes.iter().for_each(|node| pair.kill_process(*node));
    let made = if pair.dice().percent(50) {
        recovered_image(&pair.snapshot_disk(nodes[0]), seed, pair.shape(), nodes[0])
    } else {
        restored_image(&pair.archive(chain.id), Target::Newest, seed, pair.shape(), nodes[0])
    };
    let (image, revision) = match made {
        Ok(made) => made,
        Err(why) => return pair.demand(false, Rule::ArchiveTruth, || why),
    };
    nodes.iter().for_each(|node| pair.rebuild(*node));
    pair.put_disk_back(nodes[0], &image);
    pair.restart(nodes[0]);
    let is_forced = pair.dice().percent(60);
    if !is_forced || pair.dice().percent(50) {
        pair.demand_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
    }
    let ms = pair.dice().between(1_000..=6_000);
    pair.pass(ms);
    if !is_forced {
        return make_the_standby(pair, primary);
    }
    pair.ledger(|ledger| ledger.restored_revision = Some(revision));
    force_failover(pair, primary);
    nodes[1..].iter().for_each(|node| pair.start_to_join(*node, nodes[0]));
}

/// A lost site is built anew with empty disks and its old options.
pub(crate) fn rebuild_the_site(pair: &mut Pair<'_>, primary: u32) {
    let (nodes, since_us) = (pair.sites.cluster(primary), pair.now_us());
    nodes.iter().for_each(|node| pair.rebuild(*node));
    let ms_max = pair.sites.permit_ms + 3_000;
    let ms = pair.dice().below(ms_max);
    pair.pass(ms);
    // Either of the two is enough to fence it, and so is their silence.
    match pair.dice().below(4) {
        0 => pair.bucket().divert(&nodes, Content::Empty, false),
        1 => drop(pair.partition(&nodes)),
        _ => {}
    }
    nodes.iter().for_each(|node| pair.restart(*node));
    pair.demand_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
    pair.pass(3_000);
    pair.bucket().reunite(None);
    make_the_standby(pair, primary);
}

/// All disks of the primary are put back to a snapshot.
pub(crate) fn roll_back_the_primary(pair: &mut Pair<'_>, primary: u32) {
    let since_us = roll_back(pair, &pair.sites.cluster(primary));
    pair.demand_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
}

/// The disks of the standby, or of one node of a larger primary, are put back to a snapshot.
pub(crate) fn roll_back_a_part(pair: &mut Pair<'_>, primary: u32) {
    let nodes = if pair.sites.nodes_each > 1 && pair.dice().percent(70) {
        let nodes = pair.sites.cluster(primary);
        vec![*pair.dice().pick(&nodes)]
    } else {
        pair.sites.cluster(1 - primary)
    };
    roll_back(pair, &nodes);
}

/// The disks of a site are put back to a time before it changed its role.
pub(crate) fn roll_back_a_change_of_roles(pair: &mut Pair<'_>, primary: u32) {
    let site = pair.dice().below(2).try_into().unwrap_or(0);
    let images: Vec<_> =
        pair.sites.cluster(site).into_iter().map(|node| (node, pair.snapshot_disk(node))).collect();
    lose_the_site(pair, primary);
    if pair.settle().is_ok() {
        for (node, image) in &images {
            pair.put_disk_back(*node, image);
            pair.restart(*node);
        }
        pair.pass(2_000);
    }
}

/// A copy of a primary of one node runs beside it, and is asked to write.
pub(crate) fn clone_the_primary(pair: &mut Pair<'_>, primary: u32) {
    let (node, host) = (pair.sites.cluster(primary)[0], pair.shape().nodes);
    let image = pair.snapshot_disk(node);
    // Until one of the two has archived an entry, nothing tells them apart, and only `after` holds
    // their writes back.
    let age_ms = if pair.sites.ack == ArchiveAck::After { 0 } else { REPORT_MS };
    let ms = age_ms + pair.dice().below(1_000);
    pair.pass(ms);
    pair.start_clone(node, &image, host);
    for attempt in 0..4 {
        let (key, sent_us) = (format!("clone/{}/{attempt}", pair.now_us()), pair.now_us());
        let put = PutRequest::new(key.clone(), "");
        let put = pair.call(host, async |client| client.put(put).await);
        pair.until(1_000, |_pair| put.is_ready());
        if let Some(Ok(answer)) = put.take() {
            let answered_us = pair.now_us();
            pair.ledger(|ledger| {
                ledger.note(primary, Some(key), sent_us..answered_us, answer.header.revision);
            });
        }
    }
    pair.kill(host);
}

/// The primary is restarted with another archive, or finds another store at the same URL, and is then
/// lost for a while. The standby must not take over.
pub(crate) fn move_the_primary(pair: &mut Pair<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    let (content, has_own_url) = *pair.dice().pick(&[
        (Content::Empty, true),
        (Content::Copy, true),
        (Content::Empty, false),
    ]);
    pair.allow_lost_objects();
    nodes.iter().for_each(|node| pair.kill_process(*node));
    pair.bucket().divert(&nodes, content, has_own_url);
    nodes.iter().for_each(|node| pair.restart(*node));
    if pair.dice().percent(40) {
        // The witness never learns of it, so the standby takes over and the primary must not answer.
        let _until_healed = pair.partition(&nodes);
        outlast_the_permit(pair);
        return pair.share_the_store(None);
    }
    let ms = pair.dice().between(1..=8_000);
    pair.pass(ms);
    if ms > 2 * REPORT_MS {
        pair.demand_ineligible(1 - primary);
    }
    nodes.iter().for_each(|node| pair.kill_process(*node));
    outlast_the_permit(pair);
    pair.share_the_store((pair.primary() == primary).then_some(nodes[0]));
}

/// The standby finds a copy or a lagging replica in place of the store. The primary then loses the
/// witness and goes on by its chain, so the standby must not take over.
pub(crate) fn divert_the_standby(pair: &mut Pair<'_>, primary: u32) {
    let lag_ms = pair.dice().between(2_000..=4_000);
    let content = *pair.dice().pick(&[Content::Copy, Content::Replica { lag_ms }, Content::Empty]);
    pair.allow_lost_objects();
    pair.bucket().divert(&pair.sites.cluster(1 - primary), content, false);
    pair.pass(2 * REPORT_MS);
    pair.demand_ineligible(1 - primary);
    let nodes = pair.sites.cluster(primary);
    let _until_healed = pair.partition(&nodes);
    outlast_the_permit(pair);
    pair.bucket().reunite(None);
}

/// Objects are deleted below the running or stopped primary, which is lost when it has repaired that.
pub(crate) fn empty_the_store(pair: &mut Pair<'_>, primary: u32) {
    let (nodes, is_stopped) = (pair.sites.cluster(primary), pair.dice().percent(40));
    let doomed = *pair.dice().pick(&["", "", "/segments/", "/bases/", "/parts/"]);
    pair.allow_lost_objects();
    nodes.iter().filter(|_node| is_stopped).for_each(|node| pair.kill_process(*node));
    pair.bucket().delete_where(|name| name.contains(doomed));
    nodes.iter().for_each(|node| pair.restart(*node));
    if pair.settle().is_ok() {
        lose_the_site(pair, primary);
    }
}

/// An operator forces a failover although the primary has moved to another store. That primary must
/// stay closed when the witness is lost, although its chain has no END.
pub(crate) fn force_a_moved_primary_out(pair: &mut Pair<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    pair.allow_lost_objects();
    nodes.iter().for_each(|node| pair.kill_process(*node));
    pair.bucket().divert(&nodes, Content::Empty, true);
    nodes.iter().for_each(|node| pair.restart(*node));
    pair.demand_write(primary, pair.now_us(), RTO_MS, FaultKind::LostStore);
    pair.pass(REPORT_MS);
    nodes.iter().for_each(|node| pair.kill_process(*node));
    force_failover(pair, 1 - primary);
    pair.pass(REPORT_MS);
    nodes.iter().for_each(|node| pair.restart(*node));
    pair.pass(REPORT_MS);
    pair.sites.cluster(WITNESS).into_iter().for_each(|node| pair.kill_process(node));
    outlast_the_permit(pair);
    pair.share_the_store(None);
}

/// Only the primary loses the store. If it cannot write without it, the standby must take over.
pub(crate) fn cut_the_primary_from_the_store(pair: &mut Pair<'_>, primary: u32) {
    let since_us = pair.now_us();
    pair.bucket().cut_off(&pair.sites.cluster(primary));
    match pair.sites.ack {
        ArchiveAck::After => pair.demand_write(1 - primary, since_us, 20_000, FaultKind::LostStore),
        ArchiveAck::Before | ArchiveAck::Bounded => pair.pass(8_000),
    }
}

/// The standby loses the store when it has taken the permit, and the primary returns.
pub(crate) fn strand_a_failover(pair: &mut Pair<'_>, primary: u32) {
    let (nodes, standby) = (pair.sites.cluster(primary), pair.sites.cluster(1 - primary));
    nodes.iter().for_each(|node| pair.kill_process(*node));
    pair.bucket().set(BucketHardship { least_ms: 30, ..BucketHardship::default() });
    pair.until(RTO_MS, |pair| pair.running(1 - primary).any(|node| node.site().takeover.is_some()));
    let ms = pair.dice().between(30..=150);
    pair.pass(ms);
    pair.bucket().cut_off(&standby);
    nodes.iter().for_each(|node| pair.restart(*node));
    let has_ended = |pair: &Pair<'_>| pair.running(primary).any(|node| !node.site().is_primary());
    let has_permit = |pair: &Pair<'_>| {
        pair.running(primary)
            .any(|node| node.gate().facts(node.site().chain.epoch).permit_until.is_some())
    };
    let is_decided = pair.until(RTO_MS, |pair| has_ended(pair) || has_permit(pair));
    pair.demand(is_decided, Rule::RecoveryTime, || "the standby kept the permit".to_owned());
}

/// The primary is lost, and a call of the standby never returns.
pub(crate) fn hang_a_call(pair: &mut Pair<'_>, primary: u32) {
    let since_us = pair.now_us();
    pair.sites.cluster(primary).into_iter().for_each(|node| pair.cut_power(node));
    let ms = pair.sites.permit_ms - 2_000 + pair.dice().below(2_500);
    pair.pass(ms);
    pair.bucket().hang_once(&pair.sites.cluster(1 - primary));
    pair.demand_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
}

/// The wall clocks of one site are wrong by months while the primary is lost.
pub(crate) fn set_clocks_wrong(pair: &mut Pair<'_>, primary: u32) {
    let site = pair.dice().below(2).try_into().unwrap_or(0);
    let (nodes, by_ms) = (pair.sites.cluster(site), *pair.dice().pick(&[60, -60]) * DAY_MS);
    nodes.iter().for_each(|node| pair.jump_clock(*node, by_ms));
    pair.pass(REPORT_MS);
    lose_the_site(pair, primary);
    nodes.iter().for_each(|node| pair.jump_clock(*node, -by_ms));
}

/// Waits for so long that a standby which may take over has done so.
fn outlast_the_permit(pair: &mut Pair<'_>) {
    pair.pass(pair.sites.permit_ms + 3_000);
}

/// Puts the disks of `nodes` back by some seconds; returns when they were stopped.
fn roll_back(pair: &mut Pair<'_>, nodes: &[u32]) -> u64 {
    let images: Vec<_> = nodes.iter().map(|node| pair.snapshot_disk(*node)).collect();
    let ms = pair.dice().between(REPORT_MS..=5_000);
    pair.pass(ms);
    nodes.iter().zip(&images).for_each(|(node, image)| pair.put_disk_back(*node, image));
    nodes.iter().for_each(|node| pair.restart(*node));
    pair.now_us()
}

/// Builds a fenced site anew with `standby_of`.
fn make_the_standby(pair: &mut Pair<'_>, site: u32) {
    let chain = pair.chain(1 - site).id;
    for node in pair.sites.cluster(site) {
        pair.rebuild(node);
        pair.set_standby_of(node, Some(chain));
    }
}

/// Runs `dr failover --force` at a site, which must then take writes.
fn force_failover(pair: &mut Pair<'_>, site: u32) {
    let (node, since_us) = (pair.sites.cluster(site)[0], pair.now_us());
    pair.ledger(|ledger| ledger.forced = Some(site));
    let request = SiteRequest { dry_run: false, force: true };
    pair.call(node, async move |client| client.order_site(SiteOrder::Failover, request).await);
    pair.demand_write(site, since_us, RTO_MS, FaultKind::LostSite);
}
