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

use crate::query::KeyValue;

/// The lowest replicated format that has imports.
pub const IMPORT_FORMAT: u64 = 2;

/// The lowest replicated format in which an import can follow the changes of its source.
pub const FOLLOW_FORMAT: u64 = 4;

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
}

/// Splits the pairs of a step into those of keys and the revision of an [`Import::compaction`].
pub(crate) fn split_compaction(pairs: &[KeyValue]) -> (&[KeyValue], Option<u64>) {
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
