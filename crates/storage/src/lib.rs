//! The write-ahead log, the vote and the snapshots of a node, on a [`mainstay_world::Disk`].
//!
//! A writer task takes all pending records, writes them as one frame into a preallocated segment,
//! syncs once, and then calls all callbacks (group commit). A second task, the preallocator, keeps
//! the next segment ready. Snapshots are separate files, written through a second I/O queue of the
//! disk. At start, everything is read and verified, and the end of the log is made durable again
//! before its content is reported.
//!
//! Invariants:
//!
//! - a callback is called, and a call returns, only when the requested change is durable
//! - acknowledged data survives any power loss that the disk itself survives
//! - after a failed write or sync, a file is never written to again
//! - damaged data is never returned, and never treated as a torn write if there is proof that it
//!   was synced
//! - a full disk is not a failure: storage waits for room, and likewise for descriptors and memory
//!
//! This crate knows index, term and bytes; it knows no Raft library, commands or network.
//! `docs/internals/storage-format.md` specifies all file formats.
//!
//! | module | what it holds |
//! |---|---|
//! | `storage` | [`Storage`], the handle, opening it, and the scrub of its files |
//! | `wal` | the log: its formats, its writer and readers, and recovery after a crash |
//! | `vote`, `snapshot` | the other two kinds of Raft's state, each in its own files |
//! | `values` | the files of the values that are not in memory, which snapshots refer to |
//! | `data_dir` | whose directory it is, which files it has, its repair, reading it without a node |
//! | `disk`, `identity`, `error` | what all files share: retries, headers, kinds of failure |
//!
//! Start reading at [`Storage`], then `wal/writer.rs`, then `wal/recovery.rs`.

mod data_dir;
mod disk;
mod entry;
mod error;
mod identity;
mod options;
mod snapshot;
mod storage;
mod values;
mod vote;
mod wal;

pub use data_dir::address_changes::{AddressChange, FILE_NAME as ADDRESS_CHANGES_FILE};
pub use data_dir::damaged::{DamagedDirectory, SurveyOptions};
pub use data_dir::entry_names;
pub use data_dir::evidence::{
    count_kept_files, keep_copy, keep_first_copy, set_aside, trim_kept_files,
};
pub use data_dir::inventory::{
    NODE_RECORD_FILE, is_node_file, is_segment_file, is_snapshot_file, is_state_file,
    remove_unrecorded_files,
};
pub use data_dir::markers::Marker;
pub use data_dir::node_record::{NODE_NAME_BYTES_MAX, NodeRecord, NodeRecordError};
pub use data_dir::offline_reader::{OfflineReadError, OfflineReader};
pub use data_dir::peer_secret::{FILE_NAME as PEER_SECRET_FILE, PeerSecret};
pub use data_dir::repair_record::{
    REPAIR_RECORD_BYTES_MAX, load_repair_record, save_repair_record,
};
pub use entry::{LogEntry, LogPosition};
pub use error::corruption::{Corruption, DamagedRange};
pub use error::failure::{FreeSpaceState, StorageFailure};
pub use error::open::{FileAction, OpenError};
pub use identity::{ForeignFileError, Identity};
pub use options::{StorageOptions, ValueOptions};
pub use snapshot::SnapshotInfo;
pub use snapshot::format::{SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_META_BYTES_MAX, SnapshotFormat};
pub use snapshot::reader::{SnapshotReadError, SnapshotReader};
pub use snapshot::writer::{SnapshotTarget, SnapshotWriter};
pub use storage::missing_files::MissingFile;
pub use storage::open::RecoveredState;
pub use storage::replace::SnapshotPin;
pub use storage::scrub::{FileScrub, FileScrubError, ScrubbedFiles};
pub use storage::{ENTRY_BYTES_MAX, Storage, SyncProgress};
pub use values::writer::ValueWriter;
pub use values::{
    DeviceReader, ValueExtent, ValueFile, ValueFileStats, ValueFiles, value_file_id,
    value_file_name,
};
pub use vote::Vote;
pub use wal::known_terms::{KnownTerms, TermSpan};
pub use wal::reader::ReadError;
pub use wal::recovery::TornTail;
pub use wal::recovery::replace_log::RepairedLog;
pub use wal::sync_stats::SyncStats;
pub use wal::write_queue::SyncCallback;
