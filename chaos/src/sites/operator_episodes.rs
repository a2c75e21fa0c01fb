//! Episodes in which an operator works on a pair: on its witness, its settings and its versions, and
//! with orders that fail.

use mainstay_client::{Client, PauseRequest, SiteRequest, WitnessRequest};
use mainstay_kv::{ArchiveAck, SiteRole};
use mainstay_tools::scenario::Fault;

use crate::{
    checkers::Rule,
    cluster::{SitesSpec, releases},
    simulated::{addresses::client_url, bucket::BucketFaults},
    sites::{
        failure_episodes::{RTO_MS, order_switchover},
        option_episodes::start_another_witness,
        pair_driver::TwoSiteDriver,
        site_loss::{await_takeover, fail_some_calls, lose_the_primary},
    },
    timeline::FaultKind,
    workload::{AdminOp, AdminOutcome},
};

/// The pair gets a new witness, by an order or by restarting the sites with it one after the other.
/// The old one may be lost before, and the primary during the move.
pub(crate) fn move_the_witness(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (old, witness) = (pair.sites.cluster(pair.sites.witness), start_another_witness(pair));
    if pair.rng().percent(30) {
        old.iter().for_each(|node| pair.cut_power(*node));
    }
    pair.change_sites(SitesSpec { witness, ..pair.sites });
    pair.allowances.has_other_rules = true;
    fail_some_calls(pair);
    if pair.rng().percent(60) {
        let (leader, mut request) = (pair.leader_of(primary), WitnessRequest::default());
        request.endpoints = pair.sites.cluster(witness).into_iter().map(client_url).collect();
        pair.call(leader, async move |client| client.move_witness(&request).await);
        let ms = pair.rng().below(3_000);
        pair.run_for(ms);
        lose_the_primary(pair, primary);
    }
    let first = *pair.rng().pick(&[0, 1]);
    for site in [first, 1 - first] {
        let (nodes, ms) = (pair.sites.cluster(site), pair.rng().below(5_000));
        nodes.iter().for_each(|node| pair.update_options(*node));
        pair.restart_all(&nodes);
        pair.run_for(ms);
    }
    if pair.settle().is_ok() {
        old.into_iter().for_each(|node| pair.retire(node));
    }
}

/// The primary leaves the pair, and is cut off during that or afterwards. Once the order is carried
/// out, the standby must not take over.
pub(crate) fn leave_the_pair(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let leave = async |client: Client| client.leave_pair(SiteRequest::default()).await;
    pair.allowances.has_other_rules = true;
    fail_some_calls(pair);
    let has_left = if pair.rng().percent(50) {
        pair.order(primary, "dr pair leave", leave)
    } else {
        let (leader, ms) = (pair.leader_of(primary), pair.rng().below(1_500));
        pair.call(leader, leave);
        pair.run_for(ms);
        false
    };
    let nodes = pair.sites.cluster(primary);
    let _until_healed = pair.inject(Fault::Partition, &nodes);
    pair.bucket().cut_off(&nodes);
    await_takeover(pair, primary);
    pair.require(!has_left || pair.primary() == primary, Rule::OneSiteAnswers, || {
        "the standby took over from a primary that had left the pair".to_owned()
    });
}

/// The witness is built anew with empty disks, before or after the primary is lost.
pub(crate) fn empty_the_witness(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let is_lost_before = pair.rng().percent(50);
    if is_lost_before {
        lose_with_unarchived_writes(pair, primary);
    }
    let witness = pair.sites.witness;
    pair.rebuild(witness);
    pair.sites.cluster(witness).into_iter().for_each(|node| pair.restart(node));
    let ms = pair.rng().below(5_000);
    pair.run_for(ms);
    if is_lost_before { await_takeover(pair, primary) } else { lose_the_primary(pair, primary) }
}

/// The disks of the witness are put back by seconds or by an epoch, when the primary is alive or lost.
pub(crate) fn put_the_witness_back(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let image = pair.snapshot_cluster(pair.sites.witness);
    if pair.rng().percent(70) {
        lose_the_primary(pair, primary);
        if pair.settle().is_err() {
            return;
        }
        pair.begin("witness-from-an-earlier-epoch");
    }
    let primary = pair.primary();
    if pair.rng().percent(70) {
        lose_with_unarchived_writes(pair, primary);
    } else {
        pair.run_for(3_000);
    }
    pair.put_back_cluster(&image);
    pair.sites.cluster(pair.sites.witness).into_iter().for_each(|node| pair.restart(node));
    await_takeover(pair, primary);
}

/// The primary cannot archive for longer than the bound of a loss, and is then killed.
fn lose_with_unarchived_writes(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    pair.bucket().cut_off(&nodes);
    pair.run_for(8_000);
    nodes.iter().for_each(|node| pair.kill_process(*node));
}

/// An operator forces a failover while the primary runs, is cut off, or is lost with its witness.
pub(crate) fn force_a_failover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (nodes, witness) = (pair.sites.cluster(primary), pair.sites.cluster(pair.sites.witness));
    fail_some_calls(pair);
    match pair.rng().below(4) {
        0 => {}
        1 => drop(pair.inject(Fault::Partition, &nodes)),
        2 => lose_with_unarchived_writes(pair, primary),
        _ => [nodes, witness].concat().into_iter().for_each(|node| pair.cut_power(node)),
    }
    pair.force_failover(1 - primary);
    let ms = pair.rng().below(4_000);
    pair.run_for(ms);
}

/// A forced failover fails, because the standby lacks a key or loses the store, and may be
/// cancelled. The primary comes back, and much later the obstacle is removed. The order must not take effect then.
pub(crate) fn fail_a_forced_failover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (nodes, standby) = (pair.sites.cluster(primary), pair.sites.cluster(1 - primary));
    let lacks_key = pair.rng().percent(50);
    if lacks_key {
        pair.change_sites(SitesSpec { keys_added: pair.sites.keys_added + 1, ..pair.sites });
        nodes.iter().for_each(|node| pair.update_options(*node));
        pair.restart_all(&nodes);
        pair.run_for(4_000);
    }
    nodes.iter().for_each(|node| pair.kill_process(*node));
    let order = pair.begin_forced_failover(1 - primary);
    pair.wait_until(10_000, |pair| {
        order.is_ready()
            || pair.running(1 - primary).any(|node| node.replica.site().takeover.is_some())
    });
    if !lacks_key {
        pair.bucket().cut_off(&standby);
    }
    if pair.rng().percent(50) {
        let ms = pair.rng().below(3_000);
        pair.run_for(ms);
        pair.order(1 - primary, "dr cancel", async |client| {
            client.cancel_order(SiteRequest::default()).await
        });
    }
    pair.end_forced_failover(order);
    nodes.iter().for_each(|node| pair.restart(*node));
    let ms = pair.rng().between(10_000..=30_000);
    pair.run_for(ms);
    pair.note("the obstacle of the forced failover is removed");
    pair.bucket().cut_off(&[]);
    if lacks_key {
        standby.iter().for_each(|node| pair.update_options(*node));
        pair.restart_all(&standby);
    }
    pair.run_for(4_000);
}

/// The store is lost during a switchover, for the primary or for both sites. The order may be
/// cancelled, and the primary killed. If it had not decided to end its chain, it must serve again.
pub(crate) fn abandon_a_switchover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    pair.bucket().set(BucketFaults {
        latency_ms_min: 80,
        latency_ms_max: 160,
        ..BucketFaults::default()
    });
    order_switchover(pair, primary);
    let ms = pair.rng().below(200);
    pair.run_for(ms);
    let is_draining =
        pair.running(primary).all(|node| matches!(node.replica.site().role, SiteRole::Draining(_)));
    let cut = if pair.rng().percent(70) { pair.site_nodes() } else { nodes.clone() };
    pair.bucket().cut_off(&cut);
    let since_us = pair.now_us();
    let is_killed = pair.rng().percent(30);
    if is_killed {
        pair.restart_all(&nodes);
    } else if pair.rng().percent(40) {
        pair.order(primary, "dr cancel", async |client| {
            client.cancel_order(SiteRequest::default()).await
        });
    }
    // A put that was under way may have completed the archive; only its sender knows of END then.
    let is_decided = is_killed
        && pair.wait_until(2_000, |pair| {
            pair.running(primary)
                .any(|node| matches!(node.replica.site().role, SiteRole::Closed(_)))
        });
    if is_draining && !is_decided && pair.sites.ack == ArchiveAck::Before && cut != nodes {
        pair.require_write(primary, since_us, 2 * RTO_MS, FaultKind::Step(Fault::StoreOutage));
    }
    let ms = pair.rng().below(12_000);
    pair.run_for(ms);
}

/// The primary is lost while automatic failover is paused. The standby must take over only after the
/// pause.
pub(crate) fn pause_the_failover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (site, mut request) = (*pair.rng().pick(&[0, 1]), PauseRequest::default());
    request.duration_ms = Some(600_000);
    let is_paused =
        pair.order(site, "dr pause", async move |client| client.pause_failover(&request).await);
    pair.sites.cluster(primary).into_iter().for_each(|node| pair.kill_process(node));
    pair.outlast_the_permit();
    pair.require(!is_paused || pair.primary() == primary, Rule::NeedlessElection, || {
        "the standby took over during a pause".to_owned()
    });
    for _attempt in 0..10 {
        if pair.order(1 - primary, "dr resume", async |client| client.resume_failover(false).await)
        {
            break;
        }
    }
    await_takeover(pair, primary);
}

/// One operator switches to read-only while another changes the quota. What is acknowledged must be
/// in force.
pub(crate) fn change_two_settings(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    let (one, other) = (*pair.rng().pick(&nodes), *pair.rng().pick(&nodes));
    for read_only in [true, false] {
        let bytes = pair.rng().between(64..=4_096) * 1024 * 1024;
        let sent = [
            pair.send(AdminOp::SetReadOnly { through: one, read_only }),
            pair.send(AdminOp::SetQuota { through: other, bytes }),
        ];
        pair.wait_until(5_000, |pair| sent.iter().all(|op| pair.control().outcome(*op).is_some()));
        let done = sent.map(|op| pair.control().outcome(op) == Some(AdminOutcome::Configured));
        pair.run_for(200);
        let Some(now) = pair.consensus(pair.leader_of(primary)).map(|it| it.replica.settings())
        else {
            return;
        };
        let in_force = [now.read_only == read_only, now.quota_bytes == bytes];
        let is_kept = done.iter().zip(in_force).all(|(done, in_force)| in_force || !done);
        pair.require(is_kept, Rule::SettingKept, || {
            format!("of read_only = {read_only} and a quota, {done:?} were acknowledged and {in_force:?} are in force")
        });
        pair.roles(|roles| {
            roles.episodes.add("settings-changed-together", (done == [true; 2]).into())
        });
    }
    let sent = pair.send(AdminOp::SetReadOnly { through: one, read_only: false });
    pair.wait_until(5_000, |pair| pair.control().outcome(sent).is_some());
}

/// One site is upgraded, and the roles change twice before the other one is.
pub(crate) fn upgrade_the_sites(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let first = *pair.rng().pick(&[primary, 1 - primary, 1 - primary]);
    upgrade(pair, first);
    for _change in 0..2 {
        if pair.settle().is_err() {
            return;
        }
        pair.begin("change-roles-between-versions");
        let primary = pair.primary();
        if pair.rng().percent(50) {
            order_switchover(pair, primary);
        } else {
            lose_the_primary(pair, primary);
        }
    }
    if pair.settle().is_err() {
        return;
    }
    pair.begin("upgrade-the-second-site");
    upgrade(pair, 1 - first);
    require_newest_format(pair);
}

/// Both sites get a release that takes no writes under their format. The standby may get it first,
/// and then has to raise the format when it takes over.
pub(crate) fn open_old_data(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let mut stopped = pair.site_nodes();
    stopped.iter().for_each(|node| pair.set_versions(*node, releases::later()));
    if pair.rng().percent(50) {
        let standby = pair.sites.cluster(1 - primary);
        pair.restart_all(&standby);
        if pair.settle().is_err() {
            return;
        }
        pair.begin("take-over-with-old-data");
        let primary = pair.primary();
        stopped = pair.sites.cluster(primary);
        stopped.iter().for_each(|node| pair.kill_process(*node));
        await_takeover(pair, primary);
    }
    pair.restart_all(&stopped);
    require_newest_format(pair);
}

fn require_newest_format(pair: &mut TwoSiteDriver<'_>) {
    let newest = Some(releases::next().formats.1);
    let is_raised = pair.wait_until(60_000, |pair| {
        pair.site_nodes().into_iter().all(|node| pair.format(node) == newest)
    });
    pair.require(is_raised, Rule::FormatInForce, || {
        format!("both sites support format {newest:?}, and it is not in force everywhere")
    });
}

fn upgrade(pair: &mut TwoSiteDriver<'_>, site: u32) {
    for node in pair.sites.cluster(site) {
        pair.set_versions(node, releases::next());
        pair.restart_all(&[node]);
        pair.run_for(1_500);
    }
}
