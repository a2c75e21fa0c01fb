//! Temporary storage for the keys of the source, which are read in key order and written in
//! revision order.
//!
//! A sled tree keyed by mod revision and key does the sorting. The values are in a file without a
//! name: sled would copy a large value each time its page changes, and a killed process leaves no
//! value behind. Nothing is written to the destination before the whole source was read and
//! checked.

use std::{
    fs::{File, Permissions},
    io,
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::Path,
};

use bytes::{Buf as _, Bytes};
use mainstay_client::KeyValue;
use tempfile::TempDir;
use xxhash_rust::xxh3::Xxh3;

use super::ImportError;

/// The size of the numbers of a key: two revisions, version, lease, and the lengths of key and
/// value.
const HEAD_BYTES: usize = 6 * 8;

/// The bytes of pages that sled keeps in memory.
const CACHE_BYTES: u64 = 64 * 1024 * 1024;

/// The overhead that the quota of the store counts for each key.
pub(super) const KEY_OVERHEAD_BYTES: u64 = 64;

/// The keys that were read. Dropping it deletes them.
pub(super) struct ImportSpool {
    /// From mod revision and key to the key's numbers and the offset of its value.
    index: sled::Db,
    values: File,
    fingerprint: KeyspaceChecksum,
    _directory: TempDir,
}

/// A checksum over a sequence of keys with all their fields, to compare source and destination.
#[derive(Clone, Default)]
pub(super) struct KeyspaceChecksum {
    hash: Xxh3,
    keys: u64,
    bytes: u64,
}

impl ImportSpool {
    /// Creates an empty spool in `parent`.
    pub(super) fn new(parent: &Path) -> Result<Self, ImportError> {
        let create = || -> io::Result<Self> {
            let directory = tempfile::Builder::new()
                .prefix("mainstay-import-")
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(parent)?;
            let config = sled::Config::new().path(directory.path()).temporary(true);
            Ok(Self {
                index: config.cache_capacity(CACHE_BYTES).flush_every_ms(None).open()?,
                values: tempfile::tempfile_in(parent)?,
                fingerprint: KeyspaceChecksum::default(),
                _directory: directory,
            })
        };
        create().map_err(ImportError::during(format!(
            "create files in {}; see --spool-dir",
            parent.display()
        )))
    }

    /// Adds the next key.
    pub(super) fn push(&mut self, pair: &KeyValue) -> Result<(), ImportError> {
        let offset = self.fingerprint.bytes;
        let write = || -> io::Result<()> {
            self.values.write_all_at(&pair.value, offset)?;
            self.index
                .insert(index_key(pair), [&head(pair)[..], &offset.to_le_bytes()].concat())?;
            Ok(())
        };
        write().map_err(ImportError::during("write the keys that were read; see --spool-dir"))?;
        self.fingerprint.add(pair);
        Ok(())
    }

    /// The checksum over all keys, in the order in which they were added.
    pub(super) const fn fingerprint(&self) -> &KeyspaceChecksum {
        &self.fingerprint
    }

    /// The keys that were modified after `revision`, by mod revision and then by key.
    pub(super) fn after(
        &self,
        revision: u64,
    ) -> impl Iterator<Item = Result<KeyValue, ImportError>> {
        self.index.range(revision.saturating_add(1).to_be_bytes()..).map(|entry| {
            let pair = entry.map_err(Into::into).and_then(|(key, entry)| self.read(&key, &entry));
            pair.map_err(unreadable)
        })
    }

    /// The number of keys that were last modified at `revision` or before.
    pub(super) fn count_up_to(&self, revision: u64) -> Result<u64, ImportError> {
        let mut entries = self.index.range(..revision.saturating_add(1).to_be_bytes());
        entries.try_fold(0, |count, entry| entry.map(|_entry| count + 1)).map_err(unreadable)
    }

    /// Whether the spool has this key, equal in all fields.
    pub(super) fn contains(&self, pair: &KeyValue) -> Result<bool, ImportError> {
        let key = index_key(pair);
        let Some(entry) = self.index.get(&key).map_err(unreadable)? else { return Ok(false) };
        Ok(self.read(&key, &entry).map_err(unreadable)? == *pair)
    }

    fn read(&self, key: &[u8], mut entry: &[u8]) -> io::Result<KeyValue> {
        let mut next = || entry.try_get_u64_le();
        let (create_revision, mod_revision, version, lease) = (next()?, next()?, next()?, next()?);
        let (_key_len, value_len, offset) = (next()?, next()?, next()?);
        let mut value = vec![0; usize::try_from(value_len).map_err(io::Error::other)?];
        self.values.read_exact_at(&mut value, offset)?;
        let key = Bytes::copy_from_slice(
            key.get(8..).ok_or_else(|| io::Error::other("a key has no revision"))?,
        );
        Ok(KeyValue { key, value: value.into(), create_revision, mod_revision, version, lease })
    }
}

fn unreadable(error: impl Into<io::Error>) -> ImportError {
    ImportError::during("read back the keys that were read")(error.into())
}

fn index_key(pair: &KeyValue) -> Vec<u8> {
    [&pair.mod_revision.to_be_bytes()[..], &pair.key].concat()
}

impl KeyspaceChecksum {
    /// Adds the next key.
    pub(super) fn add(&mut self, pair: &KeyValue) {
        self.hash.update(&head(pair));
        self.hash.update(&pair.key);
        self.hash.update(&pair.value);
        self.keys += 1;
        self.bytes += (pair.key.len() + pair.value.len()) as u64;
    }

    /// The number of keys.
    pub(super) const fn keys(&self) -> u64 {
        self.keys
    }

    /// The total size of keys and values.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The value of the checksum.
    pub(super) fn value(&self) -> u128 {
        self.hash.digest128()
    }
}

fn head(pair: &KeyValue) -> [u8; HEAD_BYTES] {
    let numbers = [
        pair.create_revision,
        pair.mod_revision,
        pair.version,
        pair.lease,
        pair.key.len() as u64,
        pair.value.len() as u64,
    ];
    let mut head = [0; HEAD_BYTES];
    for (at, number) in numbers.into_iter().enumerate() {
        head[at * 8..at * 8 + 8].copy_from_slice(&number.to_le_bytes());
    }
    head
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(key: &'static str, mod_revision: u64) -> KeyValue {
        KeyValue {
            key: Bytes::from_static(key.as_bytes()),
            value: Bytes::from(vec![7; key.len() * 3]),
            create_revision: 2,
            mod_revision,
            version: 3,
            lease: u64::MAX,
        }
    }

    #[test]
    fn keys_come_back_by_revision_and_keys_of_one_revision_by_key() {
        let parent = tempfile::tempdir().expect("a directory");
        let mut spool = ImportSpool::new(parent.path()).expect("is created");
        for pair in [pair("a", 256), pair("b", 4), pair("c", 256), pair("", 3)] {
            spool.push(&pair).expect("is written");
        }
        let after = |revision| spool.after(revision).map(|it| it.expect("is read"));
        assert!(after(0).eq([pair("", 3), pair("b", 4), pair("a", 256), pair("c", 256)]));
        assert!(after(4).eq([pair("a", 256), pair("c", 256)]));
        assert_eq!([2, 4, 256].map(|it| spool.count_up_to(it).expect("is read")), [0, 2, 4]);
        assert_eq!((spool.fingerprint().keys(), spool.fingerprint().bytes()), (4, 12));
    }

    #[test]
    fn a_key_is_found_only_with_all_its_fields_and_nothing_stays_on_disk() {
        let parent = tempfile::tempdir().expect("a directory");
        let mut spool = ImportSpool::new(parent.path()).expect("is created");
        spool.push(&pair("a", 9)).expect("is written");
        let other_value = KeyValue { value: Bytes::from_static(b"777"), ..pair("a", 9) };
        let found = [pair("a", 9), pair("a", 8), pair("b", 9), other_value]
            .map(|pair| spool.contains(&pair).expect("is read"));
        assert_eq!(found, [true, false, false, false]);
        drop(spool);
        assert_eq!(parent.path().read_dir().expect("is listed").count(), 0);
    }

    #[test]
    fn a_fingerprint_depends_on_every_field_and_on_the_order() {
        let of = |pairs: &[KeyValue]| {
            let mut fingerprint = KeyspaceChecksum::default();
            pairs.iter().for_each(|pair| fingerprint.add(pair));
            fingerprint.value()
        };
        let base = of(&[pair("a", 9), pair("b", 4)]);
        assert_eq!(base, of(&[pair("a", 9), pair("b", 4)]));
        for other in [
            vec![pair("b", 4), pair("a", 9)],
            vec![pair("a", 9)],
            vec![pair("a", 9), pair("b", 5)],
            vec![pair("a", 9), KeyValue { version: 4, ..pair("b", 4) }],
            vec![pair("a", 9), KeyValue { lease: 0, ..pair("b", 4) }],
            vec![pair("a", 9), KeyValue { create_revision: 1, ..pair("b", 4) }],
            vec![pair("a", 9), KeyValue { value: Bytes::from_static(b"777"), ..pair("b", 4) }],
        ] {
            assert_ne!(base, of(&other), "{other:?}");
        }
    }
}
