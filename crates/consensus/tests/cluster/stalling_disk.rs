//! A disk whose syncs hang, or take long, for as long as a test wants.

use std::{sync::Arc, time::Duration};

use mainstay_world::{Disk, DiskCall, DiskInterposer, DiskIntervention, InterposedDisk, sleep};
use tokio::sync::watch;

/// How the syncs of a disk behave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syncs {
    /// They pass through unchanged.
    Untouched,
    /// Each takes this much longer.
    Slow(Duration),
    /// They hang until the setting changes.
    Hanging,
}

/// How the syncs of a disk behave; shared by a test and the disk.
#[derive(Clone)]
pub(crate) struct Stall(watch::Sender<Syncs>);

impl Default for Stall {
    fn default() -> Self {
        Self(watch::Sender::new(Syncs::Untouched))
    }
}

impl Stall {
    pub(crate) fn set(&self, syncs: Syncs) {
        self.0.send_replace(syncs);
    }

    /// Wraps `disk` so that its data syncs follow this setting.
    pub(crate) fn of(&self, disk: Arc<dyn Disk>) -> InterposedDisk<Self> {
        InterposedDisk::new(disk, self.clone())
    }
}

impl DiskInterposer for Stall {
    fn intervene(&self, call: DiskCall) -> DiskIntervention {
        if call != DiskCall::SyncData {
            return DiskIntervention::Pass;
        }
        let mut syncs = self.0.subscribe();
        let now = *syncs.borrow();
        match now {
            Syncs::Untouched => DiskIntervention::Pass,
            Syncs::Slow(time) => DiskIntervention::Wait(Box::pin(sleep(time))),
            Syncs::Hanging => DiskIntervention::Wait(Box::pin(async move {
                // A dropped switch stalls nothing.
                drop(syncs.wait_for(|syncs| *syncs != Syncs::Hanging).await);
            })),
        }
    }
}
