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
    /// Repairs the node record, the file that says which node owns the directory. `error` has
    /// reported it as damaged or missing. The new record is derived from the other files, and a
    /// copy of the old one is kept. Returns [`Outcome::Impossible`] if none can be derived.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub async fn rewrite_record(&self, error: &StartError) -> Result<Outcome, StartError> {
        let disk = &self.world.log_disk;
        // If a second read succeeds, the error was transient, and the start can be tried again.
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
