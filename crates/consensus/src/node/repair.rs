//! What the program that runs a node has to do with repairs: it starts the node again, lets it
//! rebuild a directory after a failed start, and shows the events.

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use mainstay_peer::message::{ClusterAssignment, MemberChange};
use mainstay_replica::versions::ActiveFormatVersion;
use mainstay_storage::NodeRecord;
use mainstay_world::{self as world, BoxFuture, World};

use crate::{
    error::StartError,
    node::{
        Consensus,
        options::{BootstrapMode, Options},
        state::{NodeState, local_identity},
    },
    repair::{
        events::{RepairEvent, RepairStep, event_count, repair_events},
        known_peers,
        mode::RepairMode,
        rebuild::{DirectoryRebuild, FormerCaller, PAUSE, RejoinError},
        record::{FormerMember, Pending},
        state::{RepairPhase, RepairStatus},
    },
};

impl Consensus {
    /// The option `repair`.
    #[must_use]
    pub fn repair_mode(&self) -> RepairMode {
        self.core.options().repair
    }

    /// What the repair of this node is doing.
    #[must_use]
    pub fn repair_status(&self) -> RepairStatus {
        self.core.signals.repair.status()
    }

    /// The members that have asked to leave for a repair within `period`, and were not refused.
    #[must_use]
    pub fn members_leaving_for_repair(&self, period: Duration) -> Vec<u64> {
        self.core.signals.repair.applicants_within(period)
    }

    /// The number of damaged files that are kept in the data directory.
    #[must_use]
    pub fn kept_files(&self) -> usize {
        self.core.signals.repair.kept_files.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// The newest steps of this node's repairs, at most `limit`, newest first.
    #[must_use]
    pub fn repair_events(&self, limit: usize) -> Vec<RepairEvent> {
        repair_events(self.core.world().history.as_ref(), limit)
    }

    /// The number of those steps since the node's local history began.
    #[must_use]
    pub fn repair_event_count(&self) -> u64 {
        event_count(self.core.world().history.as_ref())
    }

    /// Returns when a repair needs the node to be shut down and started again.
    pub fn restart_needed(&self) -> BoxFuture<'static, ()> {
        let mut restart = self.core.signals.repair.restart.subscribe();
        Box::pin(async move {
            if restart.wait_for(|is_needed| *is_needed).await.is_err() {
                pending().await
            }
        })
    }

    /// Whether this node has given up its directory and joins by itself, whatever its options say.
    #[must_use]
    pub fn is_rejoining(&self) -> bool {
        matches!(self.core.signals.repair.at_start.pending, Some(Pending::Rejoin(_)))
    }

    /// After a start has failed with `error`: asks the leader, for at most `patience`, for a grant
    /// to set the files aside and join as a new member. Returns whether the next start does that;
    /// otherwise nothing was changed. All tasks of the failed start must have ended.
    pub fn rebuild_directory<'a>(
        options: &'a Options,
        world: &'a World,
        error: &'a StartError,
        patience: Duration,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let mut peers = known_peers::load(world.history.as_ref());
            let founders = options.bootstrap.founders().iter().filter(|it| it.name != options.name);
            peers.extend(founders.map(|founder| founder.peer_address.clone()));
            if let BootstrapMode::Claim(listed) = &options.bootstrap {
                peers.extend_from_slice(listed);
            }
            peers.sort();
            peers.dedup();
            let name = options.name.clone();
            let nobody = NodeRecord { node_id: 0, cluster_id: 0, epoch: 0, name, removed: false };
            let local_identity = local_identity(options, &nobody, ActiveFormatVersion::default());
            let mode = options.repair;
            DirectoryRebuild { world, mode, local_identity, peers, patience }.begin(error).await
        })
    }
}

/// Has this node added in the place of the `former` member. Ends when it is in a cluster, or the
/// cluster has removed that member.
pub(super) async fn rejoin(core: Arc<NodeState>, former: FormerMember) {
    let state = &core.signals.repair;
    let text =
        format!("this node joins its cluster again, in the place of node {}", former.node_id);
    state.enter(RepairPhase::Running, RepairStep::Rejoining, &text);
    core.set_unavailable_reason(&text);
    while !core.is_in_cluster() {
        match try_rejoin(&core, &former).await {
            Ok(()) => return,
            Err(_) if core.is_in_cluster() => return,
            Err(why @ RejoinError::Removed) => {
                let address = &core.options().peer_address;
                let text = format!(
                    "this node does not join again by itself, since {why}; to add it: mainstay \
                     member add {address}"
                );
                core.set_unavailable_reason(&text);
                return state.enter(RepairPhase::GaveUp, RepairStep::GaveUp, &text);
            }
            Err(why) => {
                let text = format!("this node could not join its cluster again yet: {why}");
                core.set_unavailable_reason(&text);
                state.enter(RepairPhase::Waiting, RepairStep::Waiting, &text);
            }
        }
        world::sleep(PAUSE).await;
    }
}

async fn try_rejoin(core: &Arc<NodeState>, former: &FormerMember) -> Result<(), RejoinError> {
    let own = core.local_identity();
    let caller = FormerCaller::open(core.world(), &own, former)
        .await
        .map_err(|error| RejoinError::Directory(error.to_string()))?;
    let added = caller.ask_to_add(&former.peers, &core.options().peer_address, own.node_id).await;
    let MemberChange { cluster_id, epoch, .. } = added?;
    let notice = ClusterAssignment { cluster_id, epoch, founders: BTreeMap::new() };
    core.enter(&notice).await.map_err(|error| RejoinError::Directory(error.to_string()))
}
