//! Moves leadership away from a slow voter, and back to the preferred zone.
//!
//! Once per interval the task passes this node's measurements to `slowness`, sends the result to
//! all members, and hands over if this node leads and another should. Nothing here is urgent: a
//! leader that cannot write is the business of `campaign`.
//!
//! A leader returns leadership only to a voter that names the same preferred zone and is in it. That
//! voter has no reason to pass it on, so leadership comes to rest however the options differ.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::message::{ElectionCause, PeerRequest, PlacementReport, SlowPart, Slowness};
use mainstay_replica::{damage::DamageReports, versions::PLACEMENT_SINCE};
use mainstay_world::{self as world, Instant, NodeEvent};
use tracing::{info, warn};

use crate::{
    leader::KnownLeader,
    leadership::{
        election_history::ElectionHistory,
        failure_detection::PeerMonitor,
        preferred_zone::{Continuity, ZoneReturn},
        slowness::{INTERVAL, IntervalSamples, SlownessDetector},
        transfer::LeaderTransfer,
    },
    node_handle::NodeHandle,
};

/// A slow leader that took over from one with a fault stays for this long, so that leadership does
/// not circulate if leading is what makes a node slow.
const AFTER_FAULT_HOLD: Duration = Duration::from_secs(5 * 60);

/// The pause after a slow leader failed to hand over; each attempt may delay writes.
const SLOW_RETRY: Duration = Duration::from_secs(15);

/// For how long a leader that an operator chose stays outside the preferred zone.
const OPERATOR_HOLD: Duration = Duration::from_secs(15 * 60);

pub(crate) struct PlacementTask {
    pub(crate) node: NodeHandle,
    pub(crate) damage: DamageReports,
    pub(crate) detector: PeerMonitor,
    pub(crate) elections: ElectionHistory,
    pub(crate) transfer: LeaderTransfer,
    /// The zone in which this node wants the leader, or empty.
    pub(crate) preferred_zone: String,
}

/// The task and its state.
struct PlacementLoop {
    task: PlacementTask,
    origin: Instant,
    slowness: SlownessDetector,
    /// What is slow about this node.
    slow: Vec<Slowness>,
    retry_at: Instant,
    zone: ZoneReturn,
    /// The newest term, and since when it is known.
    term: (u64, Instant),
}

impl PlacementTask {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        let now = Instant::now();
        let mut leadership = self.node.leadership.clone();
        let mut placement = PlacementLoop {
            task: self,
            origin: now,
            slowness: SlownessDetector::default(),
            slow: Vec::new(),
            retry_at: now,
            zone: ZoneReturn::default(),
            term: (0, now),
        };
        let mut next = now + INTERVAL;
        loop {
            let is_due = tokio::select! {
                biased;
                () = world::sleep_until(next) => true,
                // A leader may come and go within one interval.
                changed = leadership.changed() => if changed.is_ok() { false } else { return },
            };
            let seen = *leadership.borrow_and_update();
            placement.follow(seen);
            if is_due {
                next = Instant::now() + INTERVAL;
                let report = placement.measure();
                placement.place(seen).await;
                placement.send(report).await;
            }
        }
    }
}

impl PlacementLoop {
    fn follow(&mut self, seen: KnownLeader) {
        if seen.term != self.term.0 {
            self.term = (seen.term, Instant::now());
        }
        // A founder learns of its leader before it has the members, and so their zones.
        let is_known = |id: &u64| self.task.node.peers.membership.borrow().record(*id).is_some();
        if let Some(leader) = seen.leader.filter(is_known) {
            self.zone.follow_leader(self.origin.elapsed(), self.is_in_preferred_zone(leader));
        }
    }

    fn is_in_preferred_zone(&self, id: u64) -> bool {
        let zone = &self.task.preferred_zone;
        let membership = self.task.node.peers.membership.borrow();
        !zone.is_empty() && membership.record(id).is_some_and(|record| record.zone == *zone)
    }

    /// Ends an interval, and returns this node's report.
    fn measure(&mut self) -> PlacementReport {
        let PlacementTask {
            node: NodeHandle { peers, storage, .. },
            damage,
            detector,
            preferred_zone,
            ..
        } = &self.task;
        let membership = Arc::clone(&peers.membership.borrow());
        let is_voter = |id| membership.voter_ids().any(|voter| voter == id);
        let links = peers.links.all().into_iter().filter(|link| is_voter(link.node_id));
        let samples = IntervalSamples {
            syncs: storage.take_sync_times(),
            round_trips: links.map(|link| (link.node_id, link.round_trip_samples.take())).collect(),
            lags: detector.lag_samples().take(),
        };
        let (own, reports) = (peers.node_id, detector.placement_reports());
        reports.age();
        // A learner only learns its past: without peers to compare with, there is no verdict.
        let others = reports.of(membership.voter_ids().filter(|id| *id != own && is_voter(own)));
        let report = PlacementReport {
            is_damaged: !damage.subscribe().borrow().is_empty(),
            preferred_zone: preferred_zone.clone(),
            ..self.slowness.end_interval(own, &samples, &others)
        };
        log_changes(&self.slow, &report.slow);
        self.slow.clone_from(&report.slow);
        reports.insert(own, report.clone());
        report
    }

    async fn send(&self, report: PlacementReport) {
        let (links, call) = (&self.task.node.peers.links, PeerRequest::Placement(report));
        let mut peers = links.all();
        peers.retain(|link| links.peer_versions().speaks(link.node_id, PLACEMENT_SINCE));
        // The next report replaces one that is lost.
        join_all(peers.iter().map(|link| link.control.call(&call))).await;
    }

    /// Hands over if this node leads and another should.
    async fn place(&mut self, seen: KnownLeader) {
        let won = self.task.elections.newest_won().filter(|won| won.term == seen.term);
        let cause = won.filter(|_won| seen.leads).map(|won| won.cause);
        let led_for = self.term.1.elapsed();
        let ready = if cause.is_some() { self.ready_in_zone() } else { Vec::new() };
        let chosen = self.zone.choose(self.origin.elapsed(), &ready);
        let Some(cause) = cause else { return };
        if let Some(slowness) = self.slow.first()
            && (!cause.is_leader_fault() || led_for >= AFTER_FAULT_HOLD)
        {
            self.leave_slow_leader(slowness.part, chosen).await;
        } else if let Some(to) = chosen
            && (cause != ElectionCause::Operator || led_for >= OPERATOR_HOLD)
        {
            self.task.node.buggify.note(|| NodeEvent::LeadershipReturns { to });
            if !self.hand_over(Some(to), ElectionCause::PreferredZone).await {
                self.zone.back_off(self.origin.elapsed());
            }
        }
    }

    async fn leave_slow_leader(&mut self, part: SlowPart, to: Option<u64>) {
        let cause = match part {
            SlowPart::Disk => ElectionCause::SlowDisk,
            SlowPart::Links => ElectionCause::SlowLinks,
        };
        if Instant::now() < self.retry_at || !self.task.transfer.has_candidate(cause) {
            return;
        }
        self.retry_at = Instant::now() + SLOW_RETRY;
        if !self.hand_over(to, cause).await && to.is_some() {
            self.zone.back_off(self.origin.elapsed());
        }
    }

    /// Returns whether it succeeded; the transfer logs its outcome.
    async fn hand_over(&self, to: Option<u64>, cause: ElectionCause) -> bool {
        self.task.transfer.run(to, cause).await.is_ok()
    }

    /// The voters of the preferred zone that could take over from this leader outside of it.
    fn ready_in_zone(&self) -> Vec<(u64, Continuity)> {
        let PlacementTask {
            node: NodeHandle { peers, .. },
            detector,
            transfer,
            preferred_zone,
            ..
        } = &self.task;
        if preferred_zone.is_empty() || self.is_in_preferred_zone(peers.node_id) {
            return Vec::new();
        }
        let candidates = transfer.candidates(ElectionCause::PreferredZone);
        let reports = detector.placement_reports().of(candidates.iter().copied());
        let ready = |id: u64| {
            let (report, reading) = (reports.get(&id)?, detector.reading(id)?);
            let agrees = report.preferred_zone == *preferred_zone && self.is_in_preferred_zone(id);
            (agrees && !report.is_damaged).then_some((id, (reading.incarnation, reading.mistakes)))
        };
        candidates.into_iter().filter_map(ready).collect()
    }
}

fn log_changes(before: &[Slowness], now: &[Slowness]) {
    let lacks = |all: &[Slowness], one: &Slowness| all.iter().all(|it| it.part != one.part);
    for new in now.iter().filter(|it| lacks(before, it)) {
        warn!(
            part = new.part.as_str(),
            recent_us = new.recent_us,
            usual_us = new.usual_us,
            peers_us = new.peers_us,
            "this node is much slower than its peers and than it was, and avoids leading"
        );
    }
    for old in before.iter().filter(|it| lacks(now, it)) {
        info!(part = old.part.as_str(), "this node no longer counts as slow");
    }
}
