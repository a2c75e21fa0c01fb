//! Measures the directory of an etcd that may be running, without a lock and without a change.
//!
//! It finds what a conversion would refuse in the files as they are now. It builds a store only
//! from a sample, and applies no entry of the log.

mod live_database;
mod speed;

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use mainstay_etcd_protocol::{
    etcdserverpb::{AlarmMember, AlarmType},
    mvccpb,
};
use mainstay_kv::COLD_LEN_MIN;
use mainstay_world::Instant;
use prost::Message as _;

pub use self::speed::DiskSpeed;
use self::{live_database::LiveDatabase, speed::Sample};
use crate::{
    bbolt::ReadError,
    data_dir::{
        error::ConversionError,
        fence,
        files::{check_size, read_position, read_whole},
        members::Members,
        progress::DatabasePosition,
        steps,
        wal::Log,
    },
    db_file::reader::{SavedDatabaseError, entries},
};

/// What a version takes of memory besides its key, and a value below [`COLD_LEN_MIN`].
const VERSION_BYTES: u64 = 192;

/// How often the log is read; a read can meet a write, or the removal of a file.
const LOG_ATTEMPTS: usize = 5;

/// What a directory of etcd contains.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Survey {
    /// The length of the database file.
    pub database_bytes: u64,
    /// The number of versions of keys in it.
    pub versions: u64,
    /// The bytes of their keys and values.
    pub data_bytes: u64,
    /// The memory that they take in a node whose large values are on disk.
    pub memory_bytes: u64,
    /// Whether etcd has raised the alarm `NOSPACE`.
    pub is_full: bool,
    /// The members of the cluster.
    pub members: Vec<SurveyedMember>,
    /// How long it took to read the log.
    pub log_read_in: Duration,
    /// How long it took to read the versions.
    pub versions_read_in: Duration,
    /// How long it takes here to build a store of them and hash it, judged by a sample.
    pub store_built_in: Duration,
}

/// A member of etcd's cluster.
#[derive(Debug)]
#[non_exhaustive]
pub struct SurveyedMember {
    /// Its name and id.
    pub label: String,
    /// The `host:port` at which the others dial it.
    pub address: String,
    /// Its peer URLs; `address` is that of the first.
    pub peer_urls: Vec<String>,
    /// Whether the directory is its own.
    pub is_own: bool,
}

/// Why there is no survey.
#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    /// A conversion would refuse the directory.
    #[error(transparent)]
    Refused(#[from] ConversionError),
    /// The directory has no database of etcd.
    #[error("{} has no database of etcd, so there is nothing to convert", .0.display())]
    NoDatabase(PathBuf),
    /// The directory is converted.
    #[error("{} is a directory of Mainstay already", .0.display())]
    Fenced(PathBuf),
    /// There is no log where it is expected.
    #[error("{} has no log of etcd; give the --wal-dir with which etcd runs", .0.display())]
    NoLog(PathBuf),
    /// A file cannot be read, so nothing is known about it.
    #[error("{} cannot be read", path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The error of the OS, or that etcd kept changing it.
        #[source]
        source: io::Error,
    },
}

impl Survey {
    /// Reads the whole database in `data_dir`, and the log there or in `wal_dir`.
    ///
    /// # Errors
    /// [`SurveyError`].
    pub fn of(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, SurveyError> {
        let path = data_dir.join("member/snap/db");
        if fence::hides(&path) {
            return Err(SurveyError::Fenced(data_dir.to_path_buf()));
        }
        if !steps::exists(&path).map_err(reading(&path))? {
            return Err(SurveyError::NoDatabase(data_dir.to_path_buf()));
        }
        let unusable = |error| match error {
            SavedDatabaseError::File(ReadError::Source(source)) => reading(&path)(source),
            why => ConversionError::damaged(&path, why).into(),
        };
        let database = LiveDatabase::open(&path).map_err(reading(&path))?;
        let (position, table, alarms) = database.read(read_tables).map_err(unusable)?;
        if alarms.contains(&AlarmType::Corrupt) {
            return Err(ConversionError::damaged(&path, "etcd has raised the alarm CORRUPT").into());
        }
        let began = Instant::now();
        let mut survey = Self {
            database_bytes: database.len().map_err(reading(&path))?,
            is_full: alarms.contains(&AlarmType::Nospace),
            members: members(data_dir, wal_dir, position, &table)?,
            log_read_in: began.elapsed(),
            ..Self::default()
        };
        let (began, mut after, mut sample) = (Instant::now(), Vec::new(), Sample::default());
        loop {
            let rows = database.rows_after("key", &after).map_err(unusable)?;
            let Some((last, _row)) = rows.last() else { break };
            after.clone_from(last);
            for (_position, row) in rows {
                let damaged = SavedDatabaseError::Row { bucket: "key" };
                let pair = mvccpb::KeyValue::decode(Bytes::from(row));
                let pair = pair.map_err(|_row| ConversionError::damaged(&path, damaged))?;
                survey.count(&pair)?;
                sample.offer(&pair);
            }
        }
        survey.versions_read_in = began.elapsed();
        survey.store_built_in = sample.time_to_build(survey.versions);
        Ok(survey)
    }

    fn count(&mut self, pair: &mvccpb::KeyValue) -> Result<(), ConversionError> {
        let (key_bytes, value_bytes) = (pair.key.len(), pair.value.len());
        check_size(&pair.key, value_bytes, pair.mod_revision.cast_unsigned())?;
        let in_memory = if value_bytes < COLD_LEN_MIN { value_bytes } else { 0 };
        self.versions += 1;
        self.data_bytes += (key_bytes + value_bytes) as u64;
        self.memory_bytes += (key_bytes + in_memory) as u64 + VERSION_BYTES;
        Ok(())
    }
}

/// The position in the log, the table of members, and the alarms.
fn read_tables(
    file: &mut live_database::Reader<'_>,
) -> Result<(DatabasePosition, Members, Vec<AlarmType>), SavedDatabaseError> {
    let alarm = |key: &[u8], _empty: &[u8]| AlarmMember::decode(key).ok().map(|it| it.alarm());
    let (position, members) = read_position(file)?;
    Ok((position, members, entries(file, "alarm", alarm)?))
}

/// The members according to the log, which must be that of the database.
fn members(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    position: DatabasePosition,
    table: &Members,
) -> Result<Vec<SurveyedMember>, SurveyError> {
    let path = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_path_buf);
    if !fence::has_log(&path).map_err(reading(&path))? {
        return Err(SurveyError::NoLog(path));
    }
    let read_log = || -> Result<Log, SurveyError> {
        let names = steps::names(&path).map_err(reading(&path))?;
        let log = match Log::read(&path, &names, u64::MAX, read_whole) {
            Err(ConversionError::Read { path, source }) => Err(SurveyError::Read { path, source }),
            log => log.map_err(SurveyError::Refused),
        }?;
        position.check(table, &log).map_err(|why| ConversionError::LogMismatch {
            log: path.clone(),
            database: data_dir.join("member/snap/db"),
            why: why.to_string(),
        })?;
        Ok(log)
    };
    let log = (1..LOG_ATTEMPTS).find_map(|_attempt| read_log().ok()).map_or_else(read_log, Ok)?;
    let name = format!("member/snap/{:016x}-{:016x}.snap", log.snapshot.term, log.snapshot.index);
    let snapshot_file = read_whole(&data_dir.join(name)).ok();
    // An idle etcd does not record that its last entry is committed; a conversion applies it, too.
    let last = position.index.max(log.last_index());
    let members = Members::of((table, position.index), &log, snapshot_file, last)
        .map_err(|why| ConversionError::damaged(&data_dir.join("member"), why))?;
    let member_id = log.owner.member_id;
    if !members.present.contains_key(&member_id) {
        let directory = data_dir.to_path_buf();
        return Err(ConversionError::NotAMember { directory, member_id }.into());
    }
    let surveyed = members.present.iter().map(|(id, member)| SurveyedMember {
        label: member.label(*id),
        address: member.address().unwrap_or_default().to_owned(),
        peer_urls: member.peer_urls.clone(),
        is_own: *id == member_id,
    });
    Ok(surveyed.collect())
}

fn reading(path: &Path) -> impl Fn(io::Error) -> SurveyError {
    move |source| SurveyError::Read { path: path.to_path_buf(), source }
}
