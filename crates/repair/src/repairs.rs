//! Starts the tasks that find and repair the damage of a running node, and reports on them.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use mainstay_consensus::{LocalNode, RepairInput};
use mainstay_world::{self as world, BoxFuture, World};
use tokio::sync::mpsc;

use crate::{
    events::{REPAIR_EVENTS, RepairEvent},
    mode::RepairMode,
    record::Pending,
    running::RunningNode,
    scrub_state::{ScrubOptions, ScrubPart, ScrubPass, ScrubResults, ScrubState},
    start::{StartRepair, rebuild},
    state::{RepairState, RepairStatus},
};

/// The repair of a node that has started; cheap to clone.
#[derive(Clone)]
pub struct Repairs {
    mode: RepairMode,
    state: Arc<RepairState>,
    scrub: Arc<ScrubState>,
}

impl Repairs {
    /// Starts the tasks that find and repair damage while the node runs. They wait until the node
    /// is a member of a cluster. `startup` is the repair stage of the node's startup. Its stored
    /// record may name an unfinished repair, which these tasks then complete.
    pub fn start(
        startup: StartRepair,
        node: &LocalNode,
        inputs: mpsc::Receiver<RepairInput>,
        scrub_options: ScrubOptions,
    ) -> Self {
        let World { history, snapshot_disk: disk, buggify, .. } = &startup.world;
        let state = Arc::new(RepairState::new(Arc::clone(history), startup.record.clone()));
        let (scrub, scrub_requests) = ScrubState::new();
        let repairs = Self { mode: startup.options.mode, state, scrub: Arc::new(scrub) };
        // The repair has set the whole data directory aside, so the node must join its cluster
        // again as a new member, in place of the `former` one.
        if let Some(Pending::Rejoin(former)) = &startup.record.pending {
            let state = Arc::clone(&repairs.state);
            let rejoining =
                rebuild::rejoin(node.clone(), startup.world.clone(), state, former.clone());
            world::spawn_critical_job("rejoin", rejoining);
        }
        let Self { mode, state, scrub } = repairs.clone();
        let node = node.clone();
        let disk = Arc::clone(disk);
        let buggify = buggify.clone();
        world::spawn_critical_job("repair-start", async move {
            let member = node.member().await;
            let node = RunningNode {
                storage: member.storage.clone(),
                store: member.store.clone(),
                peers: member.peers.clone(),
                member,
                mode,
                disk,
                state,
                buggify,
                scrub_options,
                scrub,
            };
            node.start_tasks(inputs, scrub_requests);
        });
        repairs
    }

    /// The option `repair`.
    #[must_use]
    pub const fn mode(&self) -> RepairMode {
        self.mode
    }

    /// What the repair of this node is doing.
    #[must_use]
    pub fn status(&self) -> RepairStatus {
        self.state.status()
    }

    /// The members that have asked for a repair grant within the last `period`, and were not denied
    /// it.
    #[must_use]
    pub fn members_leaving(&self, period: Duration) -> Vec<u64> {
        self.state.applicants_within(period)
    }

    /// The number of damaged files that are kept in the data directory.
    #[must_use]
    pub fn kept_files(&self) -> usize {
        self.state.kept_files.load(Relaxed)
    }

    /// The newest steps of this node's repairs, at most `limit`, newest first.
    #[must_use]
    pub fn events(&self, limit: usize) -> Vec<RepairEvent> {
        REPAIR_EVENTS.newest(self.state.history.as_ref(), limit).collect()
    }

    /// The number of repair events since the node's local history began.
    #[must_use]
    pub fn event_count(&self) -> u64 {
        REPAIR_EVENTS.count(self.state.history.as_ref())
    }

    /// Returns when a repair needs the node to be shut down and started again.
    pub fn restart_needed(&self) -> BoxFuture<'static, ()> {
        let mut restart = self.state.restart.subscribe();
        Box::pin(async move {
            if restart.wait_for(|is_needed| *is_needed).await.is_err() {
                // The sender is gone, so no restart will ever be requested.
                pending().await
            }
        })
    }

    /// Whether the storage has failed, and memory may be the only copy of the store.
    #[must_use]
    pub fn is_only_copy(&self) -> bool {
        *self.state.is_only_copy.borrow() == Some(true)
    }

    /// Returns once it is known that this node, whose storage has failed, can exit without
    /// destroying the only copy of the store.
    pub fn may_end(&self) -> BoxFuture<'_, ()> {
        let mut is_only_copy = self.state.is_only_copy.subscribe();
        Box::pin(async move {
            drop(is_only_copy.wait_for(|is_only_copy| *is_only_copy == Some(false)).await);
        })
    }

    /// Whether this node has given up its directory and joins by itself, whatever its options say.
    #[must_use]
    pub fn is_rejoining(&self) -> bool {
        matches!(self.state.at_start.pending, Some(Pending::Rejoin(_)))
    }

    /// For each part of the node's state, the last complete pass of the scrub that found no damage.
    #[must_use]
    pub fn verified(&self) -> BTreeMap<ScrubPart, ScrubPass> {
        self.scrub.verified()
    }

    /// Verifies all parts now, at full speed; damage is also reported. Concurrent calls take turns.
    /// `None` if the node is in no cluster.
    pub fn scrub(&self) -> BoxFuture<'_, Option<ScrubResults>> {
        Box::pin(self.scrub.request())
    }
}
