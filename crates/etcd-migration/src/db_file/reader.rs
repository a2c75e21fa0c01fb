//! Builds a store from a database file of etcd, such as `etcdctl snapshot save` writes.
//!
//! The reverse of `writer`, for files that etcd wrote. The versions of all keys are read in the
//! order of their revisions and imported in steps of whole revisions, as from a running etcd: see
//! `mainstay_kv::Import`. A version replaces the one before it, so memory holds the newest versions
//! only. Keys keep their revisions, leases their ids; the history before the newest revision reads
//! as compacted.
//!
//! etcd's limits are not in the file, so the store's are raised to fit every version that is.
//!
//! Nothing in the file is trusted. `etcdctl` appends the SHA-256 hash of the database, which is
//! verified first. A file that was copied from the directory of an etcd has none.

pub(crate) mod contents;
#[cfg(test)]
mod tests;
pub(crate) mod users;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use mainstay_etcd_protocol::mvccpb;
use mainstay_kv::{
    ClockStamp, Command, ENVELOPE_FORMAT, Envelope, Import, ImportedLease, KeyValue,
    LEASE_TTL_MS_MAX, Proposal, Refusal, SETTINGS_FORMAT, Settings, Store,
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use self::users::{AuthRows, SnapshotUsersAndRoles, new_token_key};
use crate::{
    bbolt::{FileBytes, FileReader, ReadError},
    db_file::LeaseRow,
};

/// A step takes no further revisions once it has reached this size.
const STEP_BYTES: usize = 1024 * 1024;

/// The most leases in a step.
const STEP_LEASES: usize = 2_000;

/// The length of the hash that follows a database.
const HASH_LEN: u64 = 32;

/// Databases are whole pages, whose size is a multiple of this.
const PAGE_UNIT: u64 = 1_024;

/// The file is hashed in pieces of this size.
const HASHED_AT_ONCE: usize = 1024 * 1024;

/// The id under which the import is recorded in the store, until it ends.
const SOURCE: u64 = 1;

/// How much of a key an error shows.
const KEY_SHOWN_BYTES: usize = 60;

/// The term of the import's entries, which belong to no Raft log.
const TERM: u64 = 1;

/// What a database file of etcd contains.
#[derive(Debug)]
pub struct SavedDatabase {
    /// The keys, leases, users and roles, at the revision of the file.
    pub store: Store,
    /// The last log entry in it.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// Whether authentication was enabled in etcd; it is then enabled in the store, too.
    pub had_authentication: bool,
    /// Whether the file had a hash. If so, it was verified.
    pub had_hash: bool,
}

/// Why a database file cannot be loaded into a store.
#[derive(Debug, thiserror::Error)]
pub enum SavedDatabaseError {
    /// The file cannot be read, or is damaged.
    #[error("{0}")]
    File(#[from] ReadError<io::Error>),
    /// The hash that follows the database does not match its content.
    #[error("it is damaged: its bytes do not have the hash that etcd appended to them")]
    Hash,
    /// A database of another program.
    #[error("it is a database file, but not one of etcd: it has no bucket {bucket:?}")]
    Foreign {
        /// The missing bucket.
        bucket: &'static str,
    },
    /// A row that etcd cannot have written.
    #[error("it is damaged: a row of the bucket {bucket:?} cannot be read")]
    Row {
        /// The bucket.
        bucket: &'static str,
    },
    /// Versions of keys that no store can have written.
    #[error("it is damaged: {what}")]
    Contradiction {
        /// What is wrong.
        what: &'static str,
    },
    /// A present key that is larger than any setting allows.
    #[error(
        "its key \"{key}\" has {key_bytes} bytes and a value of {value_bytes}, and a cluster holds \
         at most {} and {} (keys that are too large: {count}); restore the file with etcd, delete \
         or shorten them there, and save a new snapshot",
        Settings::KEY_BYTES_MAX,
        Settings::VALUE_BYTES_MAX
    )]
    TooLarge {
        /// The beginning of the first such key, escaped.
        key: String,
        /// Its length.
        key_bytes: u64,
        /// The length of its value.
        value_bytes: u64,
        /// The number of such keys.
        count: usize,
    },
    /// Values cannot be moved out of memory.
    #[error("{0}")]
    Values(io::Error),
    /// Something that the store does not accept.
    #[error("its content up to revision {revision} cannot be taken over: {refusal}")]
    Refused {
        /// The revision of the last key that was to be imported.
        revision: u64,
        /// The reason.
        #[source]
        refusal: Refusal,
    },
}

impl SavedDatabaseError {
    /// Whether the file is not a database of etcd at all.
    #[must_use]
    pub const fn is_of_another_file(&self) -> bool {
        matches!(self, Self::File(ReadError::Foreign) | Self::Foreign { .. })
    }
}

impl SavedDatabase {
    /// Reads a file of `len` bytes. Also returns what was left out, as [`SnapshotUsersAndRoles::omitted`].
    /// `trim` may move values out of memory after each step.
    ///
    /// # Errors
    /// [`SavedDatabaseError`].
    pub fn read_trimming(
        source: &mut dyn FileBytes<Error = io::Error>,
        len: u64,
        trim: &mut dyn FnMut(&mut Store) -> io::Result<()>,
    ) -> Result<(Self, Vec<String>), SavedDatabaseError> {
        let (mut file, had_hash) = open(source, len)?;
        let mut builder = StoreBuilder::begin(len)?;
        builder.leases(&mut file)?;
        builder.keys(&mut file, trim)?;
        let compacted = revision(&value(&mut file, "meta", b"scheduledCompactRev")?);
        let index = number(value(&mut file, "meta", b"consistent_index")?);
        let term = number(value(&mut file, "meta", b"term")?);
        builder.finish(compacted)?;
        let users = SnapshotUsersAndRoles::add(
            &AuthRows::read(&mut file)?,
            &new_token_key(),
            &mut builder,
        )?;
        let (store, had_authentication) = (builder.store, users.is_enabled);
        Ok((Self { store, index, term, had_authentication, had_hash }, users.omitted))
    }
}

/// Opens a file of `len` bytes and verifies its hash, if it has one. Also returns whether it has.
pub(crate) fn open<S: FileBytes<Error = io::Error>>(
    mut source: S,
    len: u64,
) -> Result<(FileReader<S>, bool), SavedDatabaseError> {
    let had_hash = len % PAGE_UNIT == HASH_LEN;
    let len = if had_hash { len - HASH_LEN } else { len };
    if had_hash {
        verify(&mut source, len)?;
    }
    Ok((FileReader::open(source, len)?, had_hash))
}

/// Checks the first `len` bytes against the hash that follows them.
fn verify(
    source: &mut impl FileBytes<Error = io::Error>,
    len: u64,
) -> Result<(), SavedDatabaseError> {
    let mut read = |offset, buffer: &mut [u8]| {
        let read = source.read_at(offset, buffer);
        read.map_err(|error| SavedDatabaseError::File(ReadError::Source(error)))
    };
    let mut hash = Sha256::new();
    let mut buffer = vec![0; HASHED_AT_ONCE];
    let mut offset = 0;
    while offset < len {
        let some =
            usize::try_from(len - offset).map_or(HASHED_AT_ONCE, |left| left.min(HASHED_AT_ONCE));
        read(offset, &mut buffer[..some])?;
        hash.update(&buffer[..some]);
        offset += some as u64;
    }
    let mut stated = [0; 32];
    read(len, &mut stated)?;
    if hash.finalize()[..] == stated { Ok(()) } else { Err(SavedDatabaseError::Hash) }
}

/// A store that is being filled.
pub(crate) struct StoreBuilder {
    store: Store,
    /// The ids of all leases.
    leases: BTreeSet<u64>,
    /// The newest version of each key that was read and not yet imported; `None` for a deletion.
    step: BTreeMap<Bytes, Option<KeyValue>>,
    bytes: usize,
    /// The keys whose newest version so far fits no store, with the length of its value.
    too_large: BTreeMap<Bytes, u64>,
    /// The revision of the last version that was read.
    revision: u64,
}

impl StoreBuilder {
    pub(crate) fn begin(file_len: u64) -> Result<Self, SavedDatabaseError> {
        let settings = Settings::default();
        let settings = Settings {
            format: SETTINGS_FORMAT,
            // etcd's own quota may have been larger.
            quota_bytes: settings.quota_bytes.max(file_len.saturating_mul(2)),
            ..settings
        };
        let mut builder = Self::new(settings)?;
        builder.apply(Command::Import(Import::Begin { source: SOURCE }))?;
        Ok(builder)
    }

    /// An empty store with these settings.
    fn new(settings: Settings) -> Result<Self, SavedDatabaseError> {
        let mut builder = Self {
            store: Store::new(),
            leases: BTreeSet::new(),
            step: BTreeMap::new(),
            bytes: 0,
            too_large: BTreeMap::new(),
            revision: 0,
        };
        builder.apply(Command::Configure(settings))?;
        Ok(builder)
    }

    fn leases<S: FileBytes<Error = io::Error>>(
        &mut self,
        file: &mut FileReader<S>,
    ) -> Result<(), SavedDatabaseError> {
        let leases = leases(file)?;
        self.leases = leases.iter().map(|lease| lease.id).collect();
        for granted in leases.chunks(STEP_LEASES) {
            let (ended, granted) = (Vec::new(), granted.to_vec());
            self.apply(Command::Import(Import::Leases { ended, granted }))?;
        }
        Ok(())
    }

    fn keys<S: FileBytes<Error = io::Error>>(
        &mut self,
        file: &mut FileReader<S>,
        trim: &mut dyn FnMut(&mut Store) -> io::Result<()>,
    ) -> Result<(), SavedDatabaseError> {
        let bucket = "key";
        let entries = file.bucket(bucket)?;
        let mut entries = entries.ok_or(SavedDatabaseError::Foreign { bucket })?;
        while let Some(entry) = entries.next()? {
            let damaged = SavedDatabaseError::Row { bucket };
            let Some((revision, is_deletion)) = version_of(entry.key) else { return Err(damaged) };
            if revision != self.revision && self.bytes >= STEP_BYTES {
                self.import()?;
                trim(&mut self.store).map_err(SavedDatabaseError::Values)?;
            }
            self.revision = revision;
            // `etcdutl snapshot restore --bump-revision` writes a row without content.
            if entry.value.is_empty() {
                continue;
            }
            let Ok(pair) = mvccpb::KeyValue::decode(entry.value) else { return Err(damaged) };
            self.bytes += entry.value.len();
            let pair_key = pair.key.clone();
            let is_kept = self.make_room(&pair, is_deletion)?;
            let pair = is_kept.then(|| self.pair(pair));
            self.step.insert(pair_key, pair);
        }
        Ok(())
    }

    /// Raises the limits so that a version fits; returns whether it is to be imported. One that
    /// cannot fit does no harm if a later one replaces it.
    fn make_room(
        &mut self,
        pair: &mvccpb::KeyValue,
        is_deletion: bool,
    ) -> Result<bool, SavedDatabaseError> {
        let (key_bytes, value_bytes) = (pair.key.len() as u64, pair.value.len() as u64);
        self.too_large.remove(&pair.key);
        if is_deletion {
            return Ok(false);
        }
        if key_bytes > Settings::KEY_BYTES_MAX || value_bytes > Settings::VALUE_BYTES_MAX {
            self.too_large.insert(pair.key.clone(), value_bytes);
            return Ok(false);
        }
        let settings = self.store.settings();
        if key_bytes > settings.key_bytes_max || value_bytes > settings.value_bytes_max {
            let Settings { key_bytes_max: keys, value_bytes_max: values, .. } = *settings;
            self.apply(Command::Configure(Settings {
                key_bytes_max: raised(keys, key_bytes, Settings::KEY_BYTES_MAX),
                value_bytes_max: raised(values, value_bytes, Settings::VALUE_BYTES_MAX),
                ..settings.clone()
            }))?;
        }
        Ok(true)
    }

    fn pair(&self, pair: mvccpb::KeyValue) -> KeyValue {
        let lease = pair.lease.cast_unsigned();
        KeyValue {
            key: pair.key,
            value: pair.value,
            create_revision: pair.create_revision.cast_unsigned(),
            mod_revision: pair.mod_revision.cast_unsigned(),
            version: pair.version.cast_unsigned(),
            // Old versions name leases that have ended since.
            lease: if self.leases.contains(&lease) { lease } else { 0 },
        }
    }

    /// Imports the versions that were read.
    fn import(&mut self) -> Result<(), SavedDatabaseError> {
        self.bytes = 0;
        let step = std::mem::take(&mut self.step);
        let keys = step.keys().cloned().collect();
        let mut pairs: Vec<KeyValue> = step.into_values().flatten().collect();
        pairs.sort_by_key(|pair| pair.mod_revision);
        self.apply(Command::Import(Import::Forget { keys }))?;
        let after_revision = self.store.revision();
        self.apply(Command::Import(Import::Pairs { after_revision, pairs }))
    }

    fn finish(&mut self, compacted: u64) -> Result<(), SavedDatabaseError> {
        if let Some((key, value_bytes)) = self.too_large.first_key_value() {
            return Err(SavedDatabaseError::TooLarge {
                key: key[..key.len().min(KEY_SHOWN_BYTES)].escape_ascii().to_string(),
                key_bytes: key.len() as u64,
                value_bytes: *value_bytes,
                count: self.too_large.len(),
            });
        }
        self.import()?;
        let after_revision = self.store.revision();
        let revision = self.revision.max(compacted).max(after_revision);
        self.apply(Command::Import(Import::End { after_revision, revision }))
    }

    pub(crate) fn apply(&mut self, command: Command) -> Result<(), SavedDatabaseError> {
        let envelope = Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: ClockStamp { term: TERM, time_ms: 0 },
            wall_ms: 0,
            proposal: Proposal::unattributed(command),
        };
        let revision = self.revision;
        let applied = self.store.apply(envelope, TERM).result;
        applied.map(drop).map_err(|refusal| SavedDatabaseError::Refused { revision, refusal })
    }
}

/// The limit at which `len` fits; rounded up, so that the next write of the same kind fits, too.
fn raised(limit: u64, len: u64, limit_max: u64) -> u64 {
    if len > limit { len.next_power_of_two().min(limit_max) } else { limit }
}

fn leases<S: FileBytes<Error = io::Error>>(
    file: &mut FileReader<S>,
) -> Result<Vec<ImportedLease>, SavedDatabaseError> {
    entries(file, "lease", |_id, row| {
        let lease = LeaseRow::decode(row).ok().filter(|lease| lease.id != 0)?;
        // A client may choose a negative id; the etcd API converts it in the same way.
        Some(ImportedLease { id: lease.id.cast_unsigned(), ttl_ms: ttl_ms(lease.ttl) })
    })
}

/// A time to live of etcd, within the limits of a store.
fn ttl_ms(seconds: i64) -> u64 {
    seconds.max(1).unsigned_abs().saturating_mul(1_000).min(LEASE_TTL_MS_MAX)
}

/// What `decode` makes of key and value of each row of a bucket; none if the bucket is missing.
pub(crate) fn entries<T, S: FileBytes<Error = io::Error>>(
    file: &mut FileReader<S>,
    bucket: &'static str,
    decode: impl Fn(&[u8], &[u8]) -> Option<T>,
) -> Result<Vec<T>, SavedDatabaseError> {
    let mut rows = Vec::new();
    let Some(mut entries) = file.bucket(bucket)? else {
        return Ok(rows);
    };
    while let Some(entry) = entries.next()? {
        rows.push(decode(entry.key, entry.value).ok_or(SavedDatabaseError::Row { bucket })?);
    }
    Ok(rows)
}

/// The number in a row; 0 if the row is missing.
pub(crate) fn number(bytes: Option<Vec<u8>>) -> u64 {
    let number = bytes.as_deref().and_then(<[u8]>::first_chunk::<8>);
    number.map_or(0, |number| u64::from_be_bytes(*number))
}

/// The value of one row, if it is there.
pub(crate) fn value<S: FileBytes<Error = io::Error>>(
    file: &mut FileReader<S>,
    bucket: &str,
    key: &[u8],
) -> Result<Option<Vec<u8>>, SavedDatabaseError> {
    let Some(mut entries) = file.bucket(bucket)? else {
        return Ok(None);
    };
    while let Some(entry) = entries.next()? {
        if entry.key == key {
            return Ok(Some(entry.value.to_vec()));
        }
    }
    Ok(None)
}

/// The revision of a compaction; 0 if there was none.
fn revision(bytes: &Option<Vec<u8>>) -> u64 {
    bytes.as_deref().and_then(version_of).map_or(0, |(revision, _is_deletion)| revision)
}

/// The revision in a key of the bucket of versions, and whether it is a deletion.
fn version_of(key: &[u8]) -> Option<(u64, bool)> {
    let (revision, rest) = key.split_first_chunk::<8>()?;
    let is_deletion = match rest {
        [b'_', sub_revision @ ..] if sub_revision.len() == 8 => false,
        [b'_', sub_revision @ .., b't'] if sub_revision.len() == 8 => true,
        _ => return None,
    };
    Some((u64::from_be_bytes(*revision), is_deletion))
}
