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
    sync::Arc,
    time::Duration,
};

use mainstay_failure_detector::Level;
use mainstay_peer::{
    membership::quorum::has_quorum,
    message::{
        AutopilotAction, DowntimeReport, MemberOperation, MemberRequest, PeerRequest,
        Recommendation,
    },
};
use mainstay_world::{self as world, Instant, planted};

use crate::{
    health::failure_detection::{PeerHealth, PeerMonitor},
    members::{
        autopilot_history::AutopilotHistory, changes::MembershipChanger,
        learner_readiness::LearnerSample, recommendations::advise,
    },
    status::known_leader::KnownLeader,
    task_context::NodeContext,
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
    pub(crate) node: NodeContext,
    pub(crate) detector: PeerMonitor,
    pub(crate) changes: Arc<MembershipChanger>,
    pub(crate) history: AutopilotHistory,
}

impl Autopilot {
    /// Runs autopilot, which promotes learners and removes dead voters, until the node stops. A
    /// leader samples its learners four times a second. Once a second it works out which membership
    /// changes it recommends (its "advice"), and makes the most urgent one. A follower only tells
    /// each new leader which members were silent, and sleeps until the leader changes.
    pub(crate) async fn run(self) {
        let mut leadership = self.node.leadership.clone();
        let mut membership = self.node.peers.membership.clone();
        let mut next_advice = Instant::now();
        let mut led_term = None;
        loop {
            let seen = *leadership.borrow_and_update();
            if !seen.leads {
                // The learners' readiness for promotion and the advice are valid only on a leader.
                self.changes.readiness(|readiness, _now| readiness.clear());
                self.history.set_advice(Vec::new());
                led_term = None;
                self.send_downtimes_to_leader(seen);
                if leadership.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if led_term != Some(seen.term) {
                led_term = Some(seen.term);
                self.resume_downtimes();
            }
            self.check_learners();
            if Instant::now() >= next_advice {
                next_advice = Instant::now() + ADVICE_INTERVAL;
                self.make_next_change(seen.term).await;
            }
            if self.learners().is_empty() {
                // Without learners there is nothing to sample until the advice is due.
                // `sleep_aligned` rounds its wake-up time, so half a rounding step is added to keep
                // it from waking early.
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

    /// Makes at most one membership change, as the leader of `term`. An unfinished joint
    /// configuration is completed first. Otherwise it pings the members, publishes what it
    /// recommends, and carries out the most urgent recommendation if autopilot is enabled.
    async fn make_next_change(&self, term: u64) {
        if self.node.membership().voter_sets().len() > 1 {
            return self.finish_joint_configuration(term).await;
        }
        // Every member responds and there is no learner, so all downtimes and recommendations are
        // cleared without pinging anyone.
        if !self.needs_check() {
            let has_quorum = true;
            self.update_downtimes(term, BTreeSet::new(), has_quorum);
            self.history.set_advice(Vec::new());
            return;
        }
        let skips_learner_wait = false;
        let Ok(check) = self.changes.ping_members(skips_learner_wait).await else { return };
        let silent = check.view.members.iter().filter(|(_id, member)| !member.responds);
        let silent: BTreeSet<u64> = silent.map(|(id, _member)| *id).collect();
        let has_quorum = has_quorum(&check.view.voters, |id| !silent.contains(&id));
        let downtimes = self.update_downtimes(term, silent, has_quorum);
        let is_enabled = self.node.store.read(|store| store.settings().autopilot);
        let dead_after_ms = self.node.store.read(|store| store.settings().dead_after_ms);
        let advice = advise(&check.view, &downtimes, Duration::from_millis(dead_after_ms));
        self.history.set_advice(advice.clone());
        // A member that an operator added as a voter starts as a learner. Promoting it completes
        // that request, so it is done even while autopilot is disabled.
        let is_requested = |advice: &Recommendation| {
            let member = check.view.members.get(&advice.id);
            advice.action == AutopilotAction::Promote
                && member.is_some_and(|member| member.record.is_added_as_voter())
        };
        let most_urgent = advice.into_iter().find(|advice| is_enabled || is_requested(advice));
        let Some(most_urgent) = most_urgent else { return };
        let id = most_urgent.id;
        let operation = match most_urgent.action {
            // Promoting a learner also removes the unresponsive voter of the same name, if there is
            // one.
            AutopilotAction::Replace | AutopilotAction::Promote => MemberOperation::Promote { id },
            AutopilotAction::Remove => MemberOperation::Remove { id },
            AutopilotAction::Complete | AutopilotAction::Wait => return,
        };
        let request = MemberRequest { operation, force: false, dry_run: false };
        let changed = self.changes.run(&request, Instant::now() + CHANGE_DEADLINE).await;
        let outcome = changed
            .as_ref()
            .map(|change| (change.failures_tolerated_before, change.failures_tolerated_after));
        self.history.record_decision(term, most_urgent, outcome);
    }

    /// When this node last had a heartbeat from the member `id`, counted from its own start.
    fn last_heard(&self, id: u64) -> Option<Duration> {
        self.history.last_heard(&self.detector, id)
    }

    /// On a newly elected leader, continues to count the members' downtimes from what the previous
    /// leader reported.
    fn resume_downtimes(&self) {
        let last_heard = |id| {
            // A deliberate bug that tests can switch on. It is never active in production.
            planted!(self.node.buggify, CountSilenceAnew, return Some(Duration::MAX));
            self.last_heard(id)
        };
        self.history.downtimes(|downtimes, now| downtimes.take_over(now, last_heard));
    }

    /// Tells the leader in `seen` for how long members had been silent under its predecessor, in
    /// the background and with retries. A leader that has just restarted would not know that
    /// otherwise.
    fn send_downtimes_to_leader(&self, seen: KnownLeader) {
        let Some(link) = seen.leader.and_then(|leader| self.node.peers.links.find(leader)) else {
            return;
        };
        let reminder = self.history.downtimes(|downtimes, now| {
            downtimes.reminder(now, seen.term, |id| self.last_heard(id))
        });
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

    /// Records a round of pings to which the `silent` members did not respond, and returns for how
    /// long each has been silent. If a quorum responded, these downtimes are also sent to the other
    /// members. An empty report is sent only once, when the last downtime has ended.
    fn update_downtimes(
        &self,
        term: u64,
        mut silent: BTreeSet<u64>,
        has_quorum: bool,
    ) -> BTreeMap<u64, Duration> {
        let (had_silent_members, report, durations) = self.history.downtimes(|downtimes, now| {
            let had_silent_members = !downtimes.durations().is_empty();
            planted!(
                self.node.buggify,
                RememberSilence,
                silent.extend(downtimes.durations().keys())
            );
            downtimes.check(now, term, &silent, has_quorum);
            (had_silent_members, downtimes.report(term), downtimes.durations().clone())
        });
        if has_quorum && (had_silent_members || !durations.is_empty()) {
            self.broadcast(&silent, &report);
        }
        durations
    }

    /// Sends `report` to every member that is not `silent`, without waiting for the responses.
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

    /// Whether autopilot may have something to do: there is a learner, or a member that does not
    /// respond.
    fn needs_check(&self) -> bool {
        let peers = &self.node.peers;
        let is_silent = |id: u64| id != peers.node_id && !peers.links.is_healthy(id);
        !self.learners().is_empty()
            || self.node.membership().records().any(|(id, _record)| is_silent(*id))
    }

    /// Leaves the joint configuration of a change that a former leader did not finish, and records
    /// that as a decision of autopilot.
    async fn finish_joint_configuration(&self, term: u64) {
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
        // `(0, 0)` is a placeholder: the failures tolerated before and after are not computed here.
        self.history.record_decision(term, advice, outcome.as_ref().map(|()| (0, 0)));
    }

    /// The ids of the members without a vote.
    fn learners(&self) -> Vec<u64> {
        let membership = self.node.membership();
        let ids = membership.records().map(|(id, _record)| *id);
        ids.filter(|id| !membership.is_voter(*id)).collect()
    }

    /// Samples how far each learner is behind this leader's log, which decides when it is ready for
    /// promotion.
    fn check_learners(&self) {
        let last_index = self.node.last_entry().index;
        let sample = |id| LearnerSample {
            id,
            matched: self.node.matched(id).unwrap_or(0),
            // How long a new entry may take to reach a learner that keeps up.
            catch_up: self.node.peers.timeouts_with(id).catch_up(),
            problem: self.health_problem(id),
        };
        let samples = self.learners().into_iter().map(sample).collect();
        self.changes.readiness(|readiness, now| readiness.check(now, last_index, samples));
    }

    /// Why the learner `id` must not be promoted even if its log is up to date, as a clause for a
    /// message; `None` if it is healthy.
    fn health_problem(&self, id: u64) -> Option<String> {
        if self.detector.level(id) != Some(Level::Alive) {
            return Some("it is not heard".to_owned());
        }
        let peer_health = self.detector.peer_health(id).filter(PeerHealth::is_recent);
        let Some(peer_health) = peer_health else {
            return Some("it has not said how it is".to_owned());
        };
        // `oldest_sync` is the age of the learner's oldest unfinished disk sync.
        let budget = self.node.stall_budget(self.node.peers.timeouts_with(id));
        (peer_health.oldest_sync >= budget).then(|| {
            let oldest = peer_health.oldest_sync.as_millis();
            let budget = budget.as_millis();
            format!("its disk hangs: its oldest sync is {oldest} ms old, and {budget} is allowed")
        })
    }
}
