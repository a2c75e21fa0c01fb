//! Records the decisions of autopilot, and for how long members have been silent.
//!
//! It makes no decisions. Decisions are kept in the node's local history, the rest in memory.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mainstay_peer::message::{
    AutopilotDecision, AutopilotState, DowntimeReport, MembershipError, Recommendation,
};
use mainstay_world::{self as world, EventLog, History, Instant};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::{
    health::failure_detection::PeerMonitor, members::downtime::MemberDowntimes,
    status::known_leader::KnownLeader,
};

/// The stored decisions.
const DECISIONS: EventLog<AutopilotDecision> = EventLog {
    kind: "autopilot",
    keep: 1_000,
    encode: |event| mainstay_codec::encode(event).ok(),
    decode: |bytes| mainstay_codec::decode(bytes, RECORD_BYTES_MAX).ok(),
};

/// The maximum size of a record in bytes.
const RECORD_BYTES_MAX: usize = 16 * 1024;

/// Shared by autopilot and its readers.
#[derive(Clone)]
pub(crate) struct AutopilotHistory {
    history: Arc<dyn History>,
    state: Arc<Mutex<AutopilotHistoryState>>,
    /// The origin of the times in the silences.
    origin: Instant,
}

#[derive(Default)]
struct AutopilotHistoryState {
    advice: Vec<Recommendation>,
    last: Option<AutopilotDecision>,
    counts: BTreeMap<&'static str, u64>,
    downtimes: MemberDowntimes,
}

impl AutopilotHistory {
    pub(crate) fn new(history: Arc<dyn History>) -> Self {
        Self { history, state: Arc::default(), origin: Instant::now() }
    }

    /// The state of autopilot for operators: its current recommendations, and its newest `limit`
    /// decisions.
    pub(crate) fn report(&self, enabled: bool, leader: u64, limit: usize) -> AutopilotState {
        let advice = self.state.lock().advice.clone();
        let decisions = DECISIONS.newest(self.history.as_ref(), limit).collect();
        AutopilotState { enabled, leader, advice, decisions }
    }

    /// The number of successful actions since the start, by name.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.state.lock().counts.clone()
    }

    /// Takes a peer's report of silent members. On a follower, it must come from the current leader
    /// or a later one. On a leader, it is a follower's reminder of what an earlier leader reported.
    /// Any other report is ignored.
    pub(crate) fn on_downtime_report(
        &self,
        report: &DowntimeReport,
        leadership: KnownLeader,
        detector: &PeerMonitor,
    ) {
        let last_heard = |id| self.last_heard(detector, id);
        self.downtimes(|downtimes, now| {
            if leadership.leads && report.term < leadership.term {
                downtimes.on_reminder(now, report, last_heard);
            } else if !leadership.leads && report.term >= leadership.term {
                downtimes.on_report(now, report, last_heard);
            }
        });
    }

    /// When this node last had a heartbeat from the member `id`, counted from its own start.
    pub(super) fn last_heard(&self, detector: &PeerMonitor, id: u64) -> Option<Duration> {
        detector.peer_health(id).map(|peer_health| peer_health.at.since(self.origin))
    }

    /// Runs `work` on the members' downtimes under their lock, passing it the time since this
    /// node's start.
    pub(super) fn downtimes<T>(&self, work: impl FnOnce(&mut MemberDowntimes, Duration) -> T) -> T {
        work(&mut self.state.lock().downtimes, self.origin.elapsed())
    }

    /// Replaces the recommendations that operators are shown.
    pub(super) fn set_advice(&self, advice: Vec<Recommendation>) {
        self.state.lock().advice = advice;
    }

    /// Logs and stores that autopilot has acted on `advice`, and counts the action if it succeeded.
    /// `outcome` then says how many voter failures the cluster tolerates before and after the
    /// change. An error that repeats the previous one is neither logged nor stored again.
    pub(super) fn record_decision(
        &self,
        term: u64,
        advice: Recommendation,
        outcome: Result<(i64, i64), &MembershipError>,
    ) {
        let outcome = outcome.map_err(ToString::to_string);
        let mut state = self.state.lock();
        if outcome.is_ok() {
            *state.counts.entry(advice.action.as_str()).or_default() += 1;
        }
        let repeats_last = state.last.as_ref().is_some_and(|last| {
            last.advice.id == advice.id
                && last.advice.action == advice.action
                && last.outcome == outcome
        });
        let is_repeated_failure = outcome.is_err() && repeats_last;
        let decision = AutopilotDecision { wall_ms: world::wall_clock_ms(), term, advice, outcome };
        if !is_repeated_failure {
            let Recommendation { action, name, why, .. } = &decision.advice;
            match &decision.outcome {
                Ok(_tolerated) => info!(what = action.as_str(), name, why, "autopilot"),
                Err(error) => warn!(what = action.as_str(), name, error, "autopilot did nothing"),
            }
            DECISIONS.append(self.history.as_ref(), &decision);
        }
        state.last = Some(decision);
    }
}

#[cfg(test)]
mod tests {
    use mainstay_peer::message::AutopilotAction;
    use mainstay_world::MemoryHistory;

    use super::*;

    fn promotion() -> Recommendation {
        let why = "it keeps up".to_owned();
        let (id, name) = (4, "n4".to_owned());
        Recommendation { action: AutopilotAction::Promote, id, name, replaces: None, why }
    }

    #[test]
    fn decisions_are_kept_and_a_repeated_failure_is_kept_once() {
        let history = Arc::new(MemoryHistory::default());
        let record = AutopilotHistory::new(history.clone());
        record.record_decision(3, promotion(), Err(&MembershipError::Busy));
        record.record_decision(3, promotion(), Err(&MembershipError::Busy));
        record.record_decision(3, promotion(), Ok((0, 1)));
        let state = AutopilotHistory::new(history).report(true, 1, 10);
        let outcomes: Vec<_> =
            state.decisions.iter().map(|decision| decision.outcome.is_ok()).collect();
        assert_eq!(outcomes, [true, false]);
        assert_eq!(state.decisions[0].advice, promotion());
        assert_eq!(record.counts(), BTreeMap::from([("promote", 1)]));
    }
}
