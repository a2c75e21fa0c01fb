//! Everything that a database file of etcd replicates, with the history of its keys.
//!
//! Members compact at their own pace, so their files differ at the same log index. The versions are
//! therefore reduced to those that a finished compaction leaves. Equal contents then give stores
//! with the same hash, and older contents are completed with the later versions of newer ones.

pub(crate) mod replay;
pub(crate) mod value;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs::File,
    io,
    sync::Arc,
};

use bytes::Bytes;
use mainstay_etcd_protocol::mvccpb;
use mainstay_kv::{Command, HistoryLoader, KeyValue, Settings, Store};
use prost::Message as _;
use serde::{Deserialize, Serialize};

use self::value::{Row, Value};
use crate::{
    bbolt::{FileBytes, FileReader},
    db_file::reader::{
        SavedDatabaseError, StoreBuilder, leases, raised, revision,
        users::{AuthRows, SnapshotUsersAndRoles, TokenKey},
        value, version_of,
    },
};

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version<V = Value> {
    /// Its revision, and its index among the writes of that revision.
    pub(crate) position: (u64, u32),
    pub(crate) key: Bytes,
    pub(crate) value: V,
    create_revision: u64,
    /// The number of writes since the key was created; 0 for a deletion.
    count: u64,
    lease: u64,
}

/// A version with the bytes of its value.
pub(crate) type LoadedVersion = Version<Bytes>;

/// The contents apart from the versions.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tables {
    pub(crate) revision: u64,
    pub(crate) compact_revision: u64,
    /// Older releases of etcd free the deletions of the compaction revision itself.
    has_compacted_deletions: bool,
    /// Ids with their times to live in milliseconds.
    leases: Vec<(u64, u64)>,
    auth: AuthRows,
}

/// A store that is being given the versions of some contents.
pub(crate) struct StoreLoader {
    pub(crate) history: HistoryLoader,
    /// Gets the store back in the end.
    builder: StoreBuilder,
    settings: Settings,
    orphans: BTreeSet<(u64, u32)>,
    omitted: Vec<String>,
}

/// Reads the tables, and the versions that compaction leaves. Long values stay in `source`, which
/// has the bytes of `file`.
pub(crate) fn read<S: FileBytes<Error = io::Error>>(
    file: &mut FileReader<S>,
    source: &Arc<File>,
) -> Result<(Tables, Vec<Version>), SavedDatabaseError> {
    let compact_revision = revision(&value(file, "meta", b"scheduledCompactRev")?)
        .max(revision(&value(file, "meta", b"finishedCompactRev")?));
    let bucket = "key";
    let entries = file.bucket(bucket)?;
    let mut entries = entries.ok_or(SavedDatabaseError::Foreign { bucket })?;
    let (mut versions, mut revision) = (Vec::new(), compact_revision.max(1));
    while let Some(entry) = entries.next()? {
        let damaged = || SavedDatabaseError::Row { bucket };
        revision = revision.max(version_of(entry.key).ok_or_else(damaged)?.0);
        // `etcdutl snapshot restore --bump-revision` writes a row without content.
        if !entry.value.is_empty() {
            let version = Version::decode(entry.key, entry.value).ok_or_else(damaged)?;
            let row = |offset| Row { file: Arc::clone(source), offset, len: entry.value.len() };
            let value = Value::of_row(version.value.clone(), entry.value_offset.map(row));
            versions.push(version.with(value));
        }
    }
    let mut tables = Tables {
        revision,
        compact_revision,
        has_compacted_deletions: false,
        leases: leases(file)?.into_iter().map(|lease| (lease.id, lease.ttl_ms)).collect(),
        auth: AuthRows::read(file)?,
    };
    tables.finish_compaction(&mut versions);
    Ok((tables, versions))
}

impl<V> Version<V> {
    /// The same version with its value in another form.
    pub(crate) fn with<W>(&self, value: W) -> Version<W> {
        let Self { position, create_revision, count, lease, .. } = *self;
        Version { position, key: self.key.clone(), value, create_revision, count, lease }
    }
}

impl LoadedVersion {
    fn decode(row_key: &[u8], row: &[u8]) -> Option<Self> {
        let (revision, is_deletion) = version_of(row_key)?;
        let sub_revision = u64::from_be_bytes(*row_key.get(9..)?.first_chunk()?);
        let position = (revision, u32::try_from(sub_revision).ok()?);
        let pair = mvccpb::KeyValue::decode(row).ok().filter(|pair| !pair.key.is_empty())?;
        if is_deletion {
            let (key, value) = (pair.key, Bytes::new());
            return Some(Self { position, key, value, create_revision: 0, count: 0, lease: 0 });
        }
        (pair.version > 0 && pair.mod_revision.cast_unsigned() == revision).then(|| Self {
            position,
            key: pair.key,
            value: pair.value,
            create_revision: pair.create_revision.cast_unsigned(),
            count: pair.version.cast_unsigned(),
            lease: pair.lease.cast_unsigned(),
        })
    }
}

impl Version {
    const fn deletion(position: (u64, u32), key: Bytes) -> Self {
        let value = Value::InMemory(Bytes::new());
        Self { position, key, value, create_revision: 0, count: 0, lease: 0 }
    }

    /// Reads its value; this blocks.
    pub(crate) fn load(&self) -> io::Result<LoadedVersion> {
        Ok(self.with(self.value.load()?))
    }

    /// With the digest in the place of a long value.
    pub(crate) fn with_stand_in(&self) -> LoadedVersion {
        self.with(self.value.stand_in())
    }
}

impl Tables {
    /// Whether the versions of `older` contents up to `revision` and the later ones are all of these.
    /// Otherwise compaction may have freed deletions that happened in between.
    pub(crate) const fn continue_from(&self, older: &Self, revision: u64) -> bool {
        older.compact_revision <= self.compact_revision
            && self.compact_revision <= revision
            && revision <= self.revision
    }

    fn finish_compaction(&mut self, versions: &mut Vec<Version>) {
        let is_compacted_deletion =
            |version: &Version| version.position.0 == self.compact_revision && version.count == 0;
        self.has_compacted_deletions = versions.iter().any(is_compacted_deletion);
        self.compact(versions);
    }

    /// Removes the versions that the compaction of these contents frees.
    pub(crate) fn compact(&self, versions: &mut Vec<Version>) {
        let compacted = versions.partition_point(|one| one.position.0 <= self.compact_revision);
        let mut seen = HashSet::with_capacity(compacted);
        let newest_first = versions[..compacted].iter().rev().map(|version| {
            let is_watchable =
                self.has_compacted_deletions && version.position.0 == self.compact_revision;
            seen.insert(&version.key[..]) && (version.count > 0 || is_watchable)
        });
        let mut is_kept: Vec<bool> = newest_first.collect();
        versions.retain(|_version| is_kept.pop().unwrap_or(true));
    }

    /// Begins the store with these tables and `versions`. Limits and quota of `settings` are raised
    /// to fit.
    pub(crate) fn load(
        &self,
        versions: &[Version],
        settings: &Settings,
        token_key: &TokenKey,
    ) -> Result<StoreLoader, SavedDatabaseError> {
        let longest = |len: fn(&Version) -> usize| versions.iter().map(len).max().unwrap_or(0);
        let (keys, values) = (longest(|one| one.key.len()), longest(|one| one.value.len()));
        let settings = Settings {
            key_bytes_max: raised(settings.key_bytes_max, keys as u64, Settings::KEY_BYTES_MAX),
            value_bytes_max: raised(
                settings.value_bytes_max,
                values as u64,
                Settings::VALUE_BYTES_MAX,
            ),
            ..settings.clone()
        };
        let mut builder = StoreBuilder::new(Settings { quota_bytes: u64::MAX, ..settings })?;
        for &(id, ttl_ms) in &self.leases {
            builder.apply(Command::LeaseGrant { id, ttl_ms })?;
        }
        let users = SnapshotUsersAndRoles::add(&self.auth, token_key, &mut builder)?;

        let store = std::mem::take(&mut builder.store);
        let history = HistoryLoader::new(store, self.revision, self.compact_revision);
        let (history, orphans) = (history.map_err(contradiction)?, self.orphans(versions));
        Ok(StoreLoader { history, builder, settings, orphans, omitted: users.omitted })
    }

    /// The present versions whose lease is missing; etcd keeps such keys for ever.
    fn orphans(&self, versions: &[Version]) -> BTreeSet<(u64, u32)> {
        let leases: HashSet<u64> = self.leases.iter().map(|(id, _ttl_ms)| *id).collect();
        let mut orphans = HashMap::new();
        for version in versions {
            if version.lease != 0 && !leases.contains(&version.lease) {
                orphans.insert(&version.key[..], version.position);
            } else if !orphans.is_empty() {
                orphans.remove(&version.key[..]);
            }
        }
        orphans.into_values().collect()
    }
}

impl StoreLoader {
    /// Adds the next version.
    pub(crate) fn push(&mut self, version: LoadedVersion) -> Result<(), SavedDatabaseError> {
        let pair = KeyValue {
            key: version.key,
            value: version.value,
            create_revision: version.create_revision,
            mod_revision: version.position.0,
            version: version.count,
            lease: if self.orphans.contains(&version.position) { 0 } else { version.lease },
        };
        self.history.push(pair, version.position.1).map_err(contradiction)
    }

    /// The store, and the users and roles that it leaves out.
    pub(crate) fn finish(self) -> Result<(Store, Vec<String>), SavedDatabaseError> {
        let Self { history, mut builder, settings, omitted, .. } = self;
        builder.store = history.finish();
        // etcd counts its quota in another way, and a cluster must not begin full.
        let bytes = builder.store.space().bytes;
        let quota_bytes = settings.quota_bytes.max(bytes.saturating_add(bytes / 4));
        builder.apply(Command::Configure(Settings { quota_bytes, ..settings }))?;
        Ok((builder.store, omitted))
    }
}

const fn contradiction(what: &'static str) -> SavedDatabaseError {
    SavedDatabaseError::Contradiction { what }
}
