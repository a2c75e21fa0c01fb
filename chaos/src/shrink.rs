//! Reduces a failing run to few faults and clients that still break the same rule.
//!
//! The run is first written down as steps (`recording`). Then parts are left out, one after the other.
//! Any change shifts all later random choices, so a candidate is tried with several seeds, and with
//! more once the cheap attempts find nothing to leave out.

mod recording;

use mainstay_tools::scenario::{ScenarioFile, Simulation, Topology};

pub(crate) use self::recording::Candidate;

/// The numbers of seeds for each candidate, each with the number of faults from which it is worth it.
/// The last is only for a failure that has not been repeated yet.
const EFFORTS: [(u64, usize); 4] = [(3, 0), (8, 2), (24, 4), (200, usize::MAX)];

/// The number of seeds for a change of times, clients or nodes.
const SIMPLIFICATION_SEEDS: u64 = 6;

/// The longest time without a fault that is kept, in milliseconds.
const GAP_MS: u64 = 500;

/// A run of a candidate that has broken the rule.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Repeated {
    pub(crate) seed: u64,
    /// Whether every step of the candidate had an effect in it.
    pub(crate) has_all_effects: bool,
}

/// Runs a file with seeds until one breaks the rule. After the time limit, it returns `None` immediately.
pub(crate) trait Trial: FnMut(&ScenarioFile, &[u64]) -> Option<Repeated> {}

impl<T: FnMut(&ScenarioFile, &[u64]) -> Option<Repeated>> Trial for T {}

struct Search<T> {
    trial: T,
    best: Candidate,
    seed: u64,
    /// Whether `best` has broken the rule with `seed`. The recording itself may not.
    is_confirmed: bool,
    /// Whether every step of `best` had an effect in that run. No change may undo that.
    has_all_effects: bool,
}

/// The smallest candidate that broke the rule, with its seed.
pub(crate) fn shrink(
    recorded: Candidate,
    seed: u64,
    trial: impl Trial,
) -> Option<(Candidate, u64)> {
    let mut search =
        Search { trial, best: recorded, seed, is_confirmed: false, has_all_effects: false };
    for (seeds, faults_min) in EFFORTS {
        if search.is_confirmed && search.best.faults.len() < faults_min {
            break;
        }
        search.drop_faults(seeds);
        let _is_confirmed = search.is_confirmed
            || search.attempt(seeds, |_unchanged| {})
            || search.attempt(seeds, |candidate| candidate.is_by_number = true);
    }
    search.is_confirmed.then(|| {
        search.simplify();
        (search.best, search.seed)
    })
}

impl<T: Trial> Search<T> {
    /// Keeps the change if one of so many seeds then breaks the rule. Returns whether it did.
    fn attempt(&mut self, seeds: u64, change: impl FnOnce(&mut Candidate)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        if self.is_confirmed && candidate == self.best {
            return false;
        }
        // A higher effort uses other seeds than the lower one, which has failed.
        let others = (seeds..).filter(|seed| *seed != self.seed);
        let all: Vec<_> =
            (0..seeds).zip([self.seed].into_iter().chain(others)).map(|it| it.1).collect();
        let repeated = (self.trial)(&candidate.file(), &all);
        let repeated = repeated.filter(|run| run.has_all_effects || !self.has_all_effects);
        let Some(Repeated { seed, has_all_effects }) = repeated else { return false };
        (self.best, self.seed) = (candidate, seed);
        (self.is_confirmed, self.has_all_effects) = (true, has_all_effects);
        true
    }

    /// Leaves out all faults, then halves, quarters and so on, the oldest first.
    fn drop_faults(&mut self, seeds: u64) {
        let mut size = self.best.faults.len();
        while size > 0 {
            let mut at = 0;
            while at < self.best.faults.len() {
                let end = self.best.faults.len().min(at + size);
                if !self.attempt(seeds, |candidate| drop(candidate.faults.drain(at..end))) {
                    at = end;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2).min(self.best.faults.len()) };
        }
    }

    fn simplify(&mut self) {
        let changes: [fn(&mut Candidate); 16] = [
            |it| it.close_gaps(GAP_MS),
            |it| it.is_by_number = false,
            |it| it.base.simulation.sync_times_ms.clear(),
            Candidate::drop_drawn_distances,
            |it| {
                let Simulation { start_delay_ms, has_slow_takeover, sync_times_ms, .. } =
                    it.base.simulation.clone();
                it.base.simulation = Simulation {
                    start_delay_ms,
                    has_slow_takeover,
                    sync_times_ms,
                    ..Simulation::default()
                };
            },
            |it| it.base.simulation.start_delay_ms = Some(0),
            |it| it.base.topology.latency_ms = Topology::default().latency_ms,
            Candidate::use_three_nodes,
            |it| (it.base.workload.leases, it.base.workload.locks) = (0, 0),
            |it| it.base.workload.removes_locks &= it.base.workload.locks > 0,
            |it| it.base.workload.watchers = 0,
            |it| (it.base.workload.compactors, it.base.workload.history_readers) = (0, 0),
            |it| it.base.workload.flood_rate = 0,
            |it| it.base.workload.local_writers = 0,
            |it| it.base.workload.writers = it.base.workload.writers.min(2),
            |it| it.base.workload.writers = 1,
        ];
        // With fewer clients, the pauses between their calls would exceed a bound by themselves.
        let count = if self.best.base.bounds.is_empty() { changes.len() } else { 2 };
        for change in changes.into_iter().take(count) {
            self.attempt(SIMPLIFICATION_SEEDS, change);
        }
        // Each halving makes the failure rarer, so it must show with fewer seeds.
        for _halving in 0..3 {
            self.attempt(2, |it| it.tail_ms = (it.tail_ms / 2).max(it.tail_ms.min(GAP_MS)));
        }
        let shortest_ms = recording::shortest_fault_ms(&self.best.base);
        for at in 0..self.best.faults.len() {
            self.attempt(2, |it| {
                let for_ms = &mut it.faults[at].for_ms;
                *for_ms = (*for_ms / 2).max(shortest_ms.min(*for_ms));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_tools::scenario::{Fault, Target};

    use super::{recording::RecordedFault, *};

    fn recorded(faults: &[Fault]) -> Candidate {
        let fault = |(at, fault): (u64, &Fault)| RecordedFault {
            fault: *fault,
            by: None,
            nodes: vec![0],
            roles: vec![Target::Leader],
            at_ms: 2_000 * at,
            for_ms: 400,
        };
        let faults = (1..).zip(faults).map(fault).collect();
        Candidate {
            base: ScenarioFile::default(),
            faults,
            tail_ms: 1_000,
            is_by_number: false,
            has_drawn_distances: false,
        }
    }

    #[test]
    fn only_the_faults_and_clients_that_a_rare_failure_needs_are_left() {
        let mut faults = [Fault::Pause; 14];
        (faults[3], faults[9]) = (Fault::FailedSync, Fault::PowerLoss);
        let trial = |file: &ScenarioFile, seeds: &[u64]| {
            let has = |fault| file.faults().any(|(_line, own)| own == fault);
            let can_fail =
                has(Fault::FailedSync) && has(Fault::PowerLoss) && file.workload.watchers > 0;
            seeds
                .iter()
                .copied()
                .find(|seed| can_fail && seed % 7 == 6)
                .map(|seed| Repeated { seed, has_all_effects: true })
        };
        let (shrunk, seed) = shrink(recorded(&faults), 1, trial).expect("fails again");
        let file = shrunk.file();
        let left: Vec<_> = file.faults().map(|(_line, fault)| fault).collect();
        assert_eq!((left, seed % 7), (vec![Fault::FailedSync, Fault::PowerLoss], 6));
        assert_eq!(file.steps[1].on, [Target::Same]);
        assert_eq!(
            (file.workload.writers, file.workload.watchers, file.workload.leases),
            (1, 1, 0)
        );
        assert_eq!(shrunk.faults.iter().map(|it| it.at_ms).collect::<Vec<_>>(), [500, 1_400]);
    }

    #[test]
    fn no_fault_is_made_so_short_that_it_has_no_effect() {
        let mut recorded = recorded(&[Fault::FailedSync]);
        recorded.faults[0].for_ms = 2_000;
        let trial = |file: &ScenarioFile, _seeds: &[u64]| {
            let for_ms = file.steps.iter().find(|step| !step.faults.is_empty())?.for_ms.clone()?;
            Some(Repeated { seed: 1, has_all_effects: *for_ms.start() > 1_500 })
        };
        let (shrunk, _seed) = shrink(recorded, 1, trial).expect("fails again");
        assert_eq!(shrunk.faults[0].for_ms, 2_000);
    }

    #[test]
    fn a_failure_that_no_candidate_repeats_gives_no_file() {
        assert_eq!(shrink(recorded(&[Fault::Kill]), 1, |_: &ScenarioFile, _: &[u64]| None), None);
    }
}
