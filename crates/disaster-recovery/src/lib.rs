//! The continuous archive of a cluster in an object store: the *chain*.
//!
//! Backup, point-in-time restore, replication to another site and fencing all build on it. A chain
//! belongs to one cluster in one epoch and consists of:
//!
//! - *segments*, numbered from 1 without gaps, each with the committed entries that follow the
//!   previous one, or with the mark END, after which the cluster must not write any more
//! - *bases*, snapshots of the store, from which a restore starts
//!
//! Every object is written with a create-only put and never changes. That is all the coordination
//! there is: a writer that finds a number taken reads that segment and continues after it. So it is
//! safe if several nodes archive at once, if a deposed leader has not noticed it yet, and if a put
//! takes effect long after its sender has given up.
//!
//! ```text
//! sites          a standby site, failover and switchover
//! lineage        how chains follow each other
//! keeper         writes segments on the leader, follows the chain on the other nodes
//! housekeeping   writes bases and deletes what is not needed any more
//! retention      decides what that is
//! audit          whether the objects are there that a restore needs
//! site_record    which cluster archives here as which site
//! archive        reads and writes the objects of one chain
//! listing        finds them
//! restore        the state at any point, checked against the recorded hashes
//! verification   whether everything in an archive can be restored
//! history        all chains of a cluster, for commands that read them
//! encryption     encrypts objects and saved snapshots
//! snapshot_file  the whole state in one file
//! segment, base  the formats of the objects
//! names          their names
//! ```
//!
//! The crate serves no requests.
//!
//! Start reading at [`Archive`] and [`Segment`].

mod archive;
mod archiver;
mod drills;
mod encryption;
mod offline;
mod offline_check;
pub mod quorum_loss;
mod restore;
mod sabotage;
mod sites;
mod snapshot_file;

pub use archive::{
    Archive, ArchiveError, BaseReader,
    base::{Base, BasePart},
    digest::Digest,
    object_frame::ObjectFault,
    object_names::BaseName,
    point::{Point, StoreState},
    retention::RetentionRule,
    segment::{Content, End, EndKind, Segment},
};
pub use archiver::{
    ARCHIVE_INTERVAL_DEFAULT, Archiver, base_writer::BaseError, shared_state::ArchiverTask,
    status::ArchiveStatus,
};
pub use drills::{DrillMonitor, RestoreDrills, run_switchover_drills};
pub use encryption::{
    CLEAR_ENTRY, DecryptError, Decryptor, ENCRYPTED_HEAD_LEN, ENCRYPTED_SNAPSHOT_MAGIC,
    EncryptedStore, Encryptor, KeyFile, KeyFileError, KeyId, Keys, KeysError,
};
pub use mainstay_consensus::{MemberRecord, NewCluster};
pub use offline::{
    Progress,
    new_cluster::{NewFolderError, check_place},
};
pub use offline_check::{Examination, ExaminationError};
pub use restore::{
    Failure, Nearest, OnProgress, RestoreFailure, RestoreProgress, Restored, Target, restore,
    restored_cluster::{Restoration, SourceKind, Summary, verify_archive},
    saved_file::{
        ReadEtcdDatabase, SavedFileError, SavedFileKind, SavedState, SnapshotStatus,
        snapshot_status,
    },
    source::{ClusterName, Source, SourceError},
    verification::{Verification, verify},
};
pub use sites::{
    FailoverMode, Findings, Order, OrderError, PERMIT_TTL_DEFAULT, Permit, PermitChange, Plan,
    SiteReport, Sites, SitesTask, Witness, WitnessClient, WitnessError, WitnessState,
};
pub use snapshot_file::{
    SNAPSHOT_FILE_MAGIC, SnapshotFileFault, SnapshotFileHead, SnapshotFilePart, SnapshotFileReader,
    SnapshotFileWriter,
};
