//! Fault injection for simulations: planted bugs and extra delays.
//!
//! A checker that has never detected a violation proves nothing, so the node has a few places where
//! a simulation can make it misbehave (after FoundationDB's Buggify). In production the value is
//! empty, no code of the node can set it, and each place costs one test of an `Option`. It is not a
//! cargo feature, because features are unified across a workspace and would reach the released
//! binary.

use std::{sync::Arc, time::Duration};

/// Decides which planted bugs are active and where tasks are delayed.
pub trait BugInjector: Send + Sync {
    /// Whether this bug is active.
    fn is_planted(&self, bug: &'static str) -> bool;

    /// How long to delay a task at `site`, if at all.
    fn delay(&self, site: &'static str) -> Option<Duration>;

    /// Takes the pending fault of this name, which strikes once; its parameter.
    fn take_fault(&self, _fault: &'static str) -> Option<u64> {
        None
    }

    /// Receives an event: the node has just done `step`. The meaning of the numbers is documented
    /// where the event is recorded. For checkers that observe a run.
    fn note(&self, _step: &'static str, _numbers: &[u64]) {}
}

/// An optional [`BugInjector`].
#[derive(Clone, Default)]
pub struct Buggify(Option<Arc<dyn BugInjector>>);

impl Buggify {
    /// No bugs and no delays, for production.
    #[must_use]
    pub const fn none() -> Self {
        Self(None)
    }

    /// Uses the given saboteur; only for simulations and tests.
    #[must_use]
    pub fn with(saboteur: Arc<dyn BugInjector>) -> Self {
        Self(Some(saboteur))
    }

    /// Whether this bug is active.
    #[must_use]
    #[inline]
    pub fn is_planted(&self, bug: &'static str) -> bool {
        self.0.as_ref().is_some_and(|saboteur| saboteur.is_planted(bug))
    }

    /// Takes the pending fault of this name, which strikes once; its parameter.
    #[must_use]
    #[inline]
    pub fn take_fault(&self, fault: &'static str) -> Option<u64> {
        self.0.as_ref()?.take_fault(fault)
    }

    /// Whether an observer receives events.
    #[must_use]
    #[inline]
    pub const fn is_watched(&self) -> bool {
        self.0.is_some()
    }

    /// Reports to the observer that the node has just done `step`. The numbers are computed only if
    /// there is an observer.
    #[inline]
    pub fn note<const N: usize>(&self, step: &'static str, numbers: impl FnOnce() -> [u64; N]) {
        if let Some(saboteur) = &self.0 {
            saboteur.note(step, &numbers());
        }
    }

    /// As [`Self::note`], for a variable number of numbers.
    #[inline]
    pub fn note_all(&self, step: &'static str, numbers: impl FnOnce() -> Vec<u64>) {
        if let Some(saboteur) = &self.0 {
            saboteur.note(step, &numbers());
        }
    }

    /// Delays the calling task if the saboteur wants that at `site`.
    #[inline]
    pub async fn pause(&self, site: &'static str) {
        if let Some(delay) = self.0.as_ref().and_then(|saboteur| saboteur.delay(site)) {
            crate::sleep(delay).await;
        }
    }
}

impl std::fmt::Debug for Buggify {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(if self.0.is_some() { "Buggify(on)" } else { "Buggify(none)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct OneBug;

    impl BugInjector for OneBug {
        fn is_planted(&self, bug: &'static str) -> bool {
            bug == "ack-before-sync"
        }

        fn delay(&self, _site: &'static str) -> Option<Duration> {
            None
        }
    }

    #[test]
    fn production_has_no_bugs() {
        assert!(!Buggify::none().is_planted("ack-before-sync"));
    }

    #[test]
    fn a_saboteur_plants_by_name() {
        let buggify = Buggify::with(Arc::new(OneBug));
        assert!(buggify.is_planted("ack-before-sync"));
        assert!(!buggify.is_planted("forget-vote"));
    }
}
