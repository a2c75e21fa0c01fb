//! What works on the data directories of stopped nodes: checking one, recovering a lost quorum, and
//! writing the directory of a new cluster.
//!
//! ```text
//! check              verifies a data directory completely
//! kept_writes        the writes that a cluster has lost and a directory still has
//! quorum_loss        the state in the directories that are left of a lost majority
//! new_cluster        makes a new cluster of that state, of an archive or of a saved file
//! force_new_cluster  does that at the start of a node, in its own directory
//! new_directory      writes the directory of that cluster
//! exchange           puts it in the place of the node's earlier files
//! ```

pub(crate) mod check;
mod exchange;
pub mod force_new_cluster;
pub(crate) mod kept_writes;
pub(crate) mod new_cluster;
pub(crate) mod new_directory;
pub mod quorum_loss;

use std::{fs, io, path::Path, sync::Arc};

use mainstay_world::{Disk, Owner, ReadOnlyDisk};

use crate::ProgressReporter;

/// Opens the directory read-only.
pub(crate) fn read_only(
    path: &Path,
    progress: &Arc<dyn ProgressReporter>,
) -> io::Result<Arc<dyn Disk>> {
    let progress = Arc::clone(progress);
    let on_read = Arc::new(move |bytes| progress.advance(bytes));
    Ok(Arc::new(ReadOnlyDisk::start(path, "directory-reading", on_read)?))
}

/// The total length of the directory's files, without those that cannot be read.
pub(crate) fn readable_bytes(path: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(path) else { return 0 };
    let files = entries.flatten().filter_map(|entry| entry.metadata().ok());
    files.filter(fs::Metadata::is_file).map(|file| file.len()).sum()
}

/// The user to whom root gives a new directory; `None` if it stays with this process.
fn owner_for(into: &Path, source: Option<&Path>) -> Option<Owner> {
    let owners = [into].into_iter().chain(source).filter_map(Owner::of_nearest);
    owners.filter(|_owner| Owner::of_process().is_root()).find(|owner| !owner.is_root())
}
