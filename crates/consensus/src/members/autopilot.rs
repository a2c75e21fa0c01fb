//! Promotes and removes members automatically, on the leader.
//!
//! It does one thing at a time: it completes a change that a former leader left unfinished,
//! promotes learners that keep up (a learner with the name of a dead voter replaces it), and
//! removes dead voters that have been replaced. It follows the same rules as operators and never
//! uses force. With the setting `autopilot` off, it only completes unfinished changes and reports
//! what it would do otherwise. Its decisions are kept in the node's local history.
//!
//! The time for which a voter has been silent is counted across changes of leader: see
//! [`downtime`](crate::members::downtime).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mainstay_failure_detector::Level;
use mainstay_peer::{
    message::{
        AutopilotAction, DowntimeReport, MemberOperation, MemberRequest, PeerRequest,
        Recommendation,
    },
    quorum::has_quorum,
};
use mainstay_world::{self as world, Instant, planted};
use openraft::async_runtime::WatchReceiver as _;

use crate::{
    leader::KnownLeader,
    leadership::failure_detection::{PeerHealth, PeerMonitor},
    members::{
        autopilot_history::AutopilotHistory, changes::MembershipChanger,
        learner_readiness::LearnerSample, recommendations::advise,
    },
    node_handle::NodeHandle,
};

/// How often learners are checked.
const INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which members are pinged, if there is a reason to.
const ADVICE_INTERVAL: Duration = Duration::from_secs(1);

/// The time limit of a change.
const CHANGE_DEADLINE: Duration = Duration::from_secs(10);

/// The number of attempts to remind a new leader that does not respond.
const REMINDERS_MAX: u32 = 5;

pub(crate) struct Autopilot {
    pub(crate) node: NodeHandle,
    pub(crate) detector: PeerMonitor,
    pub(crate) changes: MembershipChanger,
    pub(crate) record: AutopilotHistory,
}

impl Autopilot {
    /// Runs the periodic checks until the node stops.
    pub(crate) async fn run(self) {
        let mut leadership = self.node.leadership.clone();
        let mut membership = self.node.peers.membership.clone();
        let mut next_advice = Instant::now();
        let mut led = None;
        loop {
            let now = *leadership.borrow_and_update();
            if !now.leads {
                self.changes.readiness(|readiness, _now| readiness.clear());
                self.record.set_advice(Vec::new());
                led = None;
                self.remind(now);
                if leadership.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if led.replace(now.term) != Some(now.term) {
                self.take_over();
            }
            self.check_learners();
            if Instant::now() >= next_advice {
                next_advice = Instant::now() + ADVICE_INTERVAL;
                self.work(now.term).await;
            }
            if self.learners().is_empty() {
                // Rounding must not end the pause before the advice is due.
                let pause = next_advice.since(Instant::now()) + world::ALIGNMENT / 2;
                tokio::select! {
                    biased;
                    Ok(()) = leadership.changed() => {}
                    Ok(()) = membership.changed() => {}
                    () = world::sleep_aligned(pause) => {}
                }
            } else {
                world::sleep_aligned(INTERVAL).await;
            }
        }
    }

    /// Checks all members, and makes the most urgent change.
    async fn work(&self, term: u64) {
        let membership = self.node.peers.membership.borrow().clone();
        if membership.voter_sets().len() > 1 {
            return self.complete(term).await;
        }
        if !self.needs_check() {
            self.note_silent(term, BTreeSet::new(), true);
            return self.record.set_advice(Vec::new());
        }
        let Ok(check) = self.changes.check().await else { return };
        let silent = check.view.members.iter().filter(|(_id, member)| !member.responds);
        let silent: BTreeSet<u64> = silent.map(|(id, _member)| *id).collect();
        let has_quorum = has_quorum(&check.view.voters, |id| !silent.contains(&id));
        let silence = self.note_silent(term, silent, has_quorum);
        let (enabled, dead_after_ms) = self.node.store.read(|store| {
            let settings = store.settings();
            (settings.autopilot, settings.dead_after_ms)
        });
        let advice = advise(&check.view, &silence, Duration::from_millis(dead_after_ms));
        self.record.set_advice(advice.clone());
        // The promotion of a member that was added as a voter completes an operator's request.
        let is_requested = |advice: &Recommendation| {
            let member = check.view.members.get(&advice.id);
            advice.action == AutopilotAction::Promote
                && member.is_some_and(|member| member.record.is_added_as_voter())
        };
        let first = advice.into_iter().find(|advice| enabled || is_requested(advice));
        let Some(first) = first else { return };
        let id = first.id;
        let wish = match first.action {
            AutopilotAction::Replace | AutopilotAction::Promote => MemberOperation::Promote { id },
            AutopilotAction::Remove => MemberOperation::Remove { id },
            AutopilotAction::Complete | AutopilotAction::Wait => return,
        };
        let request = MemberRequest { operation: wish, force: false, dry_run: false };
        let changed = self.changes.run(&request, Instant::now() + CHANGE_DEADLINE).await;
        let outcome = changed
            .as_ref()
            .map(|change| (change.failures_tolerated_before, change.failures_tolerated_after));
        self.record.decided(term, first, outcome);
    }

    /// When this node itself last heard a member.
    fn heard(&self, id: u64) -> Option<Duration> {
        self.record.heard(&self.detector, id)
    }

    /// Continues from what the previous leader reported.
    fn take_over(&self) {
        let heard = |id| {
            planted!(self.node.buggify, CountSilenceAnew, return Some(Duration::MAX));
            self.heard(id)
        };
        self.record.downtimes(|downtimes, now| downtimes.take_over(now, heard));
    }

    /// Reminds a new leader, which may have just started, of what the previous one reported.
    fn remind(&self, now: KnownLeader) {
        let Some(link) = now.leader.and_then(|leader| self.node.peers.links.find(leader)) else {
            return;
        };
        let reminder = self
            .record
            .downtimes(|downtimes, at| downtimes.reminder(at, now.term, |id| self.heard(id)));
        let Some(reminder) = reminder else { return };
        #[expect(clippy::disallowed_methods, reason = "a task for one call")]
        world::spawn(async move {
            for _attempt in 0..REMINDERS_MAX {
                let call = PeerRequest::Downtimes(reminder.clone());
                if link.control.call(&call).await.is_ok() {
                    return;
                }
                world::sleep(INTERVAL).await;
            }
        });
    }

    /// Records which members do not respond, and whether a quorum does. Reports that to the others
    /// while there are silent members, and once more when there are none. Returns for how long each
    /// has been silent.
    fn note_silent(
        &self,
        term: u64,
        mut silent: BTreeSet<u64>,
        has_quorum: bool,
    ) -> BTreeMap<u64, Duration> {
        let (was_known, report, durations) = self.record.downtimes(|downtimes, now| {
            let was_known = !downtimes.durations().is_empty();
            planted!(
                self.node.buggify,
                RememberSilence,
                silent.extend(downtimes.durations().keys())
            );
            downtimes.check(now, term, &silent, has_quorum);
            (was_known, downtimes.report(term), downtimes.durations().clone())
        });
        if has_quorum && (was_known || !durations.is_empty()) {
            self.broadcast(&silent, &report);
        }
        durations
    }

    fn broadcast(&self, silent: &BTreeSet<u64>, report: &DowntimeReport) {
        for link in self.node.peers.links.all() {
            if silent.contains(&link.node_id) {
                continue;
            }
            let call = PeerRequest::Downtimes(report.clone());
            #[expect(clippy::disallowed_methods, reason = "a task for one call")]
            world::spawn(async move {
                // A node that misses the report starts counting from zero, which is late but safe.
                let _sent = link.control.call(&call).await;
            });
        }
    }

    /// Whether there is a learner, or a member that does not respond.
    fn needs_check(&self) -> bool {
        let heard = |id: u64| id == self.node.peers.node_id || self.node.peers.links.is_healthy(id);
        let ids: Vec<u64> =
            self.node.peers.membership.borrow().records().map(|(id, _record)| *id).collect();
        !self.learners().is_empty() || ids.into_iter().any(|id| !heard(id))
    }

    /// Completes a change that a former leader left unfinished.
    async fn complete(&self, term: u64) {
        planted!(self.node.buggify, LeaveHalfDone, return);
        // If a change is in progress, its task completes it.
        let Some(guard) = self.changes.try_lock() else { return };
        let outcome = self.changes.complete(&guard).await;
        let advice = Recommendation {
            action: AutopilotAction::Complete,
            id: self.node.peers.node_id,
            name: String::new(),
            replaces: None,
            why: "a former leader left a change of voters half done".to_owned(),
        };
        self.record.decided(term, advice, outcome.as_ref().map(|()| (0, 0)));
    }

    /// Members without a vote.
    fn learners(&self) -> Vec<u64> {
        let membership = self.node.peers.membership.borrow();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let ids = membership.records().map(|(id, _record)| *id);
        ids.filter(|id| !voters.contains(id)).collect()
    }

    /// Records how far behind the learners are.
    fn check_learners(&self) {
        let learners = self.learners();
        let checks: Vec<LearnerSample>;
        let end;
        {
            let metrics = self.node.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            end = metrics.last_log.as_ref().map_or(0, |last| last.index);
            let matched = |id: u64| {
                let matched = metrics.replication.as_ref()?.get(&id)?.as_ref()?;
                Some(matched.index)
            };
            let check = |id: &u64| LearnerSample {
                id: *id,
                matched: matched(*id).unwrap_or(0),
                catch_up: self.node.peers.timeouts_with(*id).catch_up(),
                problem: self.problem(*id),
            };
            checks = learners.iter().map(check).collect();
        }
        self.changes.readiness(|readiness, now| readiness.check(now, end, checks));
    }

    /// The problem of a learner other than being behind, as a clause.
    fn problem(&self, id: u64) -> Option<String> {
        if self.detector.level(id) != Some(Level::Alive) {
            return Some("it is not heard".to_owned());
        }
        let peer_health = self.detector.peer_health(id).filter(PeerHealth::is_recent);
        let Some(peer_health) = peer_health else {
            return Some("it has not said how it is".to_owned());
        };
        let budget = self.node.stall_budget(self.node.peers.timeouts_with(id));
        (peer_health.oldest_sync >= budget).then(|| {
            let (oldest, budget) = (peer_health.oldest_sync.as_millis(), budget.as_millis());
            format!("its disk hangs: its oldest sync is {oldest} ms old, and {budget} is allowed")
        })
    }
}
