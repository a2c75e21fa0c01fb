//! Takes the step of a repair that an earlier run has recorded for this start: it sets files aside.
//! Each step can be repeated.

use std::io;

use mainstay_consensus::{BootstrapMode, Options, StartError};
use mainstay_replica::damage::LostWrites;
use mainstay_storage::{
    NODE_RECORD_FILE, NodeRecord, is_segment_file, is_snapshot_file, is_state_file, keep_copy,
    set_aside,
};
use mainstay_world::{self as world, CrashPoint, NodeEvent};

use crate::{
    events::RepairStep,
    limit::RUNBOOK,
    mode::RepairMode,
    record::{Pending, RepairRecord},
    start::StartRepair,
};

impl StartRepair {
    /// Continues a repair for which the node has restarted: reads the file `repairs`, and sets
    /// files aside if it says so. Returns the options with which the directory is to be opened.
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

    /// The range of committed writes that this node holds and its cluster has lost, if an earlier
    /// run has recorded such a loss.
    #[must_use]
    pub const fn recorded_loss(&self) -> Option<LostWrites> {
        self.record.loss()
    }

    /// Performs the step that this node recorded before it restarted for a repair. The step sets
    /// files aside by renaming them: the snapshot, the log and the snapshot, or all files. Then
    /// this stores the next step, to catch up or to rejoin, and returns the updated record.
    async fn take_pending_step(&self) -> Result<RepairRecord, StartError> {
        // If repairs have been switched off since the step was recorded, log and snapshot stay.
        // Giving up the whole directory is completed in any mode.
        let may_repair = self.options.mode == RepairMode::On;
        let mut record = self.load_record().await?;
        record.pending = match record.pending.take() {
            Some(Pending::SetSnapshotAside) => {
                if may_repair {
                    self.set_files_aside(is_snapshot_file)
                        .await
                        .map_err(StartError::DirectoryWrite)?;
                }
                Some(Pending::CatchUp)
            }
            Some(Pending::SetLogAside { leaves_term }) => {
                if may_repair {
                    Box::pin(self.set_log_aside(leaves_term)).await?;
                }
                Some(Pending::CatchUp)
            }
            Some(Pending::SetDirectoryAside(former)) => {
                // An operator may have put the files of another member here, and those must stay.
                let belongs_to_other_member =
                    self.recorded_member_id().await.is_some_and(|id| id != former.node_id);
                if belongs_to_other_member {
                    None
                } else {
                    self.set_directory_aside().await.map_err(StartError::DirectoryWrite)?;
                    Some(Pending::Rejoin(former))
                }
            }
            // No other step involves setting files aside, so the record stays as it is.
            pending => return Ok(RepairRecord { pending, ..record }),
        };
        record.save(&self.world.log_disk).await.map_err(StartError::DirectoryWrite)?;
        Ok(record)
    }

    /// Reads the file `repairs`. If it is unreadable, a member starts with an empty record. Any
    /// other node must not start: it may have been about to rejoin, and could now found a second
    /// cluster.
    async fn load_record(&self) -> Result<RepairRecord, StartError> {
        match RepairRecord::load(&self.world.log_disk).await {
            Ok(record) => Ok(record),
            Err(_unreadable) if self.recorded_member_id().await.is_some() => {
                Ok(RepairRecord::default())
            }
            Err(error) => {
                let why = format!(
                    "the file repairs cannot be read ({error}), so this node may have been a member \
                     of a cluster; nothing was changed, see {RUNBOOK}"
                );
                Err(StartError::Preparation(why.into()))
            }
        }
    }

    /// The node id in the directory's node record, if that is readable and names a cluster.
    async fn recorded_member_id(&self) -> Option<u64> {
        let record = NodeRecord::load(&self.world.log_disk).await.ok().flatten()?;
        (record.cluster_id != 0).then_some(record.node_id)
    }

    /// Renames the log and snapshot files, so that the start treats them as lost and fetches them
    /// from the other members. The Raft vote is kept.
    ///
    /// `leaves_term` is true if a second node has claimed to lead the term of that vote. This node
    /// cannot follow a second leader in one term, so its vote then moves on to the next term.
    async fn set_log_aside(&self, leaves_term: bool) -> Result<(), StartError> {
        let is_log_or_snapshot = |name: &str| is_segment_file(name) || is_snapshot_file(name);
        self.set_files_aside(is_log_or_snapshot).await.map_err(StartError::DirectoryWrite)?;
        if leaves_term {
            let own = self.member_identity().await?;
            self.survey(&own, None).await?.leave_term().await?;
        }
        Ok(())
    }

    /// Turns the directory into that of a new node, with a random id and no cluster, and
    /// keeps the old files under other names. The new node record is written first, so that after a
    /// crash the directory does not look empty, and the old files cannot be used.
    async fn set_directory_aside(&self) -> io::Result<()> {
        let disk = &self.world.log_disk;
        self.world.buggify.note(|| NodeEvent::DirectoryGivenUp);
        match keep_copy(disk, NODE_RECORD_FILE).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(_) | Err(_) => {}
        }
        let node_id = world::random_u64().max(1);
        let name = self.node.name.clone();
        NodeRecord { node_id, cluster_id: 0, epoch: 0, name, removed: false }.save(disk).await?;
        self.set_files_aside(is_state_file).await
    }

    /// Renames all files whose names match `is_selected`, so that they are kept but no start reads
    /// them.
    async fn set_files_aside(&self, is_selected: fn(&str) -> bool) -> io::Result<()> {
        let mut kept = Vec::new();
        for name in self.world.log_disk.list().await?.iter().filter(|name| is_selected(name)) {
            self.world.buggify.pause(CrashPoint::BeforeSetAside).await;
            kept.push(set_aside(&self.world.log_disk, name).await?);
        }
        if !kept.is_empty() {
            let text = format!("the files are kept as {}", kept.join(", "));
            self.event(RepairStep::Kept, &text);
        }
        Ok(())
    }
}
