//! Writes of an import, which keep the revisions of their source.

use crate::{
    key::Key,
    mvcc::{Keyspace, WriteTxn},
    query::KeyValue,
    version_log::version::{Version, VersionRef},
};

impl Keyspace {
    /// Appends a pair unchanged; no revision in the store may be higher. If its key exists, it is
    /// the next version or the deletion. Returns the key and the lease that it had before.
    pub(crate) fn import(&mut self, pair: KeyValue) -> (Key, u64) {
        let sub_revision = match self.log.last_position() {
            Some((revision, sub)) if revision == pair.mod_revision => sub + 1,
            _ => 0,
        };
        self.revision = pair.mod_revision;
        let Some(present) = self.get(&pair.key) else {
            return (self.import_new_key(pair, sub_revision), 0);
        };
        let (key, lease_before) = (present.key.clone(), present.lease);
        let mut write_txn = WriteTxn { revision: pair.mod_revision, count: sub_revision };
        if pair.version == 0 {
            self.delete_key(&mut write_txn, &key);
        } else {
            self.put(&mut write_txn, &pair.key, Some(pair.value), Some(pair.lease));
        }
        (key, lease_before)
    }

    fn import_new_key(&mut self, pair: KeyValue, sub_revision: u32) -> Key {
        let reference = VersionRef::new(self.log.next_ordinal(), false);
        let links = self.log.links_after(self.index.insert(&pair.key, reference, &self.log));
        let version = Version::of_pair(pair, sub_revision).linked(links);
        let key = version.key.clone();
        self.bytes += version.logical_bytes();
        self.live_count += 1;
        self.log.push(version);
        key
    }

    /// Removes the present version of a key without a tombstone; returns the key and its lease.
    pub(crate) fn forget(&mut self, key: &[u8]) -> Option<(Key, u64)> {
        let newest = self.newest(key)?.live()?;
        let version = self.log.get(newest).expect("the index refers to versions in the log");
        let (key, lease, previous) = (version.key.clone(), version.lease, version.previous);
        // A tombstone keeps the key absent. Any other older version would become the present one,
        // so the whole history of the key is removed.
        let keeps_history = self.log.get(previous.ordinal()).is_some_and(Version::is_tombstone);
        if keeps_history {
            self.index.insert(key.as_slice(), previous, &self.log);
        } else {
            self.index.remove(key.as_slice());
        }
        let mut next = newest;
        while let Some(freed) = self.log.free(next) {
            self.bytes -= freed.bytes;
            if keeps_history {
                break;
            }
            next = freed.previous.ordinal();
        }
        self.live_count -= 1;
        Some((key, lease))
    }
}
