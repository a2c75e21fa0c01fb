//! The simulator's hook inside a node: it activates planted bugs, delays tasks where their order
//! matters, blocks tasks at crash points, and collects the notes for the checkers.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_world::{Bug, BugInjector, Buggify, CrashPoint, NodeEvent, Rng, StoreFault};
use parking_lot::Mutex;

use crate::{simulated::cpu::SimulatedCpu, simulated::now_ms};

/// How long a task blocks at a crash point: longer than any scenario lasts.
const BLOCKED: Duration = Duration::from_secs(3600);

/// The maximum delay of a task in milliseconds.
const DELAY_MS_MAX: u64 = 20;

/// The hook of one node. It exists for the whole run.
#[derive(Clone)]
pub struct BuggifyHook {
    state: Arc<Mutex<BuggifyState>>,
}

/// An event that the node's code reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReportedEvent {
    /// Its number among the notes of all nodes, which run in one thread.
    pub order: u64,
    /// What the node has done.
    pub event: NodeEvent,
}

struct BuggifyState {
    rng: Rng,
    seed: u64,
    planted: Option<&'static str>,
    /// The faults that strike at their next chance, with their parameters.
    faults: BTreeMap<StoreFault, u64>,
    /// The probability of a delay at an active site, in thousandths.
    delays_per_mille: u64,
    delays: u64,
    /// Tasks that reach this point in this period of simulated milliseconds wait for its end.
    hold: Option<(CrashPoint, Range<u64>)>,
    crash_point: Option<CrashPoint>,
    reached_crash_point: Option<CrashPoint>,
    notes: Vec<NodeReportedEvent>,
    order: Arc<AtomicU64>,
    cpu: Arc<SimulatedCpu>,
}

impl BuggifyHook {
    /// Creates the hook of `node` with the planted bug of this run, if any. `order` numbers the
    /// notes of all nodes; `cpu` models the CPU time of this node.
    #[must_use]
    pub(crate) fn new(
        seed: u64,
        node: u32,
        planted: Option<&'static str>,
        order: Arc<AtomicU64>,
        cpu: Arc<SimulatedCpu>,
    ) -> Self {
        let state = BuggifyState {
            rng: Rng::derive(seed, "saboteur", u64::from(node)),
            seed,
            planted,
            faults: BTreeMap::new(),
            delays_per_mille: 0,
            delays: 0,
            hold: None,
            crash_point: None,
            reached_crash_point: None,
            notes: Vec::new(),
            order,
            cpu,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// The handle for the node's code.
    #[must_use]
    pub fn buggify(&self) -> Buggify {
        Buggify::with(Arc::new(self.clone()))
    }

    /// Sets the probability of delays. Only a quarter of all sites, selected by the seed, is
    /// active.
    pub fn delay(&self, per_mille: u64) {
        self.state.lock().delays_per_mille = per_mille;
    }

    /// Lets the tasks that reach `site` within the period wait for its end. This replaces the last hold.
    pub(crate) fn hold(&self, site: CrashPoint, period_ms: Range<u64>) {
        self.state.lock().hold = Some((site, period_ms));
    }

    /// Lets a fault strike once, at its next chance.
    pub fn set_fault(&self, fault: StoreFault, parameter: u64) {
        self.state.lock().faults.insert(fault, parameter);
    }

    /// Whether a fault has yet to strike.
    pub(crate) fn has_pending_fault(&self) -> bool {
        !self.state.lock().faults.is_empty()
    }

    /// Sets a crash point: the next task that reaches `site` blocks there, and
    /// [`Self::reached_crash_point`] returns the site.
    pub fn set_crash_point(&self, site: CrashPoint) {
        let mut state = self.state.lock();
        state.crash_point = Some(site);
        state.reached_crash_point = None;
    }

    /// The crash point at which a task has blocked. Each is returned once.
    #[must_use]
    pub fn reached_crash_point(&self) -> Option<CrashPoint> {
        self.state.lock().reached_crash_point.take()
    }

    /// Removes the crash point.
    pub fn clear_crash_point(&self) {
        let mut state = self.state.lock();
        state.crash_point = None;
        state.reached_crash_point = None;
    }

    /// The notes since the last call, in order.
    #[must_use]
    pub fn take_notes(&self) -> Vec<NodeReportedEvent> {
        std::mem::take(&mut self.state.lock().notes)
    }

    /// How often a task was delayed, without crash points.
    #[must_use]
    pub fn delays(&self) -> u64 {
        self.state.lock().delays
    }
}

impl BugInjector for BuggifyHook {
    fn is_planted(&self, bug: Bug) -> bool {
        self.state.lock().planted == Some(bug.name())
    }

    fn delay(&self, site: CrashPoint) -> Option<Duration> {
        let mut state = self.state.lock();
        if state.crash_point == Some(site) {
            state.crash_point = None;
            state.reached_crash_point = Some(site);
            return Some(BLOCKED);
        }
        if let Some((_site, period_ms)) = state.hold.as_ref().filter(|(held, _ms)| *held == site) {
            let now_ms = now_ms();
            if period_ms.contains(&now_ms) {
                return Some(Duration::from_millis(period_ms.end - now_ms));
            }
        }
        if state.delays_per_mille == 0 || !is_active(state.seed, site.name()) {
            return None;
        }
        let per_mille = state.delays_per_mille;
        if !state.rng.per_mille(per_mille) {
            return None;
        }
        state.delays += 1;
        Some(Duration::from_millis(state.rng.between(1..=DELAY_MS_MAX)))
    }

    fn take_fault(&self, fault: StoreFault) -> Option<u64> {
        self.state.lock().faults.remove(&fault)
    }

    fn note(&self, event: NodeEvent) {
        let mut state = self.state.lock();
        if let NodeEvent::Worked { changes } = event {
            state.cpu.worked(changes);
            return;
        }
        let order = state.order.fetch_add(1, Ordering::Relaxed);
        state.notes.push(NodeReportedEvent { order, event });
    }
}

impl std::fmt::Debug for BuggifyHook {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BuggifyHook").finish_non_exhaustive()
    }
}

fn is_active(seed: u64, site: &str) -> bool {
    Rng::derive(seed, site, 0).percent(25)
}

/// A hook that only activates the planted bug.
pub(crate) fn buggify_with_bug(bug: Option<&'static str>) -> Buggify {
    Buggify::with(Arc::new(PlantedBugHook(bug)))
}

/// The planted bug of the run, for code that runs outside the nodes.
struct PlantedBugHook(Option<&'static str>);

impl BugInjector for PlantedBugHook {
    fn is_planted(&self, bug: Bug) -> bool {
        self.0 == Some(bug.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_point_blocks_one_task_and_reports_it() {
        let hook = BuggifyHook::new(1, 0, None, Arc::default(), Arc::default());
        hook.set_crash_point(CrashPoint::BeforeSync);
        assert_eq!(BugInjector::delay(&hook, CrashPoint::AfterSync), None);
        assert_eq!(hook.reached_crash_point(), None);
        assert_eq!(BugInjector::delay(&hook, CrashPoint::BeforeSync), Some(BLOCKED));
        assert_eq!(BugInjector::delay(&hook, CrashPoint::BeforeSync), None);
        assert_eq!(
            (hook.reached_crash_point(), hook.reached_crash_point()),
            (Some(CrashPoint::BeforeSync), None)
        );
    }

    #[test]
    fn only_some_of_the_delay_sites_are_active_in_a_run() {
        let sites = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
        let active = sites.iter().filter(|site| is_active(3, site)).count();
        assert!((1..8).contains(&active), "{active} of 12");
    }

    #[test]
    fn only_the_planted_bug_is_active() {
        let hook = BuggifyHook::new(1, 0, Some("forget-vote"), Arc::default(), Arc::default());
        assert!(hook.is_planted(Bug::ForgetVote));
        assert!(!hook.is_planted(Bug::SkipDirSync));
    }
}
