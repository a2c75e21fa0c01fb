//! Importing the keys and leases of another store, with their revisions and ids.
//!
//! Clients that move to this store with their data keep using revisions: a watch resumes after the
//! last revision it saw, a compare names the revision it read. So imported pairs keep their create
//! revision, mod revision and version, leases keep their ids, and the store ends at the revision at
//! which its source was read. The history before that revision is not imported and reads as
//! compacted.
//!
//! ```text
//! Begin  ->  Forget, Leases, Pairs, ...  ->  End
//!   |                                         |
//!   writes are refused, leases do not run      revision of the source, compacted below,
//!                                              leases get their whole time to live
//! ```
//!
//! Pairs arrive in whole revisions, ordered by `mod_revision`, as the log of versions requires.
//! Each step names the revision that it follows: a repeated step, or one after another importer's,
//! is refused and changes nothing. All other writes are refused meanwhile, so an interrupted import
//! can be recognised and continued from the store's content. Keys that the source has changed since
//! are removed without an event: nobody knows the revision of the deletion.
//!
//! From format [`FOLLOW_FORMAT`] on, an import can go on to follow its source. Further steps of
//! pairs then are the source's events, and become events of this store:
//!
//! | pair | meaning |
//! |---|---|
//! | of a key that exists | its next version |
//! | [`Import::deletion`] | the key is deleted |
//! | [`Import::compaction`], the last of its step | the history before that revision is incomplete or no longer needed |
//!
//! These are pairs and not steps of their own, because programs match on [`Import`] exhaustively.
//!
//! Reading the source, and whether the import is complete, is the caller's concern. Imports need at
//! least format [`IMPORT_FORMAT`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    command::validation::{check_sizes, check_ttl},
    outcome::{ImportRefusal, Refusal},
    query::KeyValue,
    settings::Settings,
};

/// The lowest replicated format that has imports.
pub const IMPORT_FORMAT: u64 = 2;

/// The lowest replicated format in which an import can follow the changes of its source.
pub const FOLLOW_FORMAT: u64 = 4;

/// The highest revision that is accepted; it leaves room to count on without overflow.
const REVISION_MAX: u64 = i64::MAX as u64 / 2;

/// One step of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Import {
    /// Begins an import into a store without keys and leases, or resumes the one from the same
    /// source.
    Begin {
        /// The cluster id of the source; not 0.
        source: u64,
    },
    /// Removes keys of an interrupted import that the source has changed since.
    Forget {
        /// The keys; missing ones are ignored.
        keys: Vec<Bytes>,
    },
    /// Imports leases; they do not expire before the import ends.
    Leases {
        /// Imported leases that have ended at the source since; they must have no keys here.
        ended: Vec<u64>,
        /// The leases. One that was imported already gets this time to live; before format 4 it
        /// must have it.
        granted: Vec<ImportedLease>,
    },
    /// Imports pairs.
    Pairs {
        /// The store's revision before this step.
        after_revision: u64,
        /// Whole revisions, ascending by `mod_revision`, each with a key at most once. Before
        /// format 4, none of the keys may exist.
        pairs: Vec<KeyValue>,
    },
    /// Ends the import.
    End {
        /// The store's revision before this step.
        after_revision: u64,
        /// The revision at which the source was read: the store is compacted to it, and moves to
        /// it if it is behind. Before format 4 it is no lower than the store's.
        revision: u64,
    },
}

impl Import {
    /// The pair that deletes `key` at `revision`. As in an event of etcd, its version is 0.
    #[must_use]
    pub const fn deletion(key: Bytes, revision: u64) -> KeyValue {
        let value = Bytes::new();
        KeyValue { key, value, create_revision: 0, mod_revision: revision, version: 0, lease: 0 }
    }

    /// The pair that compacts the store to `revision`, and moves it there if it is behind: a
    /// deletion without a key.
    #[must_use]
    pub const fn compaction(revision: u64) -> KeyValue {
        Self::deletion(Bytes::new(), revision)
    }

    /// Validates the step against the settings, independent of the store's content.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the step would return.
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        if settings.format < IMPORT_FORMAT {
            return Err(Refusal::Unsupported);
        }
        match self {
            Self::Begin { source: 0 } => Err(impossible(0, "a source has an id")),
            Self::Begin { .. } | Self::Forget { .. } => Ok(()),
            Self::Leases { granted, .. } => {
                for (at, lease) in granted.iter().enumerate() {
                    if lease.id == 0 || lease.ttl_ms == 0 {
                        return Err(impossible(at, "a lease has an id and a time to live"));
                    }
                    check_ttl(lease.ttl_ms)?;
                }
                Ok(())
            }
            Self::Pairs { after_revision, pairs } => check_pairs(*after_revision, pairs, settings),
            Self::End { revision, .. } if *revision > REVISION_MAX => {
                Err(impossible(0, "nobody has counted that far"))
            }
            Self::End { .. } => Ok(()),
        }
    }
}

/// Splits the pairs of a step into those of keys and the revision of an [`Import::compaction`].
#[must_use]
pub fn split_compaction(pairs: &[KeyValue]) -> (&[KeyValue], Option<u64>) {
    match pairs.split_last() {
        Some((last, rest)) if *last == Import::compaction(last.mod_revision) => {
            (rest, Some(last.mod_revision))
        }
        _ => (pairs, None),
    }
}

/// An imported lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedLease {
    /// The lease id; not 0.
    pub id: u64,
    /// The granted time to live in milliseconds.
    pub ttl_ms: u64,
}

fn check_pairs(after: u64, pairs: &[KeyValue], settings: &Settings) -> Result<(), Refusal> {
    let may_follow = settings.format >= FOLLOW_FORMAT;
    let (pairs, compaction) = if may_follow { split_compaction(pairs) } else { (pairs, None) };
    if compaction > Some(REVISION_MAX) {
        return Err(impossible(pairs.len(), "nobody has counted that far"));
    }
    let mut last = after;
    for (at, pair) in pairs.iter().enumerate() {
        check_sizes(&pair.key, &pair.value, settings)?;
        let (created, changed) = (pair.create_revision, pair.mod_revision);
        if changed < last || (at == 0 && changed == after) || changed > REVISION_MAX {
            return Err(impossible(at, "its revision does not come after those before it"));
        }
        let is_put = (1..=changed).contains(&created) && (1..=changed).contains(&pair.version);
        let is_deletion = (created, pair.version, pair.lease, pair.value.len()) == (0, 0, 0, 0);
        if !(is_put || (is_deletion && may_follow)) {
            return Err(impossible(at, "its revisions and its count of writes do not fit"));
        }
        last = changed;
    }
    Ok(())
}

/// Refuses the item number `at` of a step, which no source can have had.
#[must_use]
pub fn impossible(at: usize, why: &str) -> Refusal {
    ImportRefusal::Impossible { at: at as u64, why: why.to_owned() }.into()
}
