//! Why a node could not start, or could not go on.

use std::{io, path::PathBuf};

use mainstay_consensus::StartError;
use mainstay_etcd_migration::data_dir::layout::LayoutError;
use mainstay_monitoring::ReceiverError;
use mainstay_service::ProtectionError;
use mainstay_tls::TlsError;
use mainstay_world::{DataDirError, TaskFailure};

use crate::join::JoinError;

/// The node could not start, or a task that it cannot do without has failed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The data directory cannot be locked or used.
    #[error("the data directory cannot be used")]
    DataDir(#[from] DataDirError),
    /// The data directory is etcd's, and is not converted.
    #[error(transparent)]
    EtcdData(#[from] mainstay_etcd_migration::data_dir::ConversionError),
    /// etcd cannot be kept out of the data directory.
    #[error(transparent)]
    EtcdFence(#[from] mainstay_etcd_migration::data_dir::fence::FenceError),
    /// The disk thread could not be started.
    #[error("the disk thread of {directory} could not be started")]
    Disk {
        /// The data directory.
        directory: String,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The files of a removed node could not be set aside.
    #[error(
        "the cluster removed this node, and the files in {directory} could not be set aside; move them \
         away, and start the node again"
    )]
    SetAside {
        /// The data directory.
        directory: String,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The object store of the archive cannot be opened.
    #[error("the archive cannot be used")]
    Archive(#[from] mainstay_disaster_recovery::store_url::OpenError),
    /// The archive failed a check. A node would start, and could not archive.
    #[error("the archive at {location} cannot be used: {why}")]
    ArchiveCheck {
        /// Where it is.
        location: String,
        /// What has failed.
        why: String,
    },
    /// An address is in use.
    #[error(
        "{address} is in use by another process; stop that process, or choose another {option}"
    )]
    AddressInUse {
        /// The option that contains the address.
        option: &'static str,
        /// The address.
        address: String,
    },
    /// The node cannot listen on an address.
    #[error("cannot listen on {address} (option {option})")]
    Bind {
        /// The option that contains the address.
        option: &'static str,
        /// The address.
        address: String,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The files for TLS cannot be used.
    #[error("TLS cannot be served")]
    Tls(#[from] TlsError),
    /// A webhook or the collector of traces cannot be set up.
    #[error(transparent)]
    Receiver(#[from] ReceiverError),
    /// The limits in the configuration contradict each other.
    #[error(transparent)]
    Protection(#[from] ProtectionError),
    /// The user for the witness cannot be read.
    #[error("{} (option witness_user_file) cannot be used: {why}", path.display())]
    WitnessUser {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// Consensus could not start.
    #[error("the node cannot start")]
    Start(#[from] StartError),
    /// The node is a restored cluster that has found another one in its place.
    #[error(transparent)]
    Superseded(StartError),
    /// The node could not join the cluster.
    #[error("the node cannot join")]
    Join(#[from] JoinError),
    /// A critical task has failed, which is a bug. A supervisor should restart the node.
    #[error(
        "{0}, so the node has ended. Keep its data directory, start it again, and report this bug \
         with the log"
    )]
    Task(TaskFailure),
}

impl From<LayoutError> for RunError {
    fn from(error: LayoutError) -> Self {
        Self::Start(StartError::Preparation(Box::new(error)))
    }
}
