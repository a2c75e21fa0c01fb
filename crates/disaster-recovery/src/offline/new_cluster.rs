//! Writes the data folder of a new cluster, completely or not at all.
//!
//! The folder is written under a temporary name next to its final path, read back and compared, and
//! then renamed. So the final path has either the complete folder or none. A failure removes what
//! was written, and what a killed process has left behind is removed by the next one.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_consensus::{MemberRecord, NewCluster, NewClusterError, OfflineState, Seed};
use mainstay_storage::{OfflineReader, StorageOptions};
use mainstay_world::{Buggify, DataDirLock, Disk, FolderError, RealDisk, Scope, free_bytes};

use crate::offline::{Progress, read_only, readable_bytes, sync_parent};

/// The suffix of the new folder's name until it is complete.
const UNFINISHED: &str = ".unfinished";

/// The new folder was not made. Nothing is left of it.
#[derive(Debug, thiserror::Error)]
pub enum NewFolderError {
    /// The path exists.
    #[error("{} exists already; give a folder that does not, with --into", path.display())]
    Exists {
        /// The path.
        path: PathBuf,
    },
    /// The state is larger than the free space.
    #[error(
        "{} has {free} bytes free, and the new cluster needs {needed}; nothing was written, give \
         a folder on a larger disk with --into",
        path.display()
    )]
    NoRoom {
        /// The parent of the new folder.
        path: PathBuf,
        /// The free bytes.
        free: u64,
        /// The bytes of the state.
        needed: u64,
    },
    /// Another process is writing the folder.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The folder cannot be created, renamed or removed.
    #[error("cannot {action} {}; no cluster was made", path.display())]
    Path {
        /// The failed action, as a verb.
        action: &'static str,
        /// The folder.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The new cluster cannot be written.
    #[error("the new cluster cannot be written to {}; no cluster was made", path.display())]
    Write {
        /// The folder.
        path: PathBuf,
        /// The reason.
        #[source]
        source: NewClusterError,
    },
    /// The new folder does not read back as it was written.
    #[error(
        "what was written to {} reads back otherwise; no cluster was made, use another disk",
        path.display()
    )]
    Differs {
        /// The folder.
        path: PathBuf,
    },
}

/// Writes the cluster that `seed` describes into the folder `into`, which must be free.
pub(crate) async fn create(
    into: &Path,
    seed: Seed,
    progress: &Arc<dyn Progress>,
) -> Result<NewCluster, NewFolderError> {
    let unfinished = unfinished_name(into);
    remove_unfinished(&unfinished)?;
    check_room(into, &seed)?;
    let failed = |action| {
        let path = unfinished.clone();
        move |source| NewFolderError::Path { action, path, source }
    };
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&unfinished);
    made.map_err(failed("make"))?;
    let lock = DataDirLock::take(&unfinished)?;
    let written = async {
        let new = write(&unfinished, seed, progress).await?;
        check(&unfinished, &new, progress).await?;
        fs::rename(&unfinished, into).map_err(failed("rename"))?;
        Ok(new)
    };
    let written: Result<_, NewFolderError> = written.await;
    if written.is_err() {
        // The next attempt removes what remains after a failure of this.
        let _removed = fs::remove_dir_all(&unfinished);
    }
    drop(lock);
    let new = written?;
    sync_parent(into).map_err(failed("enter in its folder"))?;
    Ok(new)
}

/// Checks that nothing is at the path.
pub(crate) fn check_is_free(into: &Path) -> Result<(), NewFolderError> {
    match fs::symlink_metadata(into) {
        Ok(_taken) => Err(NewFolderError::Exists { path: into.to_path_buf() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => {
            let path = into.to_path_buf();
            Err(NewFolderError::Path { action: "look for", path, source })
        }
    }
}

/// Checks that a restored cluster can be written to `into`: nothing is there, or an empty folder.
///
/// # Errors
/// [`NewFolderError::Exists`] and others.
pub fn check_destination(into: &Path) -> Result<(), NewFolderError> {
    let is_empty = fs::read_dir(into).is_ok_and(|mut entries| entries.next().is_none());
    if is_empty { Ok(()) } else { check_is_free(into) }
}

/// Checks that the disk has room for the state.
fn check_room(into: &Path, seed: &Seed) -> Result<(), NewFolderError> {
    let around = into.ancestors().skip(1).find(|path| path.is_dir());
    let around = around.unwrap_or_else(|| Path::new("."));
    let needed = seed.store.space().bytes;
    match free_bytes(around) {
        Ok(free) if free < needed => {
            Err(NewFolderError::NoRoom { path: around.to_path_buf(), free, needed })
        }
        // If the free space is unknown, the write itself fails if there is too little.
        _ => Ok(()),
    }
}

fn unfinished_name(into: &Path) -> PathBuf {
    let mut name = into.file_name().map_or_else(OsString::new, OsString::from);
    name.push(UNFINISHED);
    into.with_file_name(name)
}

/// Removes what a killed process left behind that was writing the same folder.
fn remove_unfinished(path: &Path) -> Result<(), NewFolderError> {
    let failed =
        |source| NewFolderError::Path { action: "remove", path: path.to_path_buf(), source };
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries.collect::<io::Result<Vec<_>>>().map_err(failed)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(failed(source)),
    };
    if !entries.iter().all(is_of_a_new_folder) {
        return Err(NewFolderError::Exists { path: path.to_path_buf() });
    }
    // The lock fails if another process is writing the same folder.
    let lock = DataDirLock::take(path)?;
    fs::remove_dir_all(path).map_err(failed)?;
    drop(lock);
    Ok(())
}

/// Whether the file can be one of an unfinished folder. The folder of a node that has run also
/// contains its history.
fn is_of_a_new_folder(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let known = ["LOCK", "folder", "probe"].contains(&name.as_ref())
        || ["folder.", "log-", "vote-", "snapshot-"].iter().any(|kind| name.starts_with(kind));
    known && entry.file_type().is_ok_and(|kind| kind.is_file())
}

async fn write(
    path: &Path,
    seed: Seed,
    progress: &Arc<dyn Progress>,
) -> Result<NewCluster, NewFolderError> {
    let disk = RealDisk::start(path, "new-folder");
    let disk = disk.map_err(|source| {
        let path = path.to_path_buf();
        NewFolderError::Path { action: "write to", path, source }
    })?;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    progress.begin(format!("writing {}", path.display()), seed.store.space().bytes);
    let on_written = |bytes| progress.advance(bytes);
    let writing =
        NewCluster::write(&disk, seed, StorageOptions::default(), Buggify::none(), &on_written);
    let written = Scope::production().run(writing).await;
    progress.end();
    written.map_err(|source| NewFolderError::Write { path: path.to_path_buf(), source })
}

/// Reads the new folder as a node does at its start, and compares the state hash and the members.
async fn check(
    path: &Path,
    new: &NewCluster,
    progress: &Arc<dyn Progress>,
) -> Result<(), NewFolderError> {
    progress.begin(format!("checking {}", path.display()), readable_bytes(path));
    let differs = || NewFolderError::Differs { path: path.to_path_buf() };
    let read = async {
        let disk = read_only(path, progress).map_err(|_no_thread| differs())?;
        let reading = OfflineReader::open(disk).await.map_err(|_unreadable| differs())?;
        OfflineState::of(&reading).await.map_err(|_unusable| differs())
    };
    let read = read.await;
    progress.end();
    let survivor = read?;
    let members: BTreeMap<u64, MemberRecord> = survivor.members;
    if survivor.store.hash() != new.hash || members.keys().ne([&new.node_id]) {
        return Err(differs());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_folder_counts_as_free_and_any_other_as_taken() {
        let folder = tempfile::tempdir().expect("a folder");
        let into = folder.path().join("new");
        assert!(check_is_free(&into).is_ok() && check_destination(&into).is_ok());
        fs::create_dir(&into).expect("is made");
        assert!(matches!(check_is_free(&into), Err(NewFolderError::Exists { .. })));
        assert!(check_destination(&into).is_ok());
        fs::write(into.join("thesis.txt"), b"").expect("is written");
        assert!(matches!(check_destination(&into), Err(NewFolderError::Exists { .. })));
    }
}
