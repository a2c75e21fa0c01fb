//! Takes the step of a repair that an earlier run has recorded for this start: it sets files aside.
//! Each step can be repeated.

use std::io;

use mainstay_consensus::{BootstrapMode, Options, StartError};
use mainstay_replica::damage::LostWrites;
use mainstay_storage::{
    NODE_RECORD_FILE, NodeRecord, is_snapshot_file, is_state_file, keep_copy, set_aside,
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
    pub async fn resume(&mut self) -> Result<Options, StartError> {
        self.record = take_pending_step(&self.world, self.options.mode, &self.node.name).await?;
        let mut options = self.node.clone();
        if let Some(Pending::Rejoin(former)) = &self.record.pending {
            // Whatever the options say, it founds no cluster.
            options.bootstrap = BootstrapMode::Claim(former.peers.clone());
        }
        Ok(options)
    }

    /// The lost writes that an earlier run has proven.
    #[must_use]
    pub const fn recorded_loss(&self) -> Option<LostWrites> {
        self.record.loss()
    }
}

async fn take_pending_step(
    world: &World,
    mode: RepairMode,
    name: &str,
) -> Result<RepairRecord, StartError> {
    let disk = &world.log_disk;
    let directory = async || NodeRecord::load(disk).await.ok().flatten();
    let mut record = match RepairRecord::load(disk).await {
        Ok(record) => record,
        Err(_unusable) if directory().await.is_some_and(|it| it.cluster_id != 0) => {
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
            if mode == RepairMode::On {
                set_files_aside(world, is_snapshot_file)
                    .await
                    .map_err(StartError::DirectoryWrite)?;
            }
            Some(Pending::CatchUp)
        }
        Some(Pending::SetDirectoryAside(former)) => {
            let is_another = |it: NodeRecord| it.cluster_id != 0 && it.node_id != former.node_id;
            // An operator has put the files of another node here.
            if directory().await.is_some_and(is_another) {
                None
            } else {
                set_directory_aside(world, name).await.map_err(StartError::DirectoryWrite)?;
                Some(Pending::Rejoin(former))
            }
        }
        pending => return Ok(RepairRecord { pending, ..record }),
    };
    record.save(disk).await.map_err(StartError::DirectoryWrite)?;
    Ok(record)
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
    let (node_id, name) = (world::random_u64().max(1), name.to_owned());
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
