//! A rollout: where a protection is switched on, and for how many callers.
//!
//! A limit that is wrong refuses good requests, so it is introduced in steps: off, observing (it is
//! evaluated and counted, but refuses nothing), enforced for some per cent of the callers, and then
//! for all. Each listener can have a step of its own, for instance an internal port that goes
//! first.
//!
//! A caller is inside or outside the percentage by its key, so it gets the same decision for every
//! request, and a higher percentage only adds callers. Those outside are observed, which shows what
//! the next step would refuse.
//!
//! It holds the decision only: the caller evaluates the protection and acts on the result.

use std::collections::BTreeMap;

/// How far a protection is rolled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// It is not evaluated.
    Off,
    /// It is evaluated, but refuses nothing.
    Observe,
    /// It is enforced for this percentage of the callers, from 100 on for all, and observed for the
    /// others.
    Percent(u8),
}

/// What to do with a protection for one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Do not evaluate it.
    Skip,
    /// Evaluate and count it, but let the request through.
    Observe,
    /// Refuse the request if the protection says so.
    Enforce,
}

/// The rollout of one protection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    /// The step of the listeners without one of their own.
    pub step: Step,
    /// The steps of particular listeners, by name.
    pub listeners: BTreeMap<String, Step>,
}

impl Rollout {
    /// The same step for all listeners.
    #[must_use]
    pub const fn new(step: Step) -> Self {
        Self { step, listeners: BTreeMap::new() }
    }

    /// What to do for a request at `listener`. `caller` is a hash of the caller's identity.
    #[inline]
    #[must_use]
    pub fn action(&self, listener: &str, caller: u64) -> Action {
        match self.listeners.get(listener).unwrap_or(&self.step) {
            Step::Off => Action::Skip,
            Step::Percent(percent) if caller % 100 < u64::from(*percent) => Action::Enforce,
            Step::Observe | Step::Percent(_) => Action::Observe,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_percentage_of_the_callers_is_refused_and_the_others_are_observed() {
        let rollout = Rollout::new(Step::Percent(30));
        let enforced = |caller: &u64| rollout.action("public", *caller) == Action::Enforce;
        assert_eq!((0..10_000).filter(enforced).count(), 3_000);
        assert_eq!(rollout.action("public", 99), Action::Observe);
    }

    #[test]
    fn a_listener_can_go_first() {
        let mut rollout = Rollout::new(Step::Off);
        rollout.listeners.insert("internal".to_owned(), Step::Percent(100));
        rollout.listeners.insert("partners".to_owned(), Step::Observe);
        let action = |listener| rollout.action(listener, 99);
        assert_eq!(action("internal"), Action::Enforce);
        assert_eq!(action("partners"), Action::Observe);
        assert_eq!(action("public"), Action::Skip);
    }

    proptest! {
        #[test]
        fn a_higher_percentage_only_adds_callers(caller: u64, percent in 0..100_u8) {
            let action = |percent| Rollout::new(Step::Percent(percent)).action("public", caller);
            if action(percent) == Action::Enforce {
                prop_assert_eq!(action(percent + 1), Action::Enforce);
            }
            prop_assert_eq!(action(0), Action::Observe);
            prop_assert_eq!(action(100), Action::Enforce);
        }
    }
}
