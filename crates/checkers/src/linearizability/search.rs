//! Searches for a sequential order of calls that explains every response.
//!
//! The algorithm is Wing and Gong's (1993) with Lowe's cache of visited states (2017). It selects a
//! call that may come next, applies it to the state and continues; if no call may come next, it
//! backtracks. A call may come next if it was invoked before the earliest response among the
//! remaining calls. Calls with an unknown outcome may take effect at any time after their
//! invocation, or never.
//!
//! Two optimizations limit the search. Responses contain the store's revision, which determines the
//! order of those calls ([`CallInterval::rank`]). And the search tracks a set of possible states,
//! so an unknown, for example whether a lease ended before the call, adds a state instead of a
//! branch. If the search exceeds its number of steps, the result is unknown.
//!
//! Keys and values are known only to the model.

use std::collections::BTreeSet;

use super::key_model::{KeyCall, KeyModel, ModelKeyState};

/// A call and the period in which it may have taken effect.
#[derive(Debug, Clone)]
pub(super) struct CallInterval {
    /// The call.
    pub(super) call: KeyCall,
    /// The time of the invocation.
    pub(super) invoked_us: u64,
    /// The time of the response; `None` if the outcome is unknown, so that the call may never take
    /// effect.
    pub(super) settled_us: Option<u64>,
    /// Calls take effect in the order of their ranks; `None` if the call's position is unknown.
    pub(super) rank: Option<u64>,
}

/// The result of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LinearizationResult {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists.
    NotLinearizable {
        /// The call that could not be placed in the longest partial order.
        stuck: usize,
        /// The possible states before that call.
        states: Vec<ModelKeyState>,
    },
    /// Unknown, because the limit on the number of steps was reached.
    GaveUp,
}

/// Searches for an order of `calls`, which must be sorted by invocation.
pub(super) fn search(
    model: &KeyModel<'_>,
    calls: &[CallInterval],
    steps_max: u64,
) -> LinearizationResult {
    LinearizationSearch::new(model, calls).run(steps_max)
}

struct LinearizationSearch<'a> {
    model: &'a KeyModel<'a>,
    calls: &'a [CallInterval],
    waiting: UnlinearizedCalls,
    /// All ranks in ascending order. The placed calls are a prefix of it.
    ranks: Vec<u64>,
    ranked_placed: usize,
    /// The number of completed calls that are not placed yet.
    unplaced: usize,
    states: Vec<ModelKeyState>,
    tried: BTreeSet<(Vec<u64>, Vec<ModelKeyState>)>,
    deepest: Option<LongestLinearization>,
}

/// The longest partial order found.
struct LongestLinearization {
    unplaced: usize,
    stuck: usize,
    states: Vec<ModelKeyState>,
}

/// A placed call, and the alternatives to it.
struct BacktrackingFrame {
    placed: usize,
    states_before: Vec<ModelKeyState>,
    siblings: CandidateCalls,
}

/// The calls that may come next, the most likely one last.
struct CandidateCalls {
    calls: Vec<usize>,
    latest_us: u64,
}

impl<'a> LinearizationSearch<'a> {
    fn new(model: &'a KeyModel<'a>, calls: &'a [CallInterval]) -> Self {
        let mut ranks: Vec<u64> = calls.iter().filter_map(|call| call.rank).collect();
        ranks.sort_unstable();
        Self {
            model,
            calls,
            waiting: UnlinearizedCalls::new(calls.len()),
            ranks,
            ranked_placed: 0,
            unplaced: calls.iter().filter(|call| call.settled_us.is_some()).count(),
            states: vec![ModelKeyState::default()],
            tried: BTreeSet::new(),
            deepest: None,
        }
    }

    fn run(mut self, steps_max: u64) -> LinearizationResult {
        let mut path: Vec<BacktrackingFrame> = Vec::new();
        let mut choices = self.choices();
        let mut steps = 0;
        while self.unplaced > 0 {
            let Some(call) = choices.calls.pop() else {
                let Some(frame) = path.pop() else { break };
                self.take_back(frame.placed, frame.states_before);
                choices = frame.siblings;
                continue;
            };
            if steps == steps_max {
                return LinearizationResult::GaveUp;
            }
            steps += 1;
            if let Some(states_before) = self.place(call, choices.latest_us) {
                let next = self.choices();
                let siblings = std::mem::replace(&mut choices, next);
                path.push(BacktrackingFrame { placed: call, states_before, siblings });
            }
        }
        match self.deepest {
            Some(LongestLinearization { stuck, states, .. }) if self.unplaced > 0 => {
                LinearizationResult::NotLinearizable { stuck, states }
            }
            _ => LinearizationResult::Linearizable,
        }
    }

    /// The calls that may come next, and the time by which the next one must have taken effect.
    fn choices(&mut self) -> CandidateCalls {
        let lowest_rank = self.ranks.get(self.ranked_placed).copied();
        let mut latest_us = u64::MAX;
        let mut first_to_settle = None;
        let mut calls = Vec::new();
        for index in self.waiting.iter() {
            let call = &self.calls[index];
            if call.invoked_us > latest_us {
                break;
            }
            if let Some(settled_us) = call.settled_us
                && (first_to_settle.is_none() || settled_us < latest_us)
            {
                latest_us = settled_us;
                first_to_settle = Some(index);
            }
            if call.rank.is_none() || call.rank == lowest_rank {
                calls.push(index);
            }
        }
        calls.retain(|index| self.calls[*index].invoked_us <= latest_us);
        // Heuristic: completed calls are more likely to have taken effect than those without a
        // response, and those completed first to have taken effect first.
        calls.sort_by_key(|index| {
            let call = &self.calls[*index];
            std::cmp::Reverse((call.settled_us.is_none(), call.rank.is_none(), call.settled_us))
        });
        if let Some(stuck) = first_to_settle
            && self.deepest.as_ref().is_none_or(|deepest| self.unplaced < deepest.unplaced)
        {
            self.deepest = Some(LongestLinearization {
                unplaced: self.unplaced,
                stuck,
                states: self.states.clone(),
            });
        }
        CandidateCalls { calls, latest_us }
    }

    /// Places a call next and returns the previous states. `None` if its response is impossible, or
    /// if the resulting state was visited before.
    fn place(&mut self, index: usize, latest_us: u64) -> Option<Vec<ModelKeyState>> {
        let call = &self.calls[index];
        let mut after = Vec::new();
        for state in &self.states {
            self.model.step(state, &call.call, latest_us, &mut after);
        }
        if after.is_empty() {
            return None;
        }
        after.sort_unstable();
        after.dedup();
        self.waiting.remove(index);
        if !self.tried.insert((self.waiting.placed.clone(), after.clone())) {
            self.waiting.put_back(index);
            return None;
        }
        self.unplaced -= usize::from(call.settled_us.is_some());
        self.ranked_placed += usize::from(call.rank.is_some());
        Some(std::mem::replace(&mut self.states, after))
    }

    fn take_back(&mut self, index: usize, states_before: Vec<ModelKeyState>) {
        let call = &self.calls[index];
        self.waiting.put_back(index);
        self.unplaced += usize::from(call.settled_us.is_some());
        self.ranked_placed -= usize::from(call.rank.is_some());
        self.states = states_before;
    }
}

/// The remaining calls as a linked list in order, and the placed ones as a bitset.
struct UnlinearizedCalls {
    /// Indexed by call + 1; 0 is the end of the list.
    next: Vec<usize>,
    previous: Vec<usize>,
    placed: Vec<u64>,
}

impl UnlinearizedCalls {
    fn new(len: usize) -> Self {
        Self {
            next: (0..=len).map(|at| if at == len { 0 } else { at + 1 }).collect(),
            previous: (0..=len).map(|at| if at == 0 { len } else { at - 1 }).collect(),
            placed: vec![0; len.div_ceil(64)],
        }
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(self.next[0]), |at| Some(self.next[*at]))
            .take_while(|at| *at != 0)
            .map(|at| at - 1)
    }

    fn remove(&mut self, index: usize) {
        let (next, previous) = (self.next[index + 1], self.previous[index + 1]);
        self.next[previous] = next;
        self.previous[next] = previous;
        self.placed[index / 64] |= 1 << (index % 64);
    }

    /// Restores a call. Calls are restored in reverse order of their removal, so the stored
    /// neighbours are still valid.
    fn put_back(&mut self, index: usize) {
        let (next, previous) = (self.next[index + 1], self.previous[index + 1]);
        self.next[previous] = index + 1;
        self.previous[next] = index + 1;
        self.placed[index / 64] &= !(1 << (index % 64));
    }
}
