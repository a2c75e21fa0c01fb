//! Finds, locks and reads the files of an etcd member. They are opened for reading only.

use std::{
    fs::{File, TryLockError},
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use mainstay_etcd_protocol::etcdserverpb::{AlarmMember, AlarmType};
use mainstay_kv::Settings;
use prost::Message as _;
use rustix::{
    fs::{FlockOperation, fcntl_lock},
    io::Errno,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    bbolt::{FileBytes, FileReader, ReadError},
    data_dir::{
        error::ConversionError,
        members::Members,
        progress::DatabasePosition,
        steps,
        wal::{self, Log},
    },
    db_file::reader::{
        SavedDatabaseError,
        contents::{self, Tables, Version},
        entries, number, value,
    },
};

/// The node's file that records how far a conversion has come.
pub(super) const MARKER: &str = "etcd-conversion";

/// The directory with all of etcd's files, and what it contains.
pub(super) const MEMBER: &str = "member";
pub(super) const DATABASE: &str = "member/snap/db";
const SNAPSHOTS: &str = "member/snap";
pub(super) const LOG: &str = "member/wal";

/// The beginning of a database that has both meta pages, whatever their size.
const HEAD_BYTES: u64 = 128 * 1024;

/// The largest file of the log or of a snapshot; etcd starts a new log file after 64 MB.
const FILE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// How much of a key an error shows.
const KEY_SHOWN_BYTES: usize = 60;

/// The files of a member. No etcd can open the database while this exists.
#[derive(Debug)]
pub(super) struct EtcdFiles {
    data_dir: PathBuf,
    log_dir: PathBuf,
    database: Arc<File>,
}

/// What is read from the database.
pub(super) struct Database {
    pub(super) position: DatabasePosition,
    pub(super) members: Members,
    pub(super) alarms: Vec<AlarmMember>,
    /// The 5 of the cluster version 3.5; a restored database may have none.
    pub(super) minor_version: Option<u8>,
    pub(super) tables: Tables,
    pub(super) versions: Vec<Version>,
}

impl EtcdFiles {
    pub(super) fn has_database(data_dir: &Path) -> Result<bool, ConversionError> {
        exists(&data_dir.join(DATABASE))
    }

    /// Opens and locks the database, if no etcd uses it or the log.
    pub(super) fn open(data_dir: &Path) -> Result<Self, ConversionError> {
        let path = data_dir.join(DATABASE);
        if !exists(&path)? {
            return Err(ConversionError::damaged(&path, "it is missing"));
        }
        let database = File::open(&path).map_err(ConversionError::reading(&path))?;
        match database.try_lock_shared() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(ConversionError::InUse { path }),
            Err(TryLockError::Error(source)) => return Err(ConversionError::Read { path, source }),
        }
        let (data_dir, database) = (data_dir.to_path_buf(), Arc::new(database));
        Self { log_dir: data_dir.join(LOG), data_dir, database }.unless_log_is_used()
    }

    /// Reads the log in `wal_dir`, if that is given, as etcd does with `--wal-dir`.
    pub(super) fn with_wal_dir(self, wal_dir: Option<&Path>) -> Result<Self, ConversionError> {
        match wal_dir {
            Some(wal_dir) => Self { log_dir: wal_dir.to_path_buf(), ..self }.unless_log_is_used(),
            None => Ok(self),
        }
    }

    /// The database is unlocked for a moment when etcd replaces it, the end of the log never.
    fn unless_log_is_used(self) -> Result<Self, ConversionError> {
        let names = names(&self.log_dir)?;
        if let Some(newest) = names.iter().filter(|name| wal::numbers(name).is_some()).max() {
            let path = self.log_dir.join(newest);
            let file = File::open(&path).map_err(ConversionError::reading(&path))?;
            let locked = fcntl_lock(&file, FlockOperation::NonBlockingLockShared);
            if matches!(locked, Err(Errno::AGAIN | Errno::ACCESS)) {
                return Err(ConversionError::InUse { path });
            }
        }
        Ok(self)
    }

    pub(super) fn database_path(&self) -> PathBuf {
        self.data_dir.join(DATABASE)
    }

    /// A digest of the head of the database. Every start of etcd changes it, a copy does not.
    pub(super) fn fingerprint(&self) -> Result<String, ConversionError> {
        let read = || {
            let len = self.database.metadata()?.len().min(HEAD_BYTES);
            let mut head = vec![0; usize::try_from(len).map_err(io::Error::other)?];
            self.database.read_exact_at(&mut head, 0)?;
            Ok(format!("{:032x}", xxh3_128(&head)))
        };
        read().map_err(ConversionError::reading(&self.database_path()))
    }

    /// Reads the log, and the file of its snapshot if there is one. The log is checked against the
    /// database.
    pub(super) fn read_log(&self) -> Result<(Log, Option<Bytes>), ConversionError> {
        let path = self.log_dir.clone();
        let names = names(&path)?;
        if !names.iter().any(|name| wal::numbers(name).is_some()) {
            return Err(ConversionError::NoLog { path });
        }
        let (position, table) = self.read_with(read_position)?;
        let log = Log::read(&path, &names, position.index, read_whole)?;
        position.check(&table, &log).map_err(|why| ConversionError::LogMismatch {
            log: path,
            database: self.database_path(),
            why: why.to_string(),
        })?;
        let name = format!("{:016x}-{:016x}.snap", log.snapshot.term, log.snapshot.index);
        let path = self.data_dir.join(SNAPSHOTS).join(name);
        let snapshot = exists(&path)?.then(|| read_whole(&path)).transpose()?;
        Ok((log, snapshot))
    }

    /// Reads the whole database, and leaves its long values where they are.
    pub(super) fn read_database(&self) -> Result<Database, ConversionError> {
        let database = self.read_with(|file| {
            let (position, members) = read_position(file)?;
            let alarms = entries(file, "alarm", |key, _empty| AlarmMember::decode(key).ok())?;
            let (tables, versions) = contents::read(file, &self.database)?;
            let minor_version =
                value(file, "cluster", b"clusterVersion")?.as_deref().and_then(minor);
            Ok(Database { position, members, alarms, minor_version, tables, versions })
        })?;
        let is_corrupt = database.alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt);
        check_contents(&self.database_path(), is_corrupt, &database.versions)?;
        Ok(database)
    }

    fn read_with<'a, T>(
        &'a self,
        read: impl FnOnce(&mut FileReader<&'a File>) -> Result<T, SavedDatabaseError>,
    ) -> Result<T, ConversionError> {
        let path = self.database_path();
        let len = self.database.metadata().map_err(ConversionError::reading(&path))?.len();
        let file = FileReader::open(&*self.database, len).map_err(SavedDatabaseError::File);
        file.and_then(|mut file| read(&mut file)).map_err(|error| match error {
            SavedDatabaseError::File(ReadError::Source(source)) => {
                ConversionError::Read { path, source }
            }
            other => ConversionError::damaged(&path, other),
        })
    }
}

/// Refuses the contents of the database `path` if etcd has found that its members differ, or if no
/// store can hold them.
pub(super) fn check_contents(
    path: &Path,
    is_corrupt: bool,
    versions: &[Version],
) -> Result<(), ConversionError> {
    if is_corrupt {
        return Err(ConversionError::damaged(path, "etcd has raised the alarm CORRUPT"));
    }
    versions.iter().try_for_each(|Version { key, value, position, .. }| {
        check_size(key, value.len(), position.0)
    })
}

/// Refuses a version that no store can hold.
pub(super) fn check_size(
    key: &[u8],
    value_bytes: usize,
    revision: u64,
) -> Result<(), ConversionError> {
    let key_bytes = key.len();
    if key_bytes as u64 > Settings::KEY_BYTES_MAX || value_bytes as u64 > Settings::VALUE_BYTES_MAX
    {
        let key = key[..key_bytes.min(KEY_SHOWN_BYTES)].escape_ascii().to_string();
        return Err(ConversionError::TooLarge { key, key_bytes, value_bytes, revision });
    }
    Ok(())
}

fn minor(version: &[u8]) -> Option<u8> {
    str::from_utf8(version).ok()?.strip_prefix("3.")?.split('.').next()?.parse().ok()
}

/// Also returns the table of members.
pub(super) fn read_position<S: FileBytes<Error = io::Error>>(
    file: &mut FileReader<S>,
) -> Result<(DatabasePosition, Members), SavedDatabaseError> {
    let id = |key: &[u8]| u64::from_str_radix(str::from_utf8(key).ok()?, 16).ok();
    let member = |key: &[u8], json: &[u8]| Some((id(key)?, serde_json::from_slice(json).ok()?));
    let members = Members {
        present: entries(file, "members", member)?.into_iter().collect(),
        removed: entries(file, "members_removed", |key, _| id(key))?.into_iter().collect(),
    };
    // etcd 3.4 writes neither of these, and keeps the term of a snapshot that it has restored.
    let is_term_kept = value(file, "meta", b"confState")?.is_some();
    let position = DatabasePosition {
        index: number(value(file, "meta", b"consistent_index")?),
        term: Some(number(value(file, "meta", b"term")?)).filter(|term| is_term_kept && *term != 0),
    };
    Ok((position, members))
}

/// A path that cannot be examined is an error, and a link to nowhere exists: neither must lead to
/// an empty cluster.
pub(super) fn exists(path: &Path) -> Result<bool, ConversionError> {
    steps::exists(path).map_err(ConversionError::reading(path))
}

/// The names in a directory; none if it is missing.
fn names(directory: &Path) -> Result<Vec<String>, ConversionError> {
    steps::names(directory).map_err(ConversionError::reading(directory))
}

pub(super) fn read_whole(path: &Path) -> Result<Bytes, ConversionError> {
    let mut file = File::open(path).map_err(ConversionError::reading(path))?;
    if file.metadata().map_err(ConversionError::reading(path))?.len() > FILE_BYTES_MAX {
        return Err(ConversionError::damaged(path, "it is larger than 1 GiB"));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(ConversionError::reading(path))?;
    Ok(bytes.into())
}
