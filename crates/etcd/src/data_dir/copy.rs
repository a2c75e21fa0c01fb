//! The replicated data of etcd as one member had applied it, in memory.

use std::{path::Path, sync::Arc};

use mainstay_kv::{SETTINGS_FORMAT, Settings, Store};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    data_dir::{error::ConversionError, members::Members},
    db_file::reader::{
        contents::{Tables, Version},
        users::{TokenKey, new_token_key},
    },
};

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
    pub(super) applied: u64,
    /// The member whose database it comes from.
    pub(super) source: u64,
    pub(super) members: Members,
    pub(super) tables: Tables,
    pub(super) choices: Choices,
    /// The hash of its store.
    pub(super) hash: u128,
}

/// A copy, as it is served to other members.
pub(super) struct DataCopy {
    pub(super) summary: Summary,
    /// Identifies the summary, and through its hash the versions.
    pub(super) digest: u128,
    pub(super) versions: Vec<Version>,
}

/// A copy with its store, which shares the values with it.
pub(super) struct BuiltCopy {
    pub(super) copy: Arc<DataCopy>,
    pub(super) store: Store,
    /// The users, roles and permissions that the store refused.
    pub(super) omitted: Vec<String>,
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

impl BuiltCopy {
    /// Builds the store, and puts its hash into the summary. Errors name `database`.
    pub(super) fn new(
        mut summary: Summary,
        versions: Vec<Version>,
        database: &Path,
    ) -> Result<Self, ConversionError> {
        let Choices { settings, token_key } = &summary.choices;
        let built = summary.tables.build(&versions, settings, token_key);
        let (store, omitted) = built.map_err(|error| ConversionError::damaged(database, error))?;
        summary.hash = store.hash();
        let copy = Arc::new(DataCopy { digest: digest(&summary), summary, versions });
        Ok(Self { copy, store, omitted })
    }
}

pub(super) fn digest(value: &impl Serialize) -> u128 {
    xxh3_128(&mainstay_codec::encode(value).expect("all its parts have known lengths"))
}
