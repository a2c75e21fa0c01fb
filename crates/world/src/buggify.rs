//! Fault injection for simulations: planted bugs and extra delays.
//!
//! A checker that has never detected a violation proves nothing, so the node has a few places where
//! a simulation can make it misbehave (after FoundationDB's Buggify). In production the value is
//! empty, no code of the node can set it, and each place costs one test of an `Option`. It is not a
//! cargo feature, because features are unified across a workspace and would reach the released
//! binary.

/// Declares an enum whose variants have names for the command line and for reports.
macro_rules! named {
    ($(#[$doc:meta])+ $kind:ident { $($variant:ident $name:literal,)+ }) => {
        $(#[$doc])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $kind {
            $(#[doc = concat!("`", $name, "`")] $variant,)+
        }

        impl $kind {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Its name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }
    };
}

mod bug;
mod event;

use std::{sync::Arc, time::Duration};

pub use self::{
    bug::Bug,
    event::{Attachment, EntryMark, MemberSets, NodeEvent},
};

/// A fault that makes the store of one node wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreFault {
    /// An entry is applied with a wall time that is so many days later, which only the hash shows.
    WrongTime,
    /// A put is applied with this number as its value.
    WrongValue,
    /// A bit of the store flips.
    FlippedBit,
}

/// Decides which planted bugs are active and where tasks are delayed.
pub trait BugInjector: Send + Sync {
    /// Whether this bug is active.
    fn is_planted(&self, _bug: Bug) -> bool {
        false
    }

    /// How long to delay a task at `point`, if at all.
    fn delay(&self, _point: CrashPoint) -> Option<Duration> {
        None
    }

    /// Takes the pending fault of this kind, which strikes once; its parameter.
    fn take_fault(&self, _fault: StoreFault) -> Option<u64> {
        None
    }

    /// Receives an event, for checkers that observe a run.
    fn note(&self, _event: NodeEvent) {}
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

    /// Uses the given injector; only for simulations and tests.
    #[must_use]
    pub fn with(injector: Arc<dyn BugInjector>) -> Self {
        Self(Some(injector))
    }

    /// Whether this bug is active.
    #[must_use]
    #[inline]
    pub fn is_planted(&self, bug: Bug) -> bool {
        self.0.as_ref().is_some_and(|injector| injector.is_planted(bug))
    }

    /// Takes the pending fault of this kind, which strikes once; its parameter.
    #[must_use]
    #[inline]
    pub fn take_fault(&self, fault: StoreFault) -> Option<u64> {
        self.0.as_ref()?.take_fault(fault)
    }

    /// Whether an observer receives events.
    #[must_use]
    #[inline]
    pub const fn is_watched(&self) -> bool {
        self.0.is_some()
    }

    /// Reports an event, which is only computed if there is an observer.
    #[inline]
    pub fn note(&self, event: impl FnOnce() -> NodeEvent) {
        if let Some(injector) = &self.0 {
            injector.note(event());
        }
    }

    /// Delays the calling task if the injector wants that at `point`.
    #[inline]
    pub async fn pause(&self, point: CrashPoint) {
        if let Some(delay) = self.0.as_ref().and_then(|injector| injector.delay(point)) {
            crate::sleep(delay).await;
        }
    }
}

impl std::fmt::Debug for Buggify {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(if self.0.is_some() { "Buggify(on)" } else { "Buggify(none)" })
    }
}

named! {
    /// A place at which the order of tasks or of writes matters. The name begins with its crate.
    CrashPoint {
        BeforeApply "consensus.before-apply",
        BeforeBatch "consensus.before-batch",
        BeforeTakeover "consensus.before-takeover",
        SnapshotChunkEncoded "consensus.snapshot-chunk",
        BeforeWitnessRead "disaster-recovery.before-witness-read",
        BeforeSetAside "repair.before-set-aside",
        AfterRepairRename "storage.after-repair-rename",
        AfterSealRename "storage.after-seal-rename",
        AfterSegmentRename "storage.after-segment-rename",
        AfterSnapshotRename "storage.after-snapshot-rename",
        AfterSync "storage.after-sync",
        AfterVoteSync "storage.after-vote-sync",
        BeforeRepairSync "storage.before-repair-sync",
        BeforeSealSync "storage.before-seal-sync",
        BeforeSnapshotRename "storage.before-snapshot-rename",
        BeforeSync "storage.before-sync",
        BeforeVoteSync "storage.before-vote-sync",
        BeforeWrite "storage.before-write",
        SnapshotChunkWritten "storage.snapshot-chunk",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct OneBug;

    impl BugInjector for OneBug {
        fn is_planted(&self, bug: Bug) -> bool {
            bug == Bug::AckBeforeSync
        }
    }

    #[test]
    fn production_has_no_bugs() {
        assert!(!Buggify::none().is_planted(Bug::AckBeforeSync));
    }

    #[test]
    fn an_injector_plants_only_its_bug() {
        let buggify = Buggify::with(Arc::new(OneBug));
        assert!(buggify.is_planted(Bug::AckBeforeSync));
        assert!(!buggify.is_planted(Bug::ForgetVote));
    }
}
