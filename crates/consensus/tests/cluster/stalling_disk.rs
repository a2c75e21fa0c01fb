//! A disk whose syncs hang for as long as a test wants.

use std::sync::Arc;

use mainstay_world::{Disk, DiskCall, DiskInterposer, DiskIntervention, InterposedDisk};
use tokio::sync::watch;

/// Whether the syncs of a disk hang; shared by a test and the disk.
#[derive(Clone, Default)]
pub(crate) struct Stall(watch::Sender<bool>);

impl Stall {
    pub(crate) fn set(&self, is_stalled: bool) {
        self.0.send_replace(is_stalled);
    }

    /// Wraps `disk` so that its data syncs follow this setting.
    pub(crate) fn of(&self, disk: Arc<dyn Disk>) -> InterposedDisk<Self> {
        InterposedDisk::new(disk, self.clone())
    }
}

impl DiskInterposer for Stall {
    fn intervene(&self, call: DiskCall) -> DiskIntervention {
        if call != DiskCall::SyncData || !*self.0.borrow() {
            return DiskIntervention::Pass;
        }
        let mut stalled = self.0.subscribe();
        DiskIntervention::Wait(Box::pin(async move {
            // A dropped switch stalls nothing.
            drop(stalled.wait_for(|is_stalled| !is_stalled).await);
        }))
    }
}
