//! The metrics of consensus: the leader, the members, proposals, peers and elections.

use mainstay_consensus::{ReadOnlyReason, Role};
use mainstay_failure_detector::Level;
use mainstay_monitoring::MemberNames;
use mainstay_peer::message::ElectionCause;

use super::page::Page;
use crate::{
    node::Node,
    report::{cluster_status, detector_status},
};

pub(super) fn write(node: &Node, page: &mut Page<'_>) {
    let cluster = cluster_status::of(node);
    page.part(&cluster);
    page.part(&cluster.node);
    leader(node, page);
    proposals(node, page);
    peers(node, page);
    detector(node, page);
}

fn leader(node: &Node, page: &mut Page<'_>) {
    let (status, counters) = (node.cluster.status(), node.cluster.counters());
    // As in etcd: a leader without a quorum counts as no leader, which is what alerts are based on.
    let has_leader = status.leader.is_some() && status.has_quorum && status.log_fault.is_none();
    let (leads, learns) = (status.role == Role::Leader && has_leader, status.role == Role::Learner);
    page.gauge("etcd_server_has_leader", "Whether a leader with a quorum is known", has_leader);
    page.gauge(
        "etcd_server_is_leader",
        "Whether this node is the leader, and is in contact with a quorum",
        leads,
    );
    page.gauge("etcd_server_is_learner", "Whether this node is a learner", learns);
    let staleness = node.log.staleness().map_or(f64::INFINITY, |behind| behind.as_secs_f64());
    page.gauge(
        "mainstay_staleness_seconds",
        "An upper bound on how stale this node's data is",
        staleness,
    );

    let read_only = node.service.write_conditions().reason();
    page.gauge("mainstay_read_only", "Whether this node refuses writes", read_only.is_some());
    let reasons = ReadOnlyReason::ALL
        .map(|it| ([("reason", it.as_str().to_owned())], f64::from(read_only == Some(it))));
    let help = "Why this node refuses writes: the series with the current reason is 1";
    page.gauges(("mainstay_read_only_reason", help), reasons);

    let voters = status.members.values().filter(|member| member.voter).count() as u64;
    let healthy = status.members.values().filter(|member| member.healthy).count() as u64;
    page.gauge(
        "mainstay_members",
        "The number of members, including learners",
        status.members.len() as u64,
    );
    page.gauge("mainstay_voters", "Members with a vote", voters);
    page.gauge("mainstay_healthy_members", "Members that this node hears from", healthy);
    let actions = counters.autopilot_actions.into_iter();
    let actions = actions.map(|(word, count)| ([("action", word.to_owned())], count));
    let help = "Promotions and removals of members that this node made automatically, by action";
    page.counters(("mainstay_autopilot_actions", help), actions);

    let help = "Leader changes that this node saw";
    page.counter("etcd_server_leader_changes_seen", help, status.leader_changes);
    // Every cause is present from the start, because `rate()` needs the zero before the first
    // increment.
    let by_cause = ElectionCause::WORDS.map(|cause| {
        ([("cause", cause.to_owned())], counters.elections_by_cause.get(cause).map_or(0, |it| *it))
    });
    page.counters(("mainstay_elections", "Leader changes that this node saw, by cause"), by_cause);
    let help = "How often this node asked for an election";
    page.counter("mainstay_campaigns", help, counters.campaigns);
    let help = "Leadership transfers that this node refused";
    page.counter("mainstay_hand_overs_refused", help, counters.hand_overs_refused);
}

fn proposals(node: &Node, page: &mut Page<'_>) {
    let counters = node.cluster.counters();
    let help = "Writes through this node that are waiting for their commit";
    page.gauge("etcd_server_proposals_pending", help, counters.proposals_pending);
    let help = "Writes through this node that were rejected or whose outcome is unknown";
    page.counter("etcd_server_proposals_failed", help, counters.proposals_failed);
    let help = "Linearizable reads for which no leader responded";
    page.counter("etcd_server_read_indexes_failed", help, counters.read_indexes_failed);
    let help = "Batches of log entries that took longer than 100 ms to apply";
    page.counter("etcd_server_slow_apply", help, counters.slow_applies);
    let help = "Writes through this node that were applied";
    page.counter("mainstay_proposals_succeeded", help, counters.proposals_committed);
    page.counter(
        "mainstay_proposal_batches",
        "Batches of writes that were appended to the log",
        counters.batches,
    );
    page.counter(
        "mainstay_proposal_batch_entries",
        "Log entries that were appended in batches of writes",
        counters.batched_entries,
    );
}

fn peers(node: &Node, page: &mut Page<'_>) {
    let (counters, to) = (node.cluster.counters(), |id: &u64| [("To", id.to_string())]);
    let failures = counters.peer_failures.iter().map(|(id, count)| (to(id), *count));
    page.counters(("etcd_network_peer_sent_failures", "Calls to a peer that failed"), failures);
    let bytes = &counters.peer_bytes;
    let sent = bytes.iter().map(|(id, bytes)| (to(id), bytes.sent));
    page.counters(("etcd_network_peer_sent_bytes", "Bytes sent to a peer"), sent);
    let received = bytes.iter().map(|(id, bytes)| ([("From", id.to_string())], bytes.received));
    page.counters(("etcd_network_peer_received_bytes", "Bytes received from a peer"), received);
    let times = counters.peer_round_trip_times.iter().map(|(id, times)| (to(id), times.into()));
    page.histograms(("etcd_network_peer_round_trip_time_seconds", "Round trips to a peer"), times);
}

/// The failure detector, once the node is in a cluster.
fn detector(node: &Node, page: &mut Page<'_>) {
    let found = detector_status::of(&node.cluster, 0).zip(node.cluster.detection());
    let Some((report, detection)) = found else { return };
    let (names, counters) = (MemberNames::of(&node.cluster.status()), node.cluster.counters());
    // The id is labelled as in etcd's metrics of peers.
    let labels = |id: u64| [("To", id.to_string()), ("name", names.owned(id).unwrap_or_default())];
    page.part(&report.node);
    page.parts(report.peers.iter().map(|peer| (labels(peer.id), peer)));
    if let Some(times) = &report.times {
        page.part(times);
        page.parts(times.round_trips.iter().map(|round_trip| (labels(round_trip.id), round_trip)));
    }
    let levels = detection.peers.iter().map(|peer| (labels(peer.peer), level(peer.level)));
    let help = "The state of a peer: 0 never heard, 1 alive, 2 suspected, 3 failed";
    page.gauges(("mainstay_peer_level", help), levels);
    let help = "Heartbeats sent to all peers";
    page.counter("mainstay_heartbeats_sent", help, counters.heartbeats_sent);
    let ignored = counters.heartbeats_ignored.iter().flat_map(|(peer, ignored)| {
        [
            ("duplicate", ignored.duplicate),
            ("reordered", ignored.reordered),
            ("old_incarnation", ignored.old_incarnation),
            ("absurd", ignored.absurd),
        ]
        .map(|(reason, count)| {
            let [id, name] = labels(*peer);
            ([id, name, ("reason", reason.to_owned())], count)
        })
    });
    let help = "Heartbeats from a peer that the failure detector discarded, by reason";
    page.counters(("mainstay_peer_heartbeats_ignored", help), ignored);
}

const fn level(level: Level) -> f64 {
    match level {
        Level::Unheard => 0.0,
        Level::Alive => 1.0,
        Level::Suspect => 2.0,
        Level::Failed => 3.0,
    }
}
