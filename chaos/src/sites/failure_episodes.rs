//! The episodes for a pair of sites. Each begins with a healthy pair and leaves its faults active.

use mainstay_consensus::ArchiveAck;

use crate::{
    checkers::Rule, cluster::WITNESS, simulated::bucket::BucketHardship, sites::pair_driver::Pair,
    timeline::FaultKind,
};

/// An episode; its second argument is the number of the primary site.
pub(crate) type Episode = fn(&mut Pair<'_>, u32);

/// The time limit from the loss of a site to a write at the other, in milliseconds.
pub(crate) const RTO_MS: u64 = 15_000;

/// The same for a switchover.
const SWITCHOVER_MS: u64 = 2_000;

/// All machines at the primary's location lose power, or all their processes are killed.
pub(crate) fn lose_the_site(pair: &mut Pair<'_>, primary: u32) {
    let (is_killed, since_us, promised) =
        (pair.dice().percent(50), pair.now_us(), pair.revision(1 - primary));
    for node in pair.sites.place(primary) {
        if is_killed { pair.kill_process(node) } else { pair.cut_power(node) }
    }
    // By now the standby has the whole chain, and `dr status` shows this revision.
    pair.pass(pair.sites.permit_ms / 2);
    let predicted = pair.revision(1 - primary);
    let rto_ms = RTO_MS.min(pair.sites.permit_ms * 5 / 3);
    pair.demand_write(1 - primary, since_us, rto_ms, FaultKind::LostSite);
    let kept = pair.ledger(|ledger| ledger.openings.last().map(|last| last.kept_revision));
    pair.demand(
        kept == Some(predicted) && predicted >= promised || pair.is_over(),
        Rule::LossBounded,
        || format!("the standby had revision {promised}, then {predicted}, and kept {kept:?}"),
    );
}

/// A new primary is lost as soon as its standby is eligible.
pub(crate) fn lose_a_young_site(pair: &mut Pair<'_>) {
    pair.wait_for_status(RTO_MS, 1, |status| status.loss_ms_max.is_some());
    lose_the_site(pair, 0);
}

/// The primary reaches nothing but its clients, with clocks that are as slow as allowed.
pub(crate) fn isolate_the_site(pair: &mut Pair<'_>, primary: u32) {
    let (place, since_us) = (pair.sites.place(primary), pair.now_us());
    for node in &place {
        let _until_healed = pair.bend_clock(*node, 955);
    }
    let _until_healed = pair.partition(&place);
    pair.bucket().cut_off(&place);
    pair.demand_write(1 - primary, since_us, RTO_MS, FaultKind::IsolatedSite);
    let revision = pair.revision(primary);
    pair.pass(3_000);
    pair.demand(pair.revision(primary) == revision, Rule::ClosedSiteRests, || {
        format!("site {primary} was replaced and went on from revision {revision}")
    });
}

/// The primary is paused while the witness answers slowly, and is isolated when it wakes.
pub(crate) fn pause_the_site(pair: &mut Pair<'_>, primary: u32) {
    let nodes = pair.sites.cluster(primary);
    let _until_healed = pair.slow_links(&nodes, 300);
    let permit_ms = pair.sites.permit_ms;
    let (before_ms, paused_ms) =
        (pair.dice().between(1_000..=4_000), pair.dice().between(2_000..=permit_ms + 3_000));
    pair.pass(before_ms);
    let pauses: Vec<_> = nodes.iter().map(|node| pair.pause(*node)).collect();
    pair.pass(700);
    let _until_healed = pair.partition(&nodes);
    pair.bucket().cut_off(&nodes);
    pair.pass(paused_ms);
    pauses.into_iter().for_each(|pause| pair.end(pause));
    pair.pass(permit_ms + 4_000 - paused_ms);
}

/// A majority of the primary is lost; the rest still reaches the witness.
pub(crate) fn lose_the_quorum(pair: &mut Pair<'_>, primary: u32) {
    let (mut nodes, since_us) = (pair.sites.cluster(primary), pair.now_us());
    pair.dice().shuffle(&mut nodes);
    for node in &nodes[..=nodes.len() / 2] {
        pair.cut_power(*node);
    }
    pair.demand_write(1 - primary, since_us, RTO_MS, FaultKind::LostSite);
}

/// The whole witness is away for longer than the permit lasts.
pub(crate) fn lose_the_witness(pair: &mut Pair<'_>, primary: u32) {
    for node in pair.sites.cluster(WITNESS) {
        pair.cut_power(node);
    }
    for _look in 0..pair.sites.permit_ms / 1_000 + 3 {
        pair.demand_write(primary, pair.now_us(), 500, FaultKind::LostWitness);
        pair.pass(1_000);
    }
}

/// The primary cannot archive and is then lost. If it kept acknowledging writes, the standby must
/// not take over.
pub(crate) fn lose_the_store(pair: &mut Pair<'_>, primary: u32) {
    pair.bucket().cut_off(&pair.sites.cluster(primary));
    pair.pass(8_000);
    if pair.sites.ack == ArchiveAck::Before {
        pair.demand_write(primary, pair.now_us(), 500, FaultKind::LostStore);
    }
    for node in pair.sites.cluster(primary) {
        pair.kill_process(node);
    }
    pair.pass(pair.sites.permit_ms + 3_000);
}

/// Cuts random one-way links between the three locations, and a random site from the object store.
pub(crate) fn cut_at_random(pair: &mut Pair<'_>, _primary: u32) {
    for (from, to) in [(0, 1), (1, 0), (0, WITNESS), (WITNESS, 0), (1, WITNESS), (WITNESS, 1)] {
        if pair.dice().percent(40) {
            let (from, to) = (pair.sites.place(from), pair.sites.place(to));
            let _until_healed = pair.cut_between(&from, &to);
        }
    }
    for _phase in 0..2 {
        let (site, ms) =
            (*pair.dice().pick(&[0, 1, WITNESS, WITNESS]), pair.dice().between(3_000..=12_000));
        pair.bucket().cut_off(&pair.sites.cluster(site));
        pair.pass(ms);
    }
}

/// The primary loses the witness and stays open by appending to the archive's chain, while the
/// standby races to fence it by ending the chain.
pub(crate) fn race_for_the_chain(pair: &mut Pair<'_>, primary: u32) {
    let place = pair.sites.place(primary);
    let _until_healed = pair.partition(&place);
    unreliable_store(pair);
    pair.until(2 * RTO_MS, |pair| pair.primary() != primary);
    pair.pass(1_500);
}

/// An operator switches over.
pub(crate) fn switch_over(pair: &mut Pair<'_>, primary: u32) {
    order_switchover(pair, primary);
    pair.demand_write(1 - primary, pair.now_us(), SWITCHOVER_MS, FaultKind::Switchover);
}

/// Nodes of both sites are killed between the steps of a switchover.
pub(crate) fn interrupt_a_switchover(pair: &mut Pair<'_>, primary: u32) {
    order_switchover(pair, primary);
    unreliable_store(pair);
    kill_repeatedly(pair, &[0, 1]);
}

/// Nodes of the standby are killed between the steps of a failover.
pub(crate) fn interrupt_a_failover(pair: &mut Pair<'_>, primary: u32) {
    for node in pair.sites.cluster(primary) {
        pair.cut_power(node);
    }
    unreliable_store(pair);
    pair.until(RTO_MS, |pair| pair.running(1 - primary).any(|node| node.site().takeover.is_some()));
    kill_repeatedly(pair, &[1 - primary]);
    // The old primary returns during the failover, and is killed while it resynchronizes.
    pair.heal();
    kill_repeatedly(pair, &[0, 1]);
}

/// Requests a switchover and waits until the primary has closed.
fn order_switchover(pair: &mut Pair<'_>, primary: u32) {
    pair.ledger(|ledger| ledger.switchover_at = Some(primary));
    pair.until(10_000, |pair| pair.running(primary).any(|node| !node.site().is_primary()));
}

fn unreliable_store(pair: &mut Pair<'_>) {
    let slow_ms = *pair.dice().pick(&[20, 100, 400]);
    pair.bucket().set(BucketHardship {
        slow_ms,
        lost_answers: 30,
        late_puts: 20,
        conflicts: 10,
        ..BucketHardship::default()
    });
}

fn kill_repeatedly(pair: &mut Pair<'_>, sites: &[u32]) {
    for _kill in 0..3 {
        let (site, ms_max) = (*pair.dice().pick(sites), *pair.dice().pick(&[30, 300, 1_500]));
        let ms = pair.dice().between(1..=ms_max);
        pair.pass(ms);
        for node in pair.sites.cluster(site) {
            if pair.dice().percent(70) {
                pair.kill_process(node);
                pair.restart(node);
            }
        }
    }
}
