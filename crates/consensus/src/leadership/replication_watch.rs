//! Follows the replication to each member while this node leads, and logs when it fails.

use std::{collections::BTreeMap, time::Duration};

use mainstay_leadership::LinkState;
use mainstay_peer::link::PeerLink;
use mainstay_world::{Instant, planted};
use tracing::{info, warn};

use crate::{
    leadership::{
        failure_detection::PeerMonitor,
        log_progress::{FollowerProgress, FollowerSample},
    },
    node_handle::NodeHandle,
    planted_bugs,
    status::ReplicationFailure,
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
    /// Takes a sample of every link.
    pub(crate) fn observe(&mut self, node: &NodeHandle, detector: &PeerMonitor, now: Instant) {
        let (links, end) = (node.peers.links.all(), node.log_end());
        self.followers.retain(|id, _progress| links.iter().any(|link| link.node_id == *id));
        let failing_links = node.peers.links.losing_large_messages();
        let mut failures = Vec::new();
        self.links.clear();
        for link in &links {
            let (id, limit) = (link.node_id, link.times().timeouts().replication_stall());
            let (matched, reported) = (node.matched(id), detector.peer_health(id));
            let has_failed = link.replication_failures.failing_since().is_some();
            let sample = FollowerSample {
                matched,
                progress_reports: link.progress_reports(),
                is_waited_for: matched < Some(end) || has_failed,
                responds: link.is_healthy(),
                has_disk_fault: has_stalled_disk(node, link)
                    || reported.is_some_and(|health| health.faults.disk_pressure.is_nearly_full),
            };
            let progress = self.followers.entry(id).or_default();
            progress.observe(now, sample);
            let (stalled_since, loss) =
                (progress.stalled_since(now, limit), link.large_messages.loss());
            // A member that is down is reported as that.
            if sample.responds || reported.is_some_and(|health| health.is_recent()) {
                let since = loss.map(|loss| loss.since).into_iter().chain(stalled_since).min();
                failures.extend(since.map(|since| failure(link, since, now)));
            }
            if !sample.responds {
                continue;
            }
            let silence_max = link.times().timeouts().append();
            let is_one_way = progress.has_responded_for(now, silence_max)
                && reported.is_none_or(|health| health.at.elapsed() >= silence_max);
            let state = match (stalled_since, loss) {
                (_, None)
                    if (stalled_since.is_some() || is_one_way)
                        && progress.has_had_disk_fault(now, limit) =>
                {
                    LinkState::BlockedByDisk
                }
                (Some(since), _) => LinkState::Stalled(now.since(since)),
                (None, Some(loss)) => LinkState::LosesLarge {
                    time: now.since(loss.since),
                    links_of_leader: failing_links,
                    links_of_voter: loss.failing_links_of_peer,
                },
                (None, None) if is_one_way => LinkState::OneWay,
                (None, None) => LinkState::Works,
            };
            self.links.insert(id, state);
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

fn failure(link: &PeerLink, since: Instant, now: Instant) -> ReplicationFailure {
    ReplicationFailure {
        member: link.node_id,
        address: link.address().to_owned(),
        failing_for: now.since(since),
        loses_large_messages: link.large_messages.loss().is_some(),
        error: link.replication_failures.last_error(since),
    }
}

/// Judged by the member's response, because its own heartbeats may not arrive.
fn has_stalled_disk(node: &NodeHandle, link: &PeerLink) -> bool {
    let oldest_sync_ms = link.last_heartbeat().pong.and_then(|pong| pong.oldest_sync_ms);
    node.is_stalled(Duration::from_millis(oldest_sync_ms.unwrap_or(0)), || link.times().timeouts())
}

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
