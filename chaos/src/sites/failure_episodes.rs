//! The episodes for a pair of sites. Each begins with a healthy pair and leaves its faults active.

use mainstay_client::{Client, SiteCommand, SiteRequest};
use mainstay_kv::ArchiveAck;
use mainstay_tools::scenario::Fault;

use crate::{
    checkers::Rule, cluster::WITNESS, driver::WaitTimeout, simulated::bucket::BucketFaults,
    sites::pair_driver::TwoSiteDriver, timeline::FaultKind,
};

/// The time limit from the loss of a site to a write at the other, in milliseconds.
pub(crate) const RTO_MS: u64 = 15_000;

/// The same for a switchover.
const SWITCHOVER_MS: u64 = 2_000;

/// All machines at the primary's location lose power, or all their processes are killed.
pub(crate) fn lose_the_site(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (is_killed, since_us, promised) =
        (pair.rng().percent(50), pair.now_us(), pair.revision(1 - primary));
    for node in pair.sites.location(primary) {
        if is_killed { pair.kill_process(node) } else { pair.cut_power(node) }
    }
    // By now the standby has the whole chain, and `dr status` shows this revision.
    pair.run_for(pair.sites.permit_ms / 2);
    let predicted = pair.revision(1 - primary);
    let rto_ms = RTO_MS.min(pair.sites.permit_ms * 5 / 3);
    pair.require_write(1 - primary, since_us, rto_ms, FaultKind::LostSite);
    let kept = pair.roles(|roles| roles.promotions.last().map(|last| last.kept_revision));
    pair.require(
        kept == Some(predicted) && predicted >= promised || pair.is_over(),
        Rule::LossBounded,
        || format!("the standby had revision {promised}, then {predicted}, and kept {kept:?}"),
    );
}

/// A new primary is lost as soon as its standby is eligible.
pub(crate) fn lose_a_young_site(pair: &mut TwoSiteDriver<'_>) {
    pair.wait_for_status(RTO_MS, 1, |status| status.loss_ms_max.is_some());
    lose_the_site(pair, 0);
}

/// The primary reaches nothing but its clients, with clocks that are as slow as allowed.
pub(crate) fn isolate_the_site(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (location, since_us) = (pair.sites.location(primary), pair.now_us());
    let slow = pair.inject_by(Fault::ClockRate, &location, -45..=-45);
    let _until_healed = pair.inject(Fault::Partition, &location);
    pair.bucket().cut_off(&location);
    pair.require_write(1 - primary, since_us, RTO_MS, FaultKind::IsolatedSite);
    let revision = pair.revision(primary);
    pair.run_for(3_000);
    pair.require(pair.revision(primary) == revision, Rule::ClosedSiteRests, || {
        format!("site {primary} was replaced and went on from revision {revision}")
    });
    pair.end(slow);
    let behind_ms = (pair.now_us() - since_us) * 45 / 1_000_000;
    location.iter().for_each(|node| pair.correct_clock(*node, behind_ms.cast_signed()));
}

/// The primary is paused while the witness responds slowly, and is isolated when it wakes.
pub(crate) fn pause_the_site(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    let _until_healed = pair.inject_by(Fault::Delay, &nodes, 300..=300);
    let permit_ms = pair.sites.permit_ms;
    let (before_ms, paused_ms) =
        (pair.rng().between(1_000..=4_000), pair.rng().between(2_000..=permit_ms + 3_000));
    pair.run_for(before_ms);
    let pause = pair.inject(Fault::Pause, &nodes);
    pair.run_for(700);
    let _until_healed = pair.inject(Fault::Partition, &nodes);
    pair.bucket().cut_off(&nodes);
    pair.run_for(paused_ms);
    pair.end(pause);
    pair.run_for(permit_ms + 4_000 - paused_ms);
}

/// A majority of the primary is lost; the rest still reaches the witness.
pub(crate) fn lose_the_quorum(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (mut nodes, since_us) = (pair.sites.cluster(primary), pair.now_us());
    pair.rng().shuffle(&mut nodes);
    for node in &nodes[..=nodes.len() / 2] {
        pair.cut_power(*node);
    }
    pair.require_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
}

/// The whole witness is away for longer than the permit lasts.
pub(crate) fn lose_the_witness(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    for node in pair.sites.cluster(pair.sites.witness) {
        pair.cut_power(node);
    }
    for _look in 0..pair.sites.permit_ms / 1_000 + 3 {
        pair.require_write(primary, pair.now_us(), 500, FaultKind::LostWitness);
        pair.run_for(1_000);
    }
}

/// The primary cannot archive and is then lost. If it kept acknowledging writes, the standby must
/// not take over.
pub(crate) fn lose_the_store(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.bucket().cut_off(&pair.sites.cluster(primary));
    pair.run_for(8_000);
    if pair.sites.ack == ArchiveAck::Before {
        pair.require_write(primary, pair.now_us(), 500, FaultKind::Step(Fault::StoreOutage));
    }
    for node in pair.sites.cluster(primary) {
        pair.kill_process(node);
    }
    pair.outlast_the_permit();
}

/// Cuts random one-way links between the three locations, and a random site from the object store.
pub(crate) fn cut_at_random(pair: &mut TwoSiteDriver<'_>, _primary: u32) {
    for (from, to) in [(0, 1), (1, 0), (0, WITNESS), (WITNESS, 0), (1, WITNESS), (WITNESS, 1)] {
        if pair.rng().percent(40) {
            let (from, to) = (pair.sites.location(from), pair.sites.location(to));
            let _until_healed = pair.cut_between(&from, &to);
        }
    }
    for _phase in 0..2 {
        let (site, ms) =
            (*pair.rng().pick(&[0, 1, WITNESS, WITNESS]), pair.rng().between(3_000..=12_000));
        pair.bucket().cut_off(&pair.sites.cluster(site));
        pair.run_for(ms);
    }
}

/// The primary loses the witness and stays open by appending to the archive's chain, while the
/// standby races to fence it by ending the chain.
pub(crate) fn race_for_the_chain(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let location = pair.sites.location(primary);
    let _until_healed = pair.inject(Fault::Partition, &location);
    unreliable_store(pair);
    pair.wait_until(2 * RTO_MS, |pair| pair.primary() != primary);
    pair.run_for(1_500);
}

/// An operator switches over.
pub(crate) fn switch_over(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    order_switchover(pair, primary);
    pair.require_write(1 - primary, pair.now_us(), SWITCHOVER_MS, FaultKind::Switchover);
}

/// With a second for each call to the store, the standby must become eligible, and the history must
/// state the pause of a switchover that the clients saw.
pub(crate) fn switch_over_with_a_slow_store(
    pair: &mut TwoSiteDriver<'_>,
) -> Result<(), WaitTimeout> {
    pair.begin("slow-store");
    pair.bucket().set(BucketFaults {
        latency_ms_min: 1_000,
        latency_ms_max: 1_000,
        ..BucketFaults::default()
    });
    let is_eligible = pair.wait_for_status(90_000, 1, |status| status.loss_ms_max.is_some());
    let alarms = [0, 1].map(|site| pair.status(site).map(|status| status.alarms));
    pair.require(is_eligible, Rule::SitesConverge, || {
        format!("the standby is not eligible: {alarms:?}")
    });
    let switchover = async |client: Client| {
        client.order_site(SiteCommand::Switchover, SiteRequest::default()).await
    };
    // Under load, a standby that is seconds behind has the primary's revision only now and then.
    let is_done =
        (0..10).any(|_attempt| pair.order(0, "dr switchover", switchover) || pair.primary() == 1);
    pair.run_for(10_000);
    let stated_ms = pair.status(1).and_then(|status| status.history.last()?.rto_ms);
    let seen_ms = pair.roles(|roles| {
        let last = roles.responses.iter().rfind(|call| call.site == 0 && call.is_write)?;
        Some((roles.first_write(1, 0)?.completed_us - last.completed_us) / 1_000)
    });
    // The clients pause between their calls, and so see a little more.
    let is_true =
        stated_ms.zip(seen_ms).is_some_and(|(stated, seen)| stated.abs_diff(seen) <= seen / 4);
    pair.require(is_done && is_true, Rule::StatusTruth, || {
        format!("the history states an RTO of {stated_ms:?} ms, and the clients saw {seen_ms:?}")
    });
    pair.settle()
}

/// Nodes of both sites are killed between the steps of a switchover.
pub(crate) fn interrupt_a_switchover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    order_switchover(pair, primary);
    unreliable_store(pair);
    kill_repeatedly(pair, &[0, 1]);
}

/// Nodes of the standby are killed between the steps of a failover.
pub(crate) fn interrupt_a_failover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    for node in pair.sites.cluster(primary) {
        pair.cut_power(node);
    }
    unreliable_store(pair);
    pair.wait_until(RTO_MS, |pair| {
        pair.running(1 - primary).any(|node| node.replica.site().takeover.is_some())
    });
    kill_repeatedly(pair, &[1 - primary]);
    // The old primary returns during the failover, and is killed while it resynchronizes.
    pair.heal();
    kill_repeatedly(pair, &[0, 1]);
}

/// Requests a switchover and waits until the primary has closed.
pub(super) fn order_switchover(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (nodes, request) = (pair.sites.cluster(primary), SiteRequest::default());
    let node = *pair.rng().pick(&nodes);
    // The response is ignored: the episode checks the effect of the switchover.
    pair.call(node, async move |client| client.order_site(SiteCommand::Switchover, request).await);
    pair.wait_until(10_000, |pair| {
        pair.running(primary).any(|node| !node.replica.site().is_primary())
    });
}

fn unreliable_store(pair: &mut TwoSiteDriver<'_>) {
    let latency_ms_max = *pair.rng().pick(&[20, 100, 400]);
    pair.bucket().set(BucketFaults {
        latency_ms_max,
        lost_responses: 30,
        late_puts: 20,
        conflicts: 10,
        ..BucketFaults::default()
    });
}

fn kill_repeatedly(pair: &mut TwoSiteDriver<'_>, sites: &[u32]) {
    for _kill in 0..3 {
        let (site, ms_max) = (*pair.rng().pick(sites), *pair.rng().pick(&[30, 300, 1_500]));
        let ms = pair.rng().between(1..=ms_max);
        pair.run_for(ms);
        for node in pair.sites.cluster(site) {
            if pair.rng().percent(70) {
                pair.kill_and_restart(node);
            }
        }
    }
}

/// Runs `dr failover --force` at a site, which must then take writes.
pub(super) fn force_failover(pair: &mut TwoSiteDriver<'_>, site: u32) {
    let since_us = pair.now_us();
    pair.force_failover(site);
    pair.require_write(site, since_us, RTO_MS, FaultKind::LostSite);
}
