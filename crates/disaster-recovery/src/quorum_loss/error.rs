//! Why a cluster cannot be recovered from the given data folders.

use std::{io, path::PathBuf};

use mainstay_consensus::OfflineStateError;
use mainstay_storage::OfflineReadError;
use mainstay_world::FolderError;

use crate::offline::new_cluster::NewFolderError;

/// The recovery was refused or failed. The given folders are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// A folder is in use or cannot be read.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The OS could not start a thread for reading or writing a folder.
    #[error("cannot read {}", path.display())]
    Thread {
        /// The folder.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// A folder is damaged, empty, or has a newer format.
    #[error("{} cannot be recovered from; nothing was changed", path.display())]
    Unreadable {
        /// The folder.
        path: PathBuf,
        /// The reason.
        #[source]
        source: OfflineReadError,
    },
    /// The entries of a folder cannot be applied to a store.
    #[error("{} cannot be recovered from; nothing was changed", path.display())]
    Unusable {
        /// The folder.
        path: PathBuf,
        /// The reason.
        #[source]
        source: OfflineStateError,
    },
    /// The node of a folder was never in a cluster.
    #[error(
        "{} never was in a cluster, so there is nothing to recover; leave it out",
        path.display()
    )]
    NoCluster {
        /// The folder.
        path: PathBuf,
    },
    /// The folders belong to different clusters, or to different epochs of one cluster.
    #[error(
        "{} is of cluster {first_cluster} in epoch {first_epoch}, {} of cluster \
         {other_cluster} in epoch {other_epoch}; give folders of one cluster only",
        first.display(), other.display()
    )]
    OtherCluster {
        /// The first folder.
        first: PathBuf,
        /// Its cluster.
        first_cluster: u64,
        /// Its epoch.
        first_epoch: u64,
        /// The folder that does not match the first one.
        other: PathBuf,
        /// Its cluster.
        other_cluster: u64,
        /// Its epoch.
        other_epoch: u64,
    },
    /// Two folders belong to the same node.
    #[error(
        "{} and {} are of the same node {name}; give one of them",
        first.display(), other.display()
    )]
    SameNode {
        /// One folder.
        first: PathBuf,
        /// The other.
        other: PathBuf,
        /// The node's name.
        name: String,
    },

    /// The new cluster cannot be written.
    #[error(transparent)]
    NewFolder(#[from] NewFolderError),
}
