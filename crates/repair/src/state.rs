//! The state of a node's repairs that its parts share, for one run of the node.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use mainstay_peer::message::Application;
use mainstay_world::{History, Instant};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    events::{RepairStep, record_repair_event},
    record::RepairRecord,
};

/// After this time, a member that is away with a grant counts as any other that is down.
const GRANT_TTL: Duration = Duration::from_secs(5 * 60);

/// What the repair of a node is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RepairPhase {
    /// Nothing.
    #[default]
    Idle,
    /// Nothing, because the option is `observe`.
    Observing,
    /// It waits for a grant, or to try again.
    Waiting,
    /// It repairs.
    Running,
    /// No step is left for now.
    GaveUp,
    /// It keeps writes that its cluster has lost, and changes nothing.
    LostWrites,
}

impl RepairPhase {
    /// All phases.
    pub const ALL: [Self; 6] =
        [Self::Idle, Self::Observing, Self::Waiting, Self::Running, Self::GaveUp, Self::LostWrites];

    /// The phase in one word, as the API and the metrics show it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Observing => "observing",
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::GaveUp => "gave_up",
            Self::LostWrites => "lost_writes",
        }
    }
}

/// What the repair of a node is doing, and why.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairStatus {
    /// The phase.
    pub phase: RepairPhase,
    /// The details, for people; empty while idle.
    pub text: String,
}

/// Shared by the repair's task, the grants and the node's handle.
pub(crate) struct RepairState {
    pub(crate) history: Arc<dyn History>,
    /// The record as the start of this run left it.
    pub(crate) at_start: RepairRecord,
    /// Set when the node is to start again.
    pub(crate) restart: watch::Sender<bool>,
    /// The number of damaged files that are kept in the data directory.
    pub(crate) kept_files: AtomicUsize,
    /// Whether memory may be the only copy of the store; `None` until a failed storage was looked at.
    pub(crate) is_only_copy: watch::Sender<Option<bool>>,
    started: Instant,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    status: RepairStatus,
    /// Since when this node asks for a grant or has one.
    grant_since: Option<Instant>,
    /// The applications that may have led to a grant, and when they were made.
    applications: BTreeMap<Application, Instant>,
}

impl RepairState {
    /// The repair state of a node that has just started; `at_start` is its stored repair record. If
    /// that has a pending step, the node has restarted for a repair, and still holds the grant for
    /// it: the permission to be away from the cluster, which only one member has at a time.
    pub(crate) fn new(history: Arc<dyn History>, at_start: RepairRecord) -> Self {
        let started = Instant::now();
        // Keeping writes that the cluster has lost is also stored as a pending step, but it is no
        // repair and holds no grant.
        let is_away = at_start.pending.is_some() && at_start.loss().is_none();
        let grant_since = is_away.then_some(started);
        let current = Mutex::new(Current { grant_since, ..Current::default() });
        Self {
            history,
            at_start,
            restart: watch::Sender::new(false),
            kept_files: AtomicUsize::new(0),
            is_only_copy: watch::Sender::new(None),
            started,
            current,
        }
    }

    pub(crate) fn status(&self) -> RepairStatus {
        self.current.lock().status.clone()
    }

    /// Sets the status; returns whether it has changed.
    pub(crate) fn set_status(&self, phase: RepairPhase, text: &str) -> bool {
        let status = RepairStatus { phase, text: text.to_owned() };
        std::mem::replace(&mut self.current.lock().status, status.clone()) != status
    }

    /// Sets the repair status to `phase` and `text`. If that changes it, also records the event
    /// `step`, so that a repeated status is logged only once.
    pub(crate) fn enter(&self, phase: RepairPhase, step: RepairStep, text: &str) {
        if self.set_status(phase, text) {
            self.event(step, text);
        }
    }

    /// Logs a step of a repair, and appends it to the node's local history.
    pub(crate) fn event(&self, step: RepairStep, text: &str) {
        record_repair_event(self.history.as_ref(), step, text);
    }

    /// Notes that this node asks for a repair grant or has one, which keeps others from getting
    /// one.
    pub(crate) fn hold_grant(&self) {
        self.current.lock().grant_since = Some(Instant::now());
    }

    /// Notes that this node neither has a repair grant nor asks for one.
    pub(crate) fn release_grant(&self) {
        self.current.lock().grant_since = None;
    }

    /// Whether this node asks for a repair grant, or has one that has not expired.
    pub(crate) fn holds_grant(&self) -> bool {
        self.current.lock().grant_since.is_some_and(|since| since.elapsed() < GRANT_TTL)
    }

    /// Remembers that a member has applied for a repair grant now, and so may be away soon.
    pub(crate) fn note(&self, application: Application) {
        self.current.lock().applications.insert(application, Instant::now());
    }

    /// Forgets an application for a repair grant, because it was denied.
    pub(crate) fn withdraw(&self, application: Application) {
        self.current.lock().applications.remove(&application);
    }

    /// The members that have applied for a repair grant so recently that it may still be valid.
    /// `None` if this node has not been running long enough to have seen all such applications.
    pub(crate) fn applicants(&self) -> Option<Vec<u64>> {
        let members = self.applicants_within(GRANT_TTL);
        (self.started.elapsed() >= GRANT_TTL).then_some(members)
    }

    /// The members that have applied for a repair grant within the last `period`, and were not
    /// denied. Also forgets the applications whose grants would have expired.
    pub(crate) fn applicants_within(&self, period: Duration) -> Vec<u64> {
        let mut current = self.current.lock();
        current.applications.retain(|_application, at| at.elapsed() < GRANT_TTL);
        let recent = current.applications.iter().filter(|(_application, at)| at.elapsed() < period);
        let mut members: Vec<u64> = recent.map(|(application, _at)| application.member).collect();
        members.dedup();
        members
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::MemoryHistory;

    use super::*;
    use crate::record::Pending;

    #[tokio::test(start_paused = true)]
    async fn a_grant_outlasts_the_restart_and_expires_and_so_does_the_memory_of_it() {
        let record = RepairRecord { pending: Some(Pending::CatchUp), ..RepairRecord::default() };
        let state = RepairState::new(Arc::new(MemoryHistory::default()), record);
        let of = |member, number| Application { member, number };
        state.note(of(1, 1));
        tokio::time::advance(GRANT_TTL / 2).await;
        for application in [of(2, 1), of(2, 2), of(3, 1)] {
            state.note(application);
        }
        state.withdraw(of(2, 2));
        state.withdraw(of(3, 1));
        assert_eq!((state.holds_grant(), state.applicants()), (true, None));
        tokio::time::advance(GRANT_TTL / 2).await;
        assert_eq!((state.holds_grant(), state.applicants()), (false, Some(vec![2])));
    }
}
