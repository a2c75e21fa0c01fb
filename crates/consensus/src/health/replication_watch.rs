//! Follows the replication to each member while this node leads, and logs when it fails.

use std::{collections::BTreeMap, time::Duration};

use mainstay_leadership::LinkState;
use mainstay_peer::link::PeerLink;
use mainstay_world::{Instant, planted};
use tracing::{info, warn};

use crate::{
    health::{
        failure_detection::{PeerHealth, PeerMonitor},
        log_progress::{FollowerProgress, FollowerSample},
    },
    planted_bugs,
    status::ReplicationFailure,
    task_context::NodeContext,
};

/// What a leader has found in one term.
#[derive(Debug, Default)]
pub(crate) struct ReplicationWatch {
    followers: BTreeMap<u64, FollowerProgress>,
    /// The running members to which the log cannot be sent.
    pub(crate) failures: Vec<ReplicationFailure>,
    /// The state of the link to each member that responds to heartbeats.
    pub(crate) links: BTreeMap<u64, LinkState>,
}

impl ReplicationWatch {
    /// Samples this leader's replication to every member. Updates the list of replication failures,
    /// and the state of each link whose member responds to heartbeats.
    pub(crate) fn observe(&mut self, node: &NodeContext, detector: &PeerMonitor, now: Instant) {
        let links = node.peers.links.all();
        self.followers.retain(|id, _progress| links.iter().any(|link| link.node_id == *id));
        let own_lossy_links = node.peers.links.losing_large_messages();
        let mut failures = Vec::new();
        self.links.clear();
        for link in &links {
            let health = detector.peer_health(link.node_id);
            let sample = follower_sample(node, link, health);
            let progress = self.followers.entry(link.node_id).or_default();
            progress.observe(now, sample);
            // A member that is down is reported as down, not as a replication failure.
            if sample.responds || health.is_some_and(|health| health.is_recent()) {
                failures.extend(failure(link, progress, now));
            }
            if sample.responds {
                let state = link_state(link, progress, health, own_lossy_links, now);
                self.links.insert(link.node_id, state);
            }
        }
        planted!(
            node.buggify,
            StallNeverEnds,
            planted_bugs::keep_failures(&self.failures, &mut failures)
        );
        log_changes(&self.failures, &failures);
        self.failures = failures;
    }
}

/// What this leader knows now about the follower on `link`, whose newest heartbeat reported
/// `health`.
fn follower_sample(
    node: &NodeContext,
    link: &PeerLink,
    health: Option<PeerHealth>,
) -> FollowerSample {
    let matched = node.matched(link.node_id);
    let has_failed = link.replication_failures.failing_since().is_some();
    FollowerSample {
        matched,
        progress_reports: link.progress_reports(),
        is_waited_for: matched < Some(node.last_entry().index) || has_failed,
        responds: link.is_healthy(),
        has_disk_fault: has_stalled_disk(node, link)
            || health.is_some_and(|health| health.faults.disk_pressure.is_nearly_full),
    }
}

/// Classifies the link to a follower that responds to heartbeats. It is one-way if the follower's
/// own heartbeats do not arrive. A stalled or one-way link is blamed on the follower's disk if that
/// has recently had a fault. `own_lossy_links` counts this leader's links that lose large messages.
fn link_state(
    link: &PeerLink,
    progress: &FollowerProgress,
    health: Option<PeerHealth>,
    own_lossy_links: u64,
    now: Instant,
) -> LinkState {
    let timeouts = link.times().timeouts();
    let stalled_since = progress.stalled_since(now, timeouts.replication_stall());
    let is_one_way = progress.has_responded_for(now, timeouts.append())
        && health.is_none_or(|health| health.at.elapsed() >= timeouts.append());
    let may_be_disk = (stalled_since.is_some() || is_one_way)
        && progress.has_had_disk_fault(now, timeouts.replication_stall());
    match (stalled_since, link.large_messages.loss()) {
        // The disk is blamed only if no loss of large messages points to the link itself.
        (_, None) if may_be_disk => LinkState::BlockedByDisk,
        (Some(since), _) => LinkState::Stalled(now.since(since)),
        (None, Some(loss)) => LinkState::LosesLarge {
            time: now.since(loss.since),
            links_of_leader: own_lossy_links,
            links_of_voter: loss.failing_links_of_peer,
        },
        (None, None) if is_one_way => LinkState::OneWay,
        (None, None) => LinkState::Works,
    }
}

/// The replication failure on `link`, if the follower has stalled or the link loses large messages.
/// It counts from the earlier of the two.
fn failure(
    link: &PeerLink,
    progress: &FollowerProgress,
    now: Instant,
) -> Option<ReplicationFailure> {
    let stalled_since = progress.stalled_since(now, link.times().timeouts().replication_stall());
    let lossy_since = link.large_messages.loss().map(|loss| loss.since);
    let since = lossy_since.into_iter().chain(stalled_since).min()?;
    Some(ReplicationFailure {
        member: link.node_id,
        address: link.address().to_owned(),
        failing_for: now.since(since),
        loses_large_messages: lossy_since.is_some(),
        error: link.replication_failures.last_error(since),
    })
}

/// Whether the disk of the member on `link` is stalled. That is read from its response to this
/// node's heartbeat, because its own heartbeats may not arrive.
fn has_stalled_disk(node: &NodeContext, link: &PeerLink) -> bool {
    let oldest_sync_ms = link.last_heartbeat().pong.and_then(|pong| pong.oldest_sync_ms);
    node.is_stalled(Duration::from_millis(oldest_sync_ms.unwrap_or(0)), || link.times().timeouts())
}

/// Logs each member to which replication has begun or ceased to fail.
fn log_changes(before: &[ReplicationFailure], now: &[ReplicationFailure]) {
    let lacks = |all: &[ReplicationFailure], one: &ReplicationFailure| {
        all.iter().all(|failure| failure.member != one.member)
    };
    for new in now.iter().filter(|failure| lacks(before, failure)) {
        warn!(peer = new.member, "replication to a member is failing: {new}");
    }
    for old in before.iter().filter(|failure| lacks(now, failure)) {
        info!(peer = old.member, "replication to a member is no longer failing");
    }
}
