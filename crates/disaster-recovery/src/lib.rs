//! Disaster recovery: archive, restore, recovery of a lost quorum, standby sites and drills.
//!
//! Backup, point-in-time restore, replication to another site and fencing all build on the *chain*,
//! the continuous archive of one cluster in one epoch in an object store. It consists of:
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
//! Each module imports only those above it in this list:
//!
//! ```text
//! directory_sync  makes the creation of a file durable
//! store_url       opens an object store by its URL
//! encryption      encrypts objects and saved snapshots; key files
//! archive         the objects of a chain: formats, names, listing, inventory, retention
//! restore         the state at any point of an archive's time line, or of a saved file
//! offline         stopped nodes: checking a directory, a lost quorum, making a new cluster
//! archiver        the task that writes the chain on the leader, and follows it on other nodes
//! sites           a standby site, failover and switchover, and the stored rules of the pair
//! jobs            drills, and the child process that reads the archive for a running node
//! ```
//!
//! The crate serves no requests.
//!
//! Start reading at [`Archive`] and [`Segment`], then [`Archiver`] and [`Sites`].

mod archive;
mod archiver;
mod directory_sync;
mod encryption;
mod jobs;
mod offline;
mod restore;
mod sites;
pub mod store_url;

pub(crate) use archive::survey::ArchiveSurvey;
pub use archive::{
    Archive, ArchiveError, BaseReader,
    base::{BaseSnapshot, BaseSnapshotPart},
    digest::Digest,
    log_copy::ArchivedLogCopy,
    object_frame::InvalidObject,
    object_names::BaseSnapshotName,
    point::{RestorePoint, StoreFingerprint},
    retention::RetentionRule,
    rules_record::InheritedRules,
    segment::{ChainEnd, ChainEndKind, Segment, SegmentContent},
    snapshot_file::{
        SNAPSHOT_FILE_MAGIC, SnapshotFileError, SnapshotFileHead, SnapshotFilePart,
        SnapshotFileReader, SnapshotFileWriter,
    },
};
pub use archiver::{
    ARCHIVE_INTERVAL_DEFAULT, Archiver, BOUNDED_INTERVAL_MAX, base_writer::BaseWriteError,
    shared_state::ArchiverOptions, status::ArchiveStatus,
};
pub use encryption::{
    CLEAR_ENTRY, DecryptError, Decryptor, ENCRYPTED_HEAD_LEN, ENCRYPTED_SNAPSHOT_MAGIC,
    EncryptedStore, EncryptionKeys, Encryptor, KeyFile, KeyFileError, KeyId, KeyParseError,
};
pub use jobs::{
    archive_reader::{
        ArchiveMessage, ArchiveReader, ArchiveReaderOptions, ArchiveTask, PastPoint,
        run_archive_reader,
    },
    drills::{DrillMonitor, RestoreDrills, run_switchover_drills},
};
pub use mainstay_consensus::NewCluster;
pub use mainstay_kv::FailoverMode;
pub use mainstay_peer::member_record::MemberRecord;
pub use mainstay_site_roles::{Order as RoleChange, PERMIT_TTL_DEFAULT, Phase, WitnessState};
pub use offline::{
    check::OfflineCheck,
    force_new_cluster,
    kept_writes::{KeptWrites, KeptWritesError},
    new_cluster::{Loss, LossNotAccepted, NewClusterPlan, OwnArchive, PlanError, Sources, Wanted},
    new_directory::{Destination, NewDirectoryError},
    quorum_loss::{
        self,
        old_members::{OldMemberFindings, OldMembers, RunningMember},
    },
};
pub(crate) use restore::used_numbers::UsedNumbers;
pub use restore::{
    NearestRestorePoints, ProgressCallback, ProgressReporter, RestoreFailure, RestoreFailureCause,
    RestoreProgress, RestoreTarget, RestoredState,
    contents::{ArchiveContents, LostWritesCursor, lost_archive_end},
    findings::{ArchiveFindings, OriginalArchive, TimeLineEnd},
    founding::{Founder, FoundingObstacle},
    restore, restore_within,
    restored_cluster::{RestoreSourceKind, RestoreSummary, RestoredCluster, verify_archive},
    saved_file::{
        ReadEtcdDatabase, SavedFileError, SavedFileKind, SnapshotFileContent, SnapshotStatus,
        TrimValues, snapshot_status,
    },
    scratch::ValueScratch,
    source::{ClusterName, RestoreSource, SourceError},
    time_line::TimeLines,
    verification::{ArchiveVerification, verify},
};
pub use sites::{
    CheckedOrder, RoleChangeError, RoleChangePlan, SiteObservations, Sites, SitesOptions,
    WitnessError,
    pair::{PairChange, PairChangeError, PairHandle, unmet_protections},
};
