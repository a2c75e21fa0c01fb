//! Writes of an import, which keep the revisions of their source.

use crate::{
    key::Key,
    mvcc::Keyspace,
    query::KeyValue,
    version_log::{
        value::Value,
        version::{Version, VersionRef},
    },
};

impl Keyspace {
    /// Appends a pair unchanged. The key must not exist, and no revision in the store may be
    /// higher.
    pub(crate) fn import(&mut self, pair: KeyValue) -> (Key, u64) {
        let sub_revision = match self.log.last_position() {
            Some((revision, sub)) if revision == pair.mod_revision => sub + 1,
            _ => 0,
        };
        let reference = VersionRef::new(self.log.next_ordinal(), false);
        let links = self.log.links_after(self.index.insert(&pair.key, reference, &self.log));
        let version = Version {
            key: Key::new(&pair.key),
            value: Value::new(pair.value),
            mod_revision: pair.mod_revision,
            sub_revision,
            create_revision: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            previous: links.previous,
            skip: links.skip,
            chain_number: links.chain_number,
        };
        let key = version.key.clone();
        self.revision = pair.mod_revision;
        self.bytes += version.logical_bytes();
        self.live_count += 1;
        self.log.push(version);
        (key, pair.lease)
    }

    /// Removes the present version of a key without a tombstone; returns the key and its lease.
    pub(crate) fn forget(&mut self, key: &[u8]) -> Option<(Key, u64)> {
        let newest = self.newest(key)?.live()?;
        let version = self.log.get(newest).expect("the index refers to versions in the log");
        let (key, lease, previous) = (version.key.clone(), version.lease, version.previous);
        // A version from before the import, if there was one.
        if self.log.get(previous.ordinal()).is_some() {
            self.index.insert(key.as_slice(), previous, &self.log);
        } else {
            self.index.remove(key.as_slice());
        }
        let freed = self.log.free(newest).expect("it was there a moment ago");
        self.bytes -= freed.bytes;
        self.live_count -= 1;
        Some((key, lease))
    }
}
