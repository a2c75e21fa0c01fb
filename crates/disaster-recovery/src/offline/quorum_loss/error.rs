//! Why a cluster cannot be recovered from the given data directories.

use std::{io, path::PathBuf};

use mainstay_consensus::OfflineStateError;
use mainstay_repair::SalvageError;
use mainstay_storage::OfflineReadError;
use mainstay_world::DataDirError;

use crate::offline::new_directory::NewDirectoryError;

/// A recovery, or the check of a directory, was refused or failed. The given directories are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A directory is in use or cannot be read.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The OS could not start a thread for reading or writing a directory.
    #[error("cannot read {}", path.display())]
    Thread {
        /// The directory.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// A directory is damaged, empty, or has a newer format.
    #[error("{} cannot be recovered from; nothing was changed", path.display())]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// The reason.
        #[source]
        source: OfflineReadError,
    },
    /// The entries of a directory cannot be applied to a store.
    #[error("{} cannot be recovered from; nothing was changed", path.display())]
    Unusable {
        /// The directory.
        path: PathBuf,
        /// The reason.
        #[source]
        source: OfflineStateError,
    },
    /// Nothing of a damaged directory can be used.
    #[error("{} cannot be recovered from; nothing was changed", path.display())]
    NotSalvaged {
        /// The directory.
        path: PathBuf,
        /// The reason.
        #[source]
        source: SalvageError,
    },
    /// The node of a directory was never in a cluster.
    #[error(
        "{} never was in a cluster, so there is nothing to recover; leave it out",
        path.display()
    )]
    NoCluster {
        /// The directory.
        path: PathBuf,
    },
    /// The directories belong to different clusters, or to different epochs of one cluster.
    #[error(
        "{} is of cluster {first_cluster} in epoch {first_epoch}, {} of cluster \
         {other_cluster} in epoch {other_epoch}; give directories of one cluster only",
        first.display(), other.display()
    )]
    OtherCluster {
        /// The first directory.
        first: PathBuf,
        /// Its cluster.
        first_cluster: u64,
        /// Its epoch.
        first_epoch: u64,
        /// The directory that does not match the first one.
        other: PathBuf,
        /// Its cluster.
        other_cluster: u64,
        /// Its epoch.
        other_epoch: u64,
    },
    /// Two directories belong to the same node.
    #[error(
        "{} and {} are of the same node {name}; give one of them",
        first.display(), other.display()
    )]
    SameNode {
        /// One directory.
        first: PathBuf,
        /// The other.
        other: PathBuf,
        /// The node's name.
        name: String,
    },

    /// The new cluster cannot be written.
    #[error(transparent)]
    NewDirectory(#[from] NewDirectoryError),
}

impl RecoveryError {
    /// Whether the directory was never that of a cluster's node, and so has no writes.
    #[must_use]
    pub const fn is_without_data(&self) -> bool {
        matches!(
            self,
            Self::NoCluster { .. }
                | Self::Unreadable { source: OfflineReadError::Empty, .. }
                | Self::NotSalvaged { source: SalvageError::Files(OfflineReadError::Empty), .. }
        )
    }

    /// Whether a running process has locked the directory. Its content was not read then.
    #[must_use]
    pub const fn is_in_use(&self) -> bool {
        matches!(self, Self::Directory(DataDirError::InUse { .. }))
    }

    /// Whether a directory has files that a start would refuse.
    pub(super) const fn is_of_files(&self) -> bool {
        match self {
            Self::Unreadable { source, .. } => !matches!(source, OfflineReadError::Empty),
            Self::Unusable { source, .. } => source.is_damage(),
            _ => false,
        }
    }
}
