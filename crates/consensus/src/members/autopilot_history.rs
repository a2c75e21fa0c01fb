//! Records the decisions of autopilot, and for how long members have been silent.
//!
//! It makes no decisions. Decisions are kept in the node's local history, the rest in memory.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_peer::message::{
    AutopilotDecision, AutopilotState, DowntimeReport, MembershipError, Recommendation,
};
use mainstay_world::{self as world, History, Instant};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::{
    leader::KnownLeader, leadership::failure_detection::PeerMonitor,
    members::downtime::MemberDowntimes,
};

/// Kind of the records in the history.
const KIND: &str = "autopilot";

/// The number of decisions that are kept.
const KEPT: usize = 1_000;

/// The maximum size of a record in bytes.
const RECORD_MAX: usize = 16 * 1024;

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

    /// What this node, as the leader, reports about the members, with at most `limit` decisions.
    pub(crate) fn report(&self, enabled: bool, leader: u64, limit: usize) -> AutopilotState {
        let advice = self.state.lock().advice.clone();
        let kept = self.history.newest(KIND, limit);
        let decisions = kept
            .iter()
            .filter_map(|record| mainstay_codec::decode(&record.bytes, RECORD_MAX).ok())
            .collect();
        AutopilotState { enabled, leader, advice, decisions }
    }

    /// The number of successful actions since the start, by name.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.state.lock().counts.clone()
    }

    /// Stores a leader's report of silent members or, on a new leader, a reminder.
    pub(crate) fn on_downtime_report(
        &self,
        report: &DowntimeReport,
        now: KnownLeader,
        detector: &PeerMonitor,
    ) {
        let heard = |id| self.heard(detector, id);
        self.downtimes(|downtimes, at| {
            if now.leads && report.term < now.term {
                downtimes.remind(at, report, heard);
            } else if !now.leads && report.term >= now.term {
                downtimes.on_report(at, report, heard);
            }
        });
    }

    /// When this node itself last heard a member.
    pub(super) fn heard(&self, detector: &PeerMonitor, id: u64) -> Option<Duration> {
        detector.peer_health(id).map(|peer_health| peer_health.at.since(self.origin))
    }

    /// Runs `work` on the silent members, with the time since this node's start.
    pub(super) fn downtimes<T>(&self, work: impl FnOnce(&mut MemberDowntimes, Duration) -> T) -> T {
        work(&mut self.state.lock().downtimes, self.origin.elapsed())
    }

    pub(super) fn set_advice(&self, advice: Vec<Recommendation>) {
        self.state.lock().advice = advice;
    }

    /// Records a decision, unless it failed in the same way as the previous one.
    pub(super) fn decided(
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
        let is_new = outcome.is_ok()
            || state.last.as_ref().is_none_or(|last| {
                (last.advice.id, last.advice.action, &last.outcome)
                    != (advice.id, advice.action, &outcome)
            });
        let decision = AutopilotDecision { wall_ms: world::wall_clock_ms(), term, advice, outcome };
        if is_new {
            let Recommendation { action, name, why, .. } = &decision.advice;
            match &decision.outcome {
                Ok(_tolerated) => info!(what = action.as_str(), name, why, "autopilot"),
                Err(error) => warn!(what = action.as_str(), name, error, "autopilot did nothing"),
            }
            if let Ok(bytes) = mainstay_codec::encode(&decision) {
                self.history.append(KIND, Bytes::from(bytes), KEPT);
            }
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
        record.decided(3, promotion(), Err(&MembershipError::Busy));
        record.decided(3, promotion(), Err(&MembershipError::Busy));
        record.decided(3, promotion(), Ok((0, 1)));
        let state = AutopilotHistory::new(history).report(true, 1, 10);
        let outcomes: Vec<_> =
            state.decisions.iter().map(|decision| decision.outcome.is_ok()).collect();
        assert_eq!(outcomes, [true, false]);
        assert_eq!(state.decisions[0].advice, promotion());
        assert_eq!(record.counts(), BTreeMap::from([("promote", 1)]));
    }
}
