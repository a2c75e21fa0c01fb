//! Writes the node record, which says whose directory this is: after damage, if the other files
//! prove the owner, or after the node's removal.

use std::io;

use mainstay_consensus::StartError;
use mainstay_storage::{NODE_RECORD_FILE, NodeRecord, keep_copy};

use crate::{
    events::RepairStep,
    start::{StartRepair, remedy::Outcome, summary},
};

impl StartRepair {
    /// Replaces the damaged or missing node record that has caused `error` by one that is derived
    /// from the other files, and keeps a copy of the old one. Impossible if those files name no
    /// owner.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub async fn rewrite_record(&self, error: &StartError) -> Result<Outcome, StartError> {
        let disk = &self.world.log_disk;
        // One failed read is no damage.
        if NodeRecord::load(disk).await.is_ok() {
            return Ok(Outcome::Applied);
        }
        let Ok(Some(record)) = NodeRecord::derive(disk, &self.node.name).await else {
            return Ok(Outcome::Impossible);
        };
        self.event(RepairStep::Found, &format!("at the start, {}", summary(error)));
        match keep_copy(disk, NODE_RECORD_FILE).await {
            Ok(kept) => {
                self.event(RepairStep::Kept, &format!("{NODE_RECORD_FILE} is kept as {kept}"))
            }
            Err(missing) if missing.kind() == io::ErrorKind::NotFound => {}
            Err(failure) => return Err(StartError::DirectoryWrite(failure)),
        }
        record.save(disk).await.map_err(StartError::DirectoryWrite)?;
        self.event(
            RepairStep::Repaired,
            &format!("{NODE_RECORD_FILE} was written again from the vote"),
        );
        Ok(Outcome::Applied)
    }

    /// Marks the directory as that of a node which its cluster has removed.
    pub(super) async fn record_removal(&self) -> Result<(), StartError> {
        let disk = &self.world.log_disk;
        let record = NodeRecord::load(disk).await?.ok_or(StartError::NoCluster)?;
        NodeRecord { removed: true, ..record }.save(disk).await.map_err(StartError::DirectoryWrite)
    }
}
