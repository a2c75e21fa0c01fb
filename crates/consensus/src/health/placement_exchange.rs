//! Once per interval, passes this node's measurements to `slowness` and sends the result to all members.

use mainstay_peer::message::{PeerRequest, PlacementReport, Slowness};
use mainstay_world as world;
use tracing::{info, warn};

use crate::{
    health::{
        failure_detection::PeerMonitor,
        slowness::{INTERVAL, IntervalSamples, SlownessDetector},
    },
    task_context::NodeContext,
};

/// Sends all members a placement report in each interval, until the node stops. These reports help
/// to choose a leader. They say whether this node is much slower than its peers, and whether it is
/// damaged. They also carry `preferred_zone`: where this node wants the leader, or empty.
pub(crate) async fn run(node: NodeContext, detector: PeerMonitor, preferred_zone: String) {
    let links = &node.peers.links;
    let mut slowness = SlownessDetector::default();
    let mut slow_before = Vec::new();
    loop {
        world::sleep(INTERVAL).await;
        let report = PlacementReport {
            is_damaged: !node.store.damage().subscribe().borrow().is_empty(),
            preferred_zone: preferred_zone.clone(),
            ..end_interval(&node, &detector, &mut slowness)
        };
        log_changes(&slow_before, &report.slow);
        slow_before.clone_from(&report.slow);
        // The next report replaces one that is lost.
        for link in links.all() {
            link.control.notify(PeerRequest::Placement(report.clone()));
        }
        detector.placement_reports().insert(node.peers.node_id, report);
    }
}

/// Passes the sync times, round trips and timer delays of the past interval to `slowness`, with the
/// other voters' reports to compare them to. Returns this node's own report.
fn end_interval(
    node: &NodeContext,
    detector: &PeerMonitor,
    slowness: &mut SlownessDetector,
) -> PlacementReport {
    let own = node.peers.node_id;
    let membership = node.membership();
    let links = node.peers.links.all().into_iter().filter(|link| membership.is_voter(link.node_id));
    let samples = IntervalSamples {
        syncs: node.storage.take_sync_times(),
        round_trips: links.map(|link| (link.node_id, link.round_trip_samples.take())).collect(),
        timer_delays: detector.timer_delays().take(),
    };
    let reports = detector.placement_reports();
    reports.age_and_expire();
    // A learner only collects measurements: without peers to compare with, there is no verdict.
    let is_voter = membership.is_voter(own);
    let peers = membership.voter_ids().filter(|id| is_voter && *id != own);
    slowness.end_interval(own, &samples, &reports.of(peers))
}

/// Logs each part of this node, disk or links, that has become slow or has ceased to be.
fn log_changes(before: &[Slowness], now: &[Slowness]) {
    let lacks = |all: &[Slowness], one: &Slowness| all.iter().all(|slow| slow.part != one.part);
    for new in now.iter().filter(|slow| lacks(before, slow)) {
        warn!(
            part = new.part.as_str(),
            recent_us = new.recent_us,
            usual_us = new.usual_us,
            peers_us = new.peers_us,
            "this node is much slower than its peers and than it was, and avoids leading"
        );
    }
    for old in before.iter().filter(|slow| lacks(now, slow)) {
        info!(part = old.part.as_str(), "this node no longer counts as slow");
    }
}
