//! Decides when the faults of a scenario begin and end, and on which nodes.
//!
//! It only decides: the caller lets time pass, says what the cluster is like, and applies the
//! actions. So a file means the same in a simulation and on real processes.

mod choices;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
};

use mainstay_world::Rng;

use self::choices::{Chooser, OtherSteps, WorstEnd};
use crate::scenario::{
    error::LineError,
    fault::Fault,
    file::ScenarioFile,
    step::{RandomFaults, Start, Step},
    topology::Target,
    variation::Case,
};

/// For how long a step waits for a leader, and after its time for its writes, in milliseconds.
pub const STEP_WAIT_MS_MAX: u64 = 30_000;

/// For how long a run goes on that has no step, or a fault without an end, in milliseconds.
const OPEN_END_MS: u64 = 20_000;

/// What the player knows of the cluster. Nodes are numbered as their places.
pub trait ClusterView {
    /// The time since the steps began, in milliseconds.
    fn now_ms(&self) -> u64;
    /// The cluster that takes writes.
    fn primary(&self) -> u32;
    /// Its leader.
    fn leader(&self) -> Option<u32>;
    /// Whether the node has a process.
    fn is_up(&self, node: u32) -> bool;
    /// The number of acknowledged writes so far.
    fn acknowledged(&self) -> u64;
}

/// A fault with its nodes and its amount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Injection {
    /// Its number in this run.
    pub id: u64,
    /// The index of its step; `None` for a random fault, which need not have an effect.
    pub step: Option<usize>,
    /// The line of its step, or of the list of random faults.
    pub line: usize,
    /// Its kind.
    pub fault: Fault,
    /// The nodes.
    pub nodes: Vec<u32>,
    /// The amount in the unit of the fault: milliseconds, thousandths, bytes or kbit/s. It is a range
    /// only for what happens many times: a message, or a sync.
    pub by: RangeInclusive<i64>,
}

/// What the caller has to do now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Inject the fault.
    Begin(Injection),
    /// End it.
    End(Injection),
    /// A step found no nodes, or made no difference to them. The player goes on.
    NoEffect(MissedStep),
    /// Fail the run, because the writes of a step were not acknowledged. The player goes on.
    NoWrites(String),
}

/// A step that had no effect.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{fault} in line {line} had no effect: {why}")]
pub struct MissedStep {
    /// The number of its injection.
    pub id: u64,
    /// Its index.
    pub step: usize,
    line: usize,
    fault: Fault,
    why: String,
}

impl MissedStep {
    /// The warning for a step that has no effect with any seed.
    pub(crate) fn warning(&self) -> LineError {
        let cause = format!("{} can have no effect: {}", self.fault, self.why);
        LineError { line: self.line, cause }
    }
}

impl Injection {
    /// Describes that it had no effect for this reason; `None` for a random fault.
    #[must_use]
    pub fn missed(&self, why: &str) -> Option<MissedStep> {
        let (id, line, fault) = (self.id, self.line, self.fault);
        Some(MissedStep { id, step: self.step?, line, fault, why: why.to_owned() })
    }

    /// The amount without its sign.
    #[must_use]
    pub const fn amount(&self) -> RangeInclusive<u64> {
        self.by.start().unsigned_abs()..=self.by.end().unsigned_abs()
    }
}

/// A step that has begun.
#[derive(Debug)]
struct ActiveStep {
    injection: Option<Injection>,
    /// `None` for a random fault.
    line: Option<usize>,
    /// `None` if it lasts until the end.
    until_ms: Option<u64>,
    until_acknowledged: u64,
    /// Whether it has made no difference to any of its nodes yet.
    lacks_effect: bool,
}

impl ActiveStep {
    fn take_lack_of_effect(&mut self) -> Option<Action> {
        std::mem::take(&mut self.lacks_effect).then_some(())?;
        self.injection
            .as_ref()?
            .missed("none of its nodes runs while it lasts")
            .map(Action::NoEffect)
    }
}

/// Plays a scenario once.
#[derive(Debug)]
pub struct Player<'a> {
    file: &'a ScenarioFile,
    chooser: Chooser,
    /// How a step chooses when it is played for the first time. Its repetitions choose at random.
    case: Option<Case>,
    /// By the index of a step, the time at which it overlaps most with later steps, unless that is its
    /// earliest one.
    late_starts_ms: BTreeMap<usize, u64>,
    /// The indexes of the steps that have begun at least once.
    begun: BTreeSet<usize>,
    /// The indexes of the steps of this round that have not begun.
    waiting: VecDeque<usize>,
    /// When the first of them begins, once that is known.
    due_ms: Option<u64>,
    rounds_left: u32,
    round_began_ms: u64,
    random_left: u32,
    random_due_ms: u64,
    active: Vec<ActiveStep>,
    previous_nodes: Vec<u32>,
    injected: u64,
    polled_ms: u64,
    /// When the faults without an end are ended, once that is known.
    end_ms: Option<u64>,
}

impl<'a> Player<'a> {
    /// A player whose choices follow from `seed`, and from the `case` of its [`Variation`](crate::scenario::Variation).
    #[must_use]
    pub fn new(file: &'a ScenarioFile, seed: u64, case: Option<Case>) -> Self {
        let mut rng = Rng::derive(seed, "steps", 0);
        let random = file.random.as_ref();
        Self {
            random_left: random.map_or(0, |random| random.count),
            random_due_ms: random.map_or(0, |random| rng.between(random.every_ms.clone())),
            rounds_left: if file.steps.is_empty() { 0 } else { file.further_rounds + 1 },
            file,
            chooser: Chooser::new(&file.topology, rng),
            case,
            late_starts_ms: choices::late_starts_ms(&file.steps),
            begun: BTreeSet::new(),
            waiting: VecDeque::new(),
            due_ms: None,
            round_began_ms: 0,
            active: Vec::new(),
            previous_nodes: Vec::new(),
            injected: 0,
            polled_ms: 0,
            end_ms: None,
        }
    }

    /// The next action that is due. Call it until there is none, and again when time has passed.
    pub fn poll(&mut self, view: &impl ClusterView) -> Option<Action> {
        if std::mem::replace(&mut self.polled_ms, view.now_ms()) < view.now_ms() {
            self.note_effects(view);
        }
        loop {
            let due = self.end_step(view);
            let due = due.or_else(|| self.begin_step(view)).or_else(|| self.begin_random(view));
            match due {
                Some(Some(action)) => return Some(action),
                Some(None) => {}
                None => return self.end_run(view.now_ms()),
            }
        }
    }

    /// Whether all faults have ended, and none will begin.
    #[must_use]
    pub fn is_over(&self, now_ms: u64) -> bool {
        self.active.is_empty() && self.end_ms.is_some_and(|end_ms| end_ms <= now_ms)
    }

    /// Whether a fault has not begun yet.
    #[must_use]
    pub fn has_faults_left(&self) -> bool {
        let later_rounds = self.file.steps.iter().filter(|_step| self.rounds_left > 0);
        let mut steps = self.waiting.iter().map(|step| &self.file.steps[*step]).chain(later_rounds);
        self.random_left > 0 || steps.any(|step| !step.faults.is_empty())
    }

    /// The next time at which an action may be due; `None` after the last one.
    pub(crate) fn next_due_ms(&self, now_ms: u64) -> Option<u64> {
        let ends_ms = self.active.iter().filter_map(|step| step.until_ms);
        let times_ms =
            ends_ms.chain(self.due_ms).flat_map(|ms| [ms, ms + 1, ms + STEP_WAIT_MS_MAX]);
        times_ms.chain(self.end_ms).filter(|ms| *ms > now_ms).min()
    }

    /// Notes the faults under which a node has run, or that alone have kept one down.
    fn note_effects(&mut self, view: &impl ClusterView) {
        let faults = self.active.iter().filter_map(|step| step.injection.as_ref());
        let down: Vec<u32> =
            faults.filter(|it| it.fault.keeps_down()).flat_map(|it| it.nodes.clone()).collect();
        for step in &mut self.active {
            let Some(Injection { fault, nodes, .. }) = &step.injection else { continue };
            let is_sole_cause = |node| down.iter().filter(|other| *other == node).count() == 1;
            step.lacks_effect &= !nodes
                .iter()
                .any(|node| view.is_up(*node) || fault.keeps_down() && is_sole_cause(node));
        }
    }

    /// `None` if no step is over; `Some(None)` if a wait is.
    fn end_step(&mut self, view: &impl ClusterView) -> Option<Option<Action>> {
        let now_ms = view.now_ms();
        for (at, step) in self.active.iter_mut().enumerate() {
            let Some(until_ms) = step.until_ms.filter(|ms| *ms <= now_ms) else { continue };
            let missing = step.until_acknowledged.saturating_sub(view.acknowledged());
            if missing == 0 {
                if let Some(action) = step.take_lack_of_effect() {
                    return Some(Some(action));
                }
                return Some(self.active.remove(at).injection.map(Action::End));
            }
            if now_ms >= until_ms + STEP_WAIT_MS_MAX {
                step.until_acknowledged = 0;
                let (line, seconds) = (step.line.unwrap_or(0), STEP_WAIT_MS_MAX / 1_000);
                let what =
                    format!("the step in line {line} lacks {missing} writes after {seconds} s");
                return Some(Some(Action::NoWrites(what)));
            }
        }
        None
    }

    /// `None` if no step is due; `Some(None)` if a wait has begun.
    fn begin_step(&mut self, view: &impl ClusterView) -> Option<Option<Action>> {
        let now_ms = view.now_ms();
        let is_idle = self.active.iter().all(|it| it.line.is_none() || it.until_ms.is_none());
        if self.waiting.is_empty() && is_idle && self.rounds_left > 0 {
            let repeated = |(index, step): (usize, &Step)| (0..step.repeat).map(move |_time| index);
            self.waiting = self.file.steps.iter().enumerate().flat_map(repeated).collect();
            (self.rounds_left, self.round_began_ms) = (self.rounds_left - 1, now_ms);
        }
        let index = *self.waiting.front()?;
        let (step, case) = (&self.file.steps[index], self.case_of(index));
        let overlapping_ms =
            self.late_starts_ms.get(&index).filter(|_ms| self.is_first_pass(index)).copied();
        let mut start_ms = |ms: &RangeInclusive<u64>| {
            overlapping_ms.unwrap_or_else(|| self.chooser.value(ms.clone(), WorstEnd::Lowest, case))
        };
        let due_ms = match (self.due_ms, &step.start) {
            (Some(due_ms), _) => due_ms,
            (None, Start::At(ms)) => now_ms.max(self.round_began_ms + start_ms(ms)),
            (None, Start::After(ms)) if is_idle => now_ms + start_ms(ms),
            (None, Start::After(_)) => return None,
        };
        self.due_ms = Some(due_ms);
        let needs_leader =
            [Target::Leader, Target::ZoneOfLeader].iter().any(|it| step.on.contains(it));
        let lacks_leader = || needs_leader && view.leader().is_none();
        if now_ms < due_ms || lacks_leader() && now_ms < due_ms + STEP_WAIT_MS_MAX {
            return None;
        }
        self.waiting.pop_front();
        self.due_ms = None;
        self.begun.insert(index);
        let mut injection = None;
        if !step.faults.is_empty() {
            let fault = self.chooser.fault(&step.faults, case);
            let nodes = self.chooser.nodes(&step.on, &self.other_steps(step), view, case);
            let drawn = Injection {
                step: Some(index),
                line: step.line,
                nodes: nodes.clone().unwrap_or_default(),
                ..self.next_injection(fault, step.by.clone(), case)
            };
            let Some(nodes) = nodes else {
                let why = if lacks_leader() { "there is no leader" } else { "no such node runs" };
                return Some(drawn.missed(why).map(Action::NoEffect));
            };
            (self.previous_nodes, injection) = (nodes, Some(drawn));
        }
        let for_ms =
            self.chooser.value(step.for_ms.clone().unwrap_or(0..=0), WorstEnd::Highest, case);
        let has_end = step.has_end() || injection.as_ref().is_some_and(|it| it.fault.is_instant());
        let lacks_effect = injection.as_ref().is_some_and(|it| match it.fault {
            Fault::Kill | Fault::Pause => !it.nodes.iter().any(|node| view.is_up(*node)),
            // These show their effect at once, or by a call that fails.
            fault => !(fault.keeps_down() || fault.is_instant() || fault.fails_a_call()),
        });
        self.active.push(ActiveStep {
            injection: injection.clone(),
            line: Some(step.line),
            until_ms: has_end.then_some(now_ms + for_ms),
            until_acknowledged: view.acknowledged() + u64::from(step.writes),
            lacks_effect,
        });
        Some(injection.map(Action::Begin))
    }

    fn case_of(&self, step: usize) -> Option<Case> {
        let case = self.case.filter(|_case| !self.begun.contains(&step))?;
        // Late starts are a worst case of their own, which comes before that of the earliest starts.
        let extra_passes = u64::from(!self.late_starts_ms.is_empty());
        Some(Case { pass: case.pass.saturating_sub(extra_passes), ..case })
    }

    fn is_first_pass(&self, step: usize) -> bool {
        self.case.is_some_and(|case| case.pass == 0) && !self.begun.contains(&step)
    }

    fn other_steps(&self, step: &Step) -> OtherSteps {
        let active = self.active.iter().filter_map(|step| step.injection.as_ref());
        let later = self.waiting.iter().map(|index| &self.file.steps[*index]);
        let overlapping =
            later.take_while(|later| !step.has_end() || matches!(later.start, Start::At(_)));
        OtherSteps {
            previous: self.previous_nodes.clone(),
            struck: active.flat_map(|injection| injection.nodes.clone()).collect(),
            upcoming: overlapping.flat_map(|later| later.on.clone()).collect(),
        }
    }

    fn begin_random(&mut self, view: &impl ClusterView) -> Option<Option<Action>> {
        let (file, now_ms) = (self.file, view.now_ms());
        let RandomFaults { line, kinds, every_ms, for_ms, .. } = file.random.as_ref()?;
        if self.random_left == 0 || now_ms < self.random_due_ms {
            return None;
        }
        // If no node runs, this waits for the end of a fault that has one.
        let is_on_leader = view.leader().is_some() && self.chooser.rng.percent(50);
        let target = if is_on_leader { Target::Leader } else { Target::Random };
        let nodes = self.chooser.nodes(&[target], &OtherSteps::default(), view, None);
        if nodes.is_none() && self.active.iter().any(|step| step.until_ms.is_some()) {
            return None;
        }
        self.random_left -= 1;
        let rng = &mut self.chooser.rng;
        self.random_due_ms = now_ms + rng.between(every_ms.clone());
        let (fault, until_ms) = (*rng.pick(kinds), now_ms + rng.between(for_ms.clone()));
        let injection = nodes.map(|nodes| Injection {
            line: *line,
            nodes,
            ..self.next_injection(fault, None, None)
        });
        self.active.push(ActiveStep {
            injection: injection.clone(),
            line: None,
            until_ms: Some(until_ms),
            until_acknowledged: 0,
            lacks_effect: false,
        });
        Some(injection.map(Action::Begin))
    }

    /// After the last step, ends the faults that have no end of their own.
    fn end_run(&mut self, now_ms: u64) -> Option<Action> {
        let is_left = !self.waiting.is_empty() || self.rounds_left > 0 || self.random_left > 0;
        if is_left || self.active.iter().any(|step| step.until_ms.is_some()) {
            return None;
        }
        let is_empty = self.file.steps.is_empty() && self.file.random.is_none();
        let rest_ms = if is_empty || !self.active.is_empty() { OPEN_END_MS } else { 0 };
        if now_ms < *self.end_ms.get_or_insert(now_ms + rest_ms) {
            return None;
        }
        let lack_of_effect = self.active.last_mut()?.take_lack_of_effect();
        lack_of_effect.or_else(|| self.active.pop()?.injection.map(Action::End))
    }

    /// The next injection with its number and its amount, but without a step or nodes.
    fn next_injection(
        &mut self,
        fault: Fault,
        by: Option<RangeInclusive<i64>>,
        case: Option<Case>,
    ) -> Injection {
        let mut by = by.or_else(|| Some(fault.amount()?.default)).unwrap_or(0..=0);
        if fault.has_constant_amount() && fault.amount().is_some() {
            let is_limit = matches!(fault, Fault::Bandwidth | Fault::DropLarge);
            let worst = if is_limit { WorstEnd::Lowest } else { WorstEnd::Highest };
            let offset = self.chooser.value(0..=by.end().abs_diff(*by.start()), worst, case);
            let drawn = by.start() + offset.cast_signed();
            by = drawn..=drawn;
        }
        self.injected += 1;
        Injection { id: self.injected, step: None, line: 0, fault, nodes: Vec::new(), by }
    }
}

#[cfg(test)]
mod tests;
