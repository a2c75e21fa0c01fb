//! The replicated data of etcd after the last entry of one member's log.
//!
//! Long values are not in memory; they are read again when the copy becomes a store.

use std::{io, path::Path, sync::Arc};

use mainstay_kv::{SETTINGS_FORMAT, Settings, Store};
use mainstay_replica::values::mover::ValueMover;
use mainstay_world as world;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    data_dir::{
        error::ConversionError,
        files::{self, Database},
        members::Members,
        progress::Position,
        wal::{Entry, EntryKind, Log},
    },
    db_file::reader::{
        contents::{
            LoadedVersion, Tables, Version,
            replay::{Replay, ReplayError},
        },
        users::{TokenKey, new_token_key},
    },
};

/// The values that stay in memory while a store is built.
const CACHE_BYTES: u64 = 32 * 1024 * 1024;

/// A page takes no further versions once it has this size; each counts with [`VERSION_BYTES`] more.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
const VERSION_BYTES: usize = 40;

/// What a store needs and etcd's data lacks. All members take it from the one whose data they use.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Choices {
    settings: Settings,
    token_key: TokenKey,
}

/// Everything of a copy but the versions.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The last entry of etcd's log that it contains.
    pub(super) applied: Position,
    /// The last revision that is known to be committed; a newer copy may differ after it.
    pub(super) committed_revision: u64,
    /// The member whose files it comes from.
    pub(super) source: u64,
    pub(super) members: Members,
    pub(super) tables: Tables,
    pub(super) choices: Choices,
    /// The hash of its store, with digests in the place of long values.
    pub(super) hash: u128,
}

/// A copy, as it is served to other members.
pub(super) struct DataCopy {
    pub(super) summary: Summary,
    /// Identifies the summary, and through its hash the versions.
    pub(super) digest: u128,
    pub(super) versions: Vec<Version>,
    /// The users, roles and permissions that a store refuses.
    pub(super) omitted: Vec<String>,
}

/// The contents of a database with the later entries of its log.
pub(super) struct Replayed {
    pub(super) applied: Position,
    pub(super) committed_revision: u64,
    pub(super) tables: Tables,
    pub(super) versions: Vec<Version>,
}

impl Choices {
    pub(super) fn new(settings: Settings) -> Self {
        let settings = Settings { format: SETTINGS_FORMAT, ..settings };
        Self { settings, token_key: new_token_key() }
    }

    /// Whether this program can apply entries to a store with these settings.
    pub(super) const fn is_supported(&self) -> bool {
        self.settings.format <= SETTINGS_FORMAT
    }
}

impl Replayed {
    /// Applies the entries after the database, also those that are not known to be committed: etcd
    /// syncs its commit index lazily. It ends early at an entry whose outcome is unknown, and
    /// applies none to a database from before the log's snapshot. Errors name `path`.
    pub(super) fn new(
        database: Database,
        log: &Log,
        choices: &Choices,
        path: &Path,
    ) -> Result<Self, ConversionError> {
        let Database { position, tables, versions, alarms, minor_version, .. } = database;
        let (mut index, mut committed_revision) = (position.index, tables.revision);
        let (earlier, later) =
            log.entries.split_at(log.entries.partition_point(|entry| entry.index <= index));
        if index < log.snapshot.index || later.is_empty() {
            let applied = Position::of(log, index);
            return Ok(Self { applied, committed_revision, tables, versions });
        }
        let replay = Replay::new(tables, versions, &alarms, minor_version, choices.token_key);
        let mut replay = replay.map_err(|error| ConversionError::damaged(path, error))?;
        if position.term.is_none() {
            replay.rewind(requests(earlier), requests(later));
        }
        for entry in later {
            let outcome = match &entry.kind {
                EntryKind::Inert | EntryKind::Members(_) => Ok(()),
                EntryKind::Request(data) => replay.apply(data),
                EntryKind::Unknown => Err(ReplayError::Undecided),
            };
            match outcome {
                Ok(()) => index = entry.index,
                Err(ReplayError::Undecided) => break,
                Err(ReplayError::Unreadable(source)) => {
                    return Err(ConversionError::Read { path: path.to_path_buf(), source });
                }
            }
            if index <= log.state.commit {
                committed_revision = replay.revision();
            }
        }
        let is_corrupt = replay.is_corrupt();
        let (tables, versions) = replay.finish();
        files::check_contents(path, is_corrupt, &versions)?;
        Ok(Self { applied: Position::of(log, index), committed_revision, tables, versions })
    }
}

fn requests(entries: &[Entry]) -> impl Iterator<Item = &[u8]> {
    entries.iter().filter_map(|entry| match &entry.kind {
        EntryKind::Request(data) => Some(&data[..]),
        EntryKind::Inert | EntryKind::Members(_) | EntryKind::Unknown => None,
    })
}

impl DataCopy {
    /// Checks that the versions make a store, and puts its hash into the summary. Errors name
    /// `database`.
    pub(super) fn new(
        mut summary: Summary,
        versions: Vec<Version>,
        database: &Path,
    ) -> Result<Self, ConversionError> {
        let Choices { settings, token_key } = &summary.choices;
        let built = summary.tables.load(&versions, settings, token_key).and_then(|mut loader| {
            versions.iter().try_for_each(|version| loader.push(version.with_stand_in()))?;
            loader.finish()
        });
        let (store, omitted) = built.map_err(|error| ConversionError::damaged(database, error))?;
        summary.hash = store.hash();
        Ok(Self { digest: digest(&summary), summary, versions, omitted })
    }

    /// The next versions after a position, with their values; none after the last.
    pub(super) async fn page(
        self: &Arc<Self>,
        after: (u64, u32),
    ) -> io::Result<Vec<LoadedVersion>> {
        let copy = Arc::clone(self);
        world::offload(move || {
            let first = copy.versions.partition_point(|version| version.position <= after);
            let mut bytes = 0;
            let page = copy.versions[first..].iter().take_while(|version| {
                let has_room = bytes < PAGE_BYTES;
                bytes += version.key.len() + version.value.len() + VERSION_BYTES;
                has_room
            });
            page.map(Version::load).collect()
        })
        .await
    }

    /// Builds the store; `mover` gets the values that exceed a small cache.
    pub(super) async fn store(self: Arc<Self>, mut mover: ValueMover) -> io::Result<Store> {
        mover.set_cache_bytes(CACHE_BYTES);
        let Summary { tables, choices, .. } = &self.summary;
        let loader = tables.load(&self.versions, &choices.settings, &choices.token_key);
        let mut loader = loader.map_err(io::Error::other)?;
        let mut page = self.page((0, 0)).await?;
        while let Some(last) = page.last().map(|last| last.position) {
            page.into_iter().try_for_each(|it| loader.push(it)).map_err(io::Error::other)?;
            let (next, moved) = tokio::join!(self.page(last), mover.trim(&mut loader.history));
            moved?;
            page = next?;
        }
        Ok(loader.finish().map_err(io::Error::other)?.0)
    }
}

pub(super) fn digest(value: &impl Serialize) -> u128 {
    xxh3_128(&mainstay_codec::encode(value).expect("all its parts have known lengths"))
}
