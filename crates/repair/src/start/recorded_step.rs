//! Takes the step of a repair that an earlier run has recorded for this start: it sets files aside.
//! Each step can be repeated.

use std::io;

use mainstay_consensus::{BootstrapMode, Options, StartError};
use mainstay_replica::damage::LostWrites;
use mainstay_storage::{
    NODE_RECORD_FILE, NodeRecord, is_segment_file, is_snapshot_file, is_state_file, keep_copy,
    set_aside,
};
use mainstay_world::{self as world, CrashPoint, NodeEvent, World};

use crate::{
    events::{RepairStep, record_repair_event},
    limit::RUNBOOK,
    mode::RepairMode,
    record::{Pending, RepairRecord},
    start::StartRepair,
};

impl StartRepair {
    /// Reads the record of repairs, and sets files aside if it says so. Returns the options with
    /// which the directory is to be opened.
    ///
    /// # Errors
    /// The disk fails, or a damaged record may hide that this node must not found a cluster.
    pub async fn take_recorded_step(&mut self) -> Result<Options, StartError> {
        self.record = self.take_pending_step().await?;
        let mut options = self.node.clone();
        if let Some(Pending::Rejoin(former)) = &self.record.pending {
            // Whatever the options say, it founds no cluster, but asks its former peers for an id.
            options.bootstrap = BootstrapMode::Claim(former.peers.clone());
        }
        Ok(options)
    }

    /// The lost writes that an earlier run has proven.
    #[must_use]
    pub const fn recorded_loss(&self) -> Option<LostWrites> {
        self.record.loss()
    }

    async fn take_pending_step(&self) -> Result<RepairRecord, StartError> {
        let world = &self.world;
        let disk = &world.log_disk;
        let directory = async || NodeRecord::load(disk).await.ok().flatten();
        let mut record = match RepairRecord::load(disk).await {
            Ok(record) => record,
            Err(_unusable) if directory().await.is_some_and(|own| own.cluster_id != 0) => {
                return Ok(RepairRecord::default());
            }
            Err(error) => {
                let why = format!(
                    "the file repairs cannot be read ({error}), so this node may have been a member of \
                 a cluster; nothing was changed, see {RUNBOOK}"
                );
                return Err(StartError::Preparation(why.into()));
            }
        };
        record.pending = match record.pending.take() {
            Some(Pending::SetSnapshotAside) => {
                if self.options.mode == RepairMode::On {
                    set_files_aside(world, is_snapshot_file)
                        .await
                        .map_err(StartError::DirectoryWrite)?;
                }
                Some(Pending::CatchUp)
            }
            Some(Pending::SetLogAside { leaves_term }) => {
                if self.options.mode == RepairMode::On {
                    Box::pin(self.set_log_aside(leaves_term)).await?;
                }
                Some(Pending::CatchUp)
            }
            Some(Pending::SetDirectoryAside(former)) => {
                let is_another =
                    |own: NodeRecord| own.cluster_id != 0 && own.node_id != former.node_id;
                // An operator has put the files of another node here.
                if directory().await.is_some_and(is_another) {
                    None
                } else {
                    set_directory_aside(world, &self.node.name)
                        .await
                        .map_err(StartError::DirectoryWrite)?;
                    Some(Pending::Rejoin(former))
                }
            }
            pending => return Ok(RepairRecord { pending, ..record }),
        };
        record.save(disk).await.map_err(StartError::DirectoryWrite)?;
        Ok(record)
    }

    /// Sets log and snapshot aside and keeps the vote, so that the start fetches them as after their loss.
    /// With `leaves_term`, the vote moves on to the next term.
    async fn set_log_aside(&self, leaves_term: bool) -> Result<(), StartError> {
        let is_log_or_snapshot = |name: &str| is_segment_file(name) || is_snapshot_file(name);
        set_files_aside(&self.world, is_log_or_snapshot)
            .await
            .map_err(StartError::DirectoryWrite)?;
        if leaves_term {
            let own = self.member_identity().await?;
            self.survey(&own, None).await?.leave_term().await?;
        }
        Ok(())
    }
}

/// The new record comes first: the directory never looks empty, and the old files cannot be used
/// with it.
async fn set_directory_aside(world: &World, name: &str) -> io::Result<()> {
    let disk = &world.log_disk;
    world.buggify.note(|| NodeEvent::DirectoryGivenUp);
    match keep_copy(disk, NODE_RECORD_FILE).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(_) | Err(_) => {}
    }
    let node_id = world::random_u64().max(1);
    let name = name.to_owned();
    NodeRecord { node_id, cluster_id: 0, epoch: 0, name, removed: false }.save(disk).await?;
    set_files_aside(world, is_state_file).await
}

async fn set_files_aside(world: &World, is_meant: fn(&str) -> bool) -> io::Result<()> {
    let mut kept = Vec::new();
    for name in world.log_disk.list().await?.iter().filter(|name| is_meant(name)) {
        world.buggify.pause(CrashPoint::BeforeSetAside).await;
        kept.push(set_aside(&world.log_disk, name).await?);
    }
    if !kept.is_empty() {
        let text = format!("the files are kept as {}", kept.join(", "));
        record_repair_event(world.history.as_ref(), RepairStep::Kept, &text);
    }
    Ok(())
}
