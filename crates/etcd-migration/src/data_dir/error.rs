//! Why a node does not start in a data directory of etcd, and the way on.

use std::{
    io,
    path::{Path, PathBuf},
};

use mainstay_consensus::NewClusterError;
use mainstay_kv::Settings;

/// Why a node does not start in a data directory of etcd. etcd's files are unchanged in every case.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConversionError {
    /// The node was not told to convert it.
    #[error(
        "{} is a data directory of etcd, and nothing was changed; to take that member's place with \
         its data, start `mainstay etcd` with etcd's flags, or add --etcd-data convert; for a new \
         cluster, name another directory",
        directory.display()
    )]
    NotAllowed {
        /// The data directory.
        directory: PathBuf,
    },
    /// Another process has locked one of etcd's files.
    #[error(
        "{} is locked by a running etcd; stop that with SIGTERM, wait until it has ended, and start \
         this node again",
        path.display()
    )]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// A file cannot be read.
    #[error("{} cannot be read", path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// The directory has etcd's database without its log.
    #[error(
        "{} has no log of etcd, so the member's id and its last writes are unknown; if etcd ran \
         with --wal-dir, give this node and `etcdutl snapshot restore` the same flag; to use the database \
         alone, run `mainstay restore --from member/snap/db` into another directory",
        path.display()
    )]
    NoLog {
        /// The directory of the log.
        path: PathBuf,
    },
    /// The log is not the one from which the database was written.
    #[error(
        "etcd's log in {} does not belong to {}: {why}; nothing was changed; if etcd ran with \
         --wal-dir, give this node the same flag; otherwise replace this member under etcd (etcdctl \
         member remove and add), or restore a snapshot, with that flag if there is one",
        log.display(),
        database.display()
    )]
    LogMismatch {
        /// The directory of the log.
        log: PathBuf,
        /// The database.
        database: PathBuf,
        /// How they contradict each other.
        why: String,
    },
    /// One of etcd's files is damaged or missing.
    #[error(
        "etcd's {} cannot be converted: {why}; replace this member under etcd (etcdctl member \
         remove and add), or restore a snapshot, and then start this node again",
        path.display()
    )]
    Damaged {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A version of a key that no setting allows.
    #[error(
        "etcd's key \"{key}\" has {key_bytes} bytes and at revision {revision} a value of \
         {value_bytes}, and a cluster holds at most {} and {}; start etcd again, delete or shorten \
         such keys, and compact the history",
        Settings::KEY_BYTES_MAX,
        Settings::VALUE_BYTES_MAX
    )]
    TooLarge {
        /// The beginning of the key, escaped.
        key: String,
        /// Its length.
        key_bytes: usize,
        /// The length of the value.
        value_bytes: usize,
        /// The revision that wrote it.
        revision: u64,
    },
    /// An entry that may have been acknowledged cannot be applied, and no other member has it.
    #[error(
        "entry {index} of etcd's log in {} is in no member's database, and only etcd can apply it: \
         its outcome depends on etcd's release, or etcd was killed while it installed a snapshot; \
         start etcd again on a majority of the members, this one included, write a key, and stop it \
         with SIGTERM",
        directory.display()
    )]
    LogAhead {
        /// The data directory.
        directory: PathBuf,
        /// The first such entry.
        index: u64,
    },
    /// The member is not in etcd's cluster any more.
    #[error(
        "the member {member_id:x} of {} is not in etcd's cluster any more; move the directory away, \
         and add this node as a new member",
        directory.display()
    )]
    NotAMember {
        /// The data directory.
        directory: PathBuf,
        /// etcd's id of the member.
        member_id: u64,
    },
    /// The node was told to found a cluster alone with the data of one of several members.
    #[error(
        "force_new_cluster is refused, because {} is not converted yet and its cluster has other \
         members; start etcd there once with --force-new-cluster, stop it with SIGTERM, and start \
         this node without the option",
        directory.display()
    )]
    Forced {
        /// The data directory.
        directory: PathBuf,
    },
    /// The same data gave another state here than on a peer.
    #[error(
        "etcd's data gives another state here than on {peer}; run the same version of Mainstay on \
         all members"
    )]
    Mismatch {
        /// That peer.
        peer: String,
    },
    /// The cluster has started, and this directory has no part in it.
    #[error(
        "{peer} already runs the converted cluster, and {} lacks this member's files of it, so \
         etcd's data there may be outdated; to keep that cluster, remove this member from it and add \
         it again with an empty directory; to convert anew, stop all members and run `mainstay \
         revert-etcd --later-writes discard` on each",
        directory.display()
    )]
    AlreadyRunning {
        /// The data directory.
        directory: PathBuf,
        /// A member that runs.
        peer: String,
    },
    /// etcd's database has changed since the conversion, or was put back.
    #[error(
        "etcd has run on {} since it was converted, or a backup was copied into `member/snap`, and \
         each of the two may have writes that the other lacks; to go on with etcd's data, run \
         `mainstay revert-etcd --later-writes discard` on every member; to go on with Mainstay's, \
         move `member/snap` away",
        directory.display()
    )]
    EtcdRanAgain {
        /// The data directory.
        directory: PathBuf,
    },
    /// The directory has etcd's files, and those of a node that was not converted from them.
    #[error(
        "{} has etcd's files, and those of a Mainstay node that was not converted from them; to go \
         on with etcd's data, run `mainstay revert-etcd --later-writes discard`; to go on with \
         Mainstay's, move `member/snap` away",
        directory.display()
    )]
    Unrelated {
        /// The data directory.
        directory: PathBuf,
    },
    /// The directory was converted, and has lost the node's files.
    #[error(
        "{} was converted from etcd, and Mainstay's files with the writes since then are missing; \
         remove this member and add it again with an empty directory; to convert etcd's older data \
         again, run `mainstay revert-etcd --later-writes discard` on every member",
        directory.display()
    )]
    Lost {
        /// The data directory.
        directory: PathBuf,
    },
    /// The file that records the conversion cannot be used.
    #[error(
        "{} is damaged or of a newer version; if this node has served, remove that file; \
         otherwise run `mainstay revert-etcd --later-writes discard`",
        path.display()
    )]
    Marker {
        /// The file.
        path: PathBuf,
    },
    /// The node's own files cannot be written.
    #[error(
        "the conversion of {} is unfinished, and the next start resumes it; it needs as much free \
         space as etcd's database has",
        directory.display()
    )]
    Write {
        /// The data directory.
        directory: PathBuf,
        /// What cannot be written.
        #[source]
        source: NewClusterError,
    },
}

impl ConversionError {
    pub(super) fn reading(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Read { path: path.to_path_buf(), source }
    }

    pub(super) fn writing(data_dir: &Path, what: &'static str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Write {
            directory: data_dir.to_path_buf(),
            source: NewClusterError::Write { what, source },
        }
    }

    pub(super) fn damaged(path: &Path, why: impl ToString) -> Self {
        Self::Damaged { path: path.to_path_buf(), why: why.to_string() }
    }
}
