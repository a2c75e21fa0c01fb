//! Adds the way out to the error of a start that its files make impossible.

use std::{path::Path, sync::Arc};

use mainstay_consensus::StartError;
use mainstay_storage::OpenError;
use mainstay_world::with_causes;

use crate::{
    limit::RUNBOOK,
    mode::RepairMode,
    salvage::{Salvage, SalvageError},
    start::{StartRepair, remedy::StartDamage},
};

impl StartRepair {
    /// Adds advice to the `error` of a start that cannot be repaired: the last intact revision in
    /// `data_dir`, and the command that recovers it. An error that is not about the files is
    /// returned unchanged.
    pub async fn explain(&self, error: StartError, data_dir: &Path) -> StartError {
        let is_file_problem = StartDamage::of(&error).is_some()
            || matches!(
                error,
                StartError::Unrepaired { .. } | StartError::Storage(OpenError::Foreign { .. })
            );
        // `OtherNode` means that the node record names another node. Either the operator chose the
        // wrong directory, or that one file is misplaced and so differs from the other files.
        let may_be_file_problem = is_file_problem || matches!(error, StartError::OtherNode { .. });
        if !may_be_file_problem {
            return error;
        }
        let way_out = match Salvage::of(Arc::clone(&self.world.snapshot_disk)).await {
            // The directory is intact and simply belongs to another node, so nothing needs
            // recovery.
            Ok(salvage) if salvage.damage.is_empty() && !is_file_problem => return error,
            Ok(salvage) => way_out(&salvage, data_dir, self.options.mode),
            Err(nothing @ SalvageError::NothingIntact { .. }) => {
                format!("In this directory {nothing}")
            }
            Err(_unreadable) => return error,
        };
        let report =
            format!("{}. No data was truncated or deleted. {way_out}", with_causes(&error));
        StartError::Unrepaired { report }
    }
}

/// Tells the operator how far the data in `data_dir` is intact, and how to get the node running
/// again: with the help of the other members if it has any, or else by `mainstay recover`.
fn way_out(salvage: &Salvage, data_dir: &Path, mode: RepairMode) -> String {
    let revision = salvage.state.store.revision();
    let values = match salvage.lost_keys.len() {
        0 => String::new(),
        1 => ", but for the value of one key".to_owned(),
        keys => format!(", but for the values of {keys} keys"),
    };
    let condition = match (salvage.state.members.len(), mode) {
        (0 | 1, _) => "",
        (_, RepairMode::On) => {
            "If the other members have a quorum, let this node join them with an empty directory; if not, "
        }
        (_, _) => {
            "If the other members run, start this node with repair = \"on\" to get the rest from them; if not, "
        }
    };
    format!(
        "Revisions up to {revision} are intact{values}. {condition}`mainstay recover --data-dir {} \
         --accept-loss` makes a new cluster from them, and gives up later ones; see {RUNBOOK}",
        data_dir.display()
    )
}
