//! Writes the data directory of a new cluster, completely or not at all.
//!
//! The directory is written under a temporary name next to its final path, read back and compared,
//! and then renamed. So the final path has either the complete directory or none. A failure removes
//! what was written, and what a killed process has left behind is removed by the next one.
//!
//! If root writes it, it goes to the user who owns the place where it is written, or else to the owner
//! of the directory that it is made from.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_consensus::{ClusterSeed, NewCluster, NewClusterError, OfflineState};
use mainstay_peer::member_record::MemberRecord;
use mainstay_storage::{NodeRecord, OfflineReader, StorageOptions, is_node_file};
use mainstay_world::{
    Buggify, DataDirError, DataDirLock, DirectoryForOwner, Disk, LOCK_FILE, Owner, ReadOnlyDisk,
    RealDisk, Scope, free_bytes,
};

use crate::{
    ProgressReporter,
    directory_sync::sync_parent,
    offline::{exchange, owner_for, read_only, readable_bytes},
};

/// The suffix of the new directory's name until it is complete.
const UNFINISHED: &str = ".unfinished";

/// Where the files of a new cluster's first node go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// A directory that does not exist, or is empty.
    NewDirectory(PathBuf),
    /// The directory of a stopped node. Its earlier files move to `before-forced-N` in it.
    InPlace(PathBuf),
}

impl Destination {
    /// The directory in which a node keeps its files, whether or not that has any.
    #[must_use]
    pub fn of_node(directory: PathBuf) -> Self {
        // An empty directory may be a mount point, which cannot be replaced.
        if directory.is_dir() { Self::InPlace(directory) } else { Self::NewDirectory(directory) }
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        let (Self::NewDirectory(path) | Self::InPlace(path)) = self;
        path
    }

    /// Checks that a cluster can be written there.
    ///
    /// # Errors
    /// [`NewDirectoryError`]: a new directory has content, or a node is running in place.
    pub fn check(&self) -> Result<(), NewDirectoryError> {
        match self {
            Self::InPlace(path) => Ok(DataDirLock::take_existing(path).map(drop)?),
            Self::NewDirectory(path) if is_empty_directory(path) => Ok(()),
            Self::NewDirectory(path) => check_is_free(path),
        }
    }

    /// The record of the node whose files are there now, if it can be read.
    pub async fn present_node(&self) -> Option<NodeRecord> {
        let Self::InPlace(path) = self else { return None };
        let disk = ReadOnlyDisk::start(path, "directory-reading", Arc::new(|_bytes| {})).ok()?;
        NodeRecord::load(&(Arc::new(disk) as Arc<dyn Disk>)).await.ok()?
    }
}

/// The new cluster was not made. Unless the variant says otherwise, nothing is left of it.
#[derive(Debug, thiserror::Error)]
pub enum NewDirectoryError {
    /// The path exists.
    #[error("{} exists already; give a directory that does not, with --into", path.display())]
    Exists {
        /// The path.
        path: PathBuf,
    },
    /// The state is larger than the free space.
    #[error(
        "{} has {free} bytes free, and the new cluster needs {needed}; nothing was written, give \
         a directory on a larger disk with --into",
        path.display()
    )]
    NoRoom {
        /// The parent of the new directory.
        path: PathBuf,
        /// The free bytes.
        free: u64,
        /// The bytes of the state.
        needed: u64,
    },
    /// Another process is writing the directory.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The directory cannot be created, renamed or removed.
    #[error("cannot {action} {}; no cluster was made", path.display())]
    Path {
        /// The failed action, as a verb.
        action: &'static str,
        /// The directory.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The new cluster is complete, but has not taken the place of the node's files.
    #[error(
        "the new cluster was written, but the files in {} could not be exchanged; nothing is lost, and \
         the node completes that when it starts",
        path.display()
    )]
    Exchange {
        /// The node's directory.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The new cluster cannot be written.
    #[error("the new cluster cannot be written to {}; no cluster was made", path.display())]
    Write {
        /// The directory.
        path: PathBuf,
        /// The reason.
        #[source]
        source: NewClusterError,
    },
    /// The new directory does not read back as it was written.
    #[error(
        "what was written to {} reads back otherwise; no cluster was made, use another disk",
        path.display()
    )]
    Differs {
        /// The directory.
        path: PathBuf,
    },
}

/// Writes the cluster that `seed` describes. `source` is the data directory that it comes from, if any.
pub(crate) async fn create(
    destination: &Destination,
    source: Option<&Path>,
    seed: ClusterSeed,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<NewCluster, NewDirectoryError> {
    let owner = owner_for(destination.path(), source);
    let directory = match destination {
        Destination::NewDirectory(into) => return create_at(into, owner, seed, progress).await,
        Destination::InPlace(directory) => directory,
    };
    let not_exchanged = |source| NewDirectoryError::Exchange { path: directory.clone(), source };
    let _lock = DataDirLock::take_existing(directory)?;
    // An earlier attempt may have been interrupted during its exchange.
    exchange::complete(directory).map_err(not_exchanged)?;
    let new = create_at(&exchange::staging_directory(directory), owner, seed, progress).await?;
    exchange::complete(directory).map_err(not_exchanged)?;
    Ok(new)
}

/// Writes the cluster into the directory `into`, which must be free.
async fn create_at(
    into: &Path,
    owner: Option<Owner>,
    seed: ClusterSeed,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<NewCluster, NewDirectoryError> {
    // Every value file stays open.
    mainstay_world::raise_open_files_limit();
    let unfinished = unfinished_name(into);
    remove_unfinished(&unfinished)?;
    check_room(into, &seed)?;
    let failed = |action| {
        let path = unfinished.clone();
        move |source| NewDirectoryError::Path { action, path, source }
    };
    let directory = DirectoryForOwner::create(&unfinished, owner).map_err(failed("make"))?;
    let lock = DataDirLock::take(&unfinished)?;
    let written = async {
        let new = write(&unfinished, seed, progress).await?;
        check(&unfinished, &new, progress).await?;
        directory.give_to_owner().map_err(failed("change the owner of"))?;
        fs::rename(&unfinished, into).map_err(failed("rename"))?;
        Ok(new)
    };
    let written: Result<_, NewDirectoryError> = written.await;
    if written.is_err() {
        // The next attempt removes what remains after a failure of this.
        let _removed = fs::remove_dir_all(&unfinished);
    }
    drop(lock);
    let new = written?;
    sync_parent(into).map_err(failed("enter in its directory"))?;
    Ok(new)
}

/// Checks that nothing is at the path.
fn check_is_free(into: &Path) -> Result<(), NewDirectoryError> {
    match fs::symlink_metadata(into) {
        Ok(_taken) => Err(NewDirectoryError::Exists { path: into.to_path_buf() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => {
            let path = into.to_path_buf();
            Err(NewDirectoryError::Path { action: "look for", path, source })
        }
    }
}

fn is_empty_directory(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

/// Checks that the disk has room for the state.
fn check_room(into: &Path, seed: &ClusterSeed) -> Result<(), NewDirectoryError> {
    let around = into.ancestors().skip(1).find(|path| path.is_dir());
    let around = around.unwrap_or_else(|| Path::new("."));
    let needed = seed.store.space().bytes;
    match free_bytes(around) {
        Ok(free) if free < needed => {
            Err(NewDirectoryError::NoRoom { path: around.to_path_buf(), free, needed })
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

/// Removes what a killed process left behind that was writing the same directory.
fn remove_unfinished(path: &Path) -> Result<(), NewDirectoryError> {
    let failed =
        |source| NewDirectoryError::Path { action: "remove", path: path.to_path_buf(), source };
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries.collect::<io::Result<Vec<_>>>().map_err(failed)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(failed(source)),
    };
    if !entries.iter().all(is_of_a_new_directory) {
        return Err(NewDirectoryError::Exists { path: path.to_path_buf() });
    }
    // The lock fails if another process is writing the same directory.
    let lock = DataDirLock::take(path)?;
    fs::remove_dir_all(path).map_err(failed)?;
    drop(lock);
    Ok(())
}

/// Whether the file can be one of an unfinished directory. The directory of a node that has run also
/// contains its history.
fn is_of_a_new_directory(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let known = name == LOCK_FILE || is_node_file(&name);
    known && entry.file_type().is_ok_and(|kind| kind.is_file())
}

async fn write(
    path: &Path,
    seed: ClusterSeed,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<NewCluster, NewDirectoryError> {
    let disk = RealDisk::start(path, "new-directory");
    let disk = disk.map_err(|source| {
        let path = path.to_path_buf();
        NewDirectoryError::Path { action: "write to", path, source }
    })?;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    progress.begin(format!("writing {}", path.display()), seed.store.space().bytes);
    let on_written = |bytes| progress.advance(bytes);
    let writing =
        NewCluster::write(&disk, seed, StorageOptions::default(), Buggify::none(), &on_written);
    let written = Scope::production().run(writing).await;
    progress.end();
    written.map_err(|source| NewDirectoryError::Write { path: path.to_path_buf(), source })
}

/// Reads the new directory as a node does at its start, and compares the state hash and the members.
async fn check(
    path: &Path,
    new: &NewCluster,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<(), NewDirectoryError> {
    progress.begin(format!("checking {}", path.display()), readable_bytes(path));
    let differs = || NewDirectoryError::Differs { path: path.to_path_buf() };
    let read = async {
        let disk = read_only(path, progress).map_err(|_no_thread| differs())?;
        let reading = OfflineReader::open(disk).await.map_err(|_unreadable| differs())?;
        let state = OfflineState::of(&reading).await.map_err(|_unusable| differs())?;
        let verified = state.verify_values().await;
        verified.map(|()| state).map_err(|_damaged| differs())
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
    use std::assert_matches;

    use super::*;

    #[test]
    fn an_empty_directory_counts_as_free_and_any_other_as_taken() {
        let directory = tempfile::tempdir().expect("a directory");
        let into = directory.path().join("new");
        let destination = Destination::NewDirectory(into.clone());
        assert!(check_is_free(&into).is_ok() && destination.check().is_ok());
        fs::create_dir(&into).expect("is made");
        assert_matches!(check_is_free(&into), Err(NewDirectoryError::Exists { .. }));
        assert!(destination.check().is_ok());
        fs::write(into.join("thesis.txt"), b"").expect("is written");
        assert_matches!(destination.check(), Err(NewDirectoryError::Exists { .. }));
    }
}
