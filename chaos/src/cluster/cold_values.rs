//! The cold values of a node, read from its disk between two steps.

use std::collections::BTreeMap;

use bytes::Bytes;
use mainstay_kv::{KeyValue, StoredPair, StoredValue, ValueBatch};
use mainstay_storage::value_file_name;

use crate::{cluster::Cluster, simulated::disk::FilePlace};

impl Cluster {
    /// The pairs with the synced bytes of their cold values, which are not verified.
    pub(super) fn complete_from_disk(&self, node: u32, pairs: Vec<StoredPair>) -> Vec<KeyValue> {
        let files: BTreeMap<String, Bytes> =
            self.synced_files(node, "values-").into_iter().collect();
        let complete = |pair: StoredPair| {
            let value = match pair.value {
                StoredValue::InMemory(value) => value,
                StoredValue::Cold(cold) => {
                    let (file, offset) = (cold.reference().file, cold.reference().offset as usize);
                    let content = files.get(&value_file_name(file));
                    let end = offset + cold.reference().stored_len() as usize;
                    let stored = content.and_then(|content| content.get(offset..end));
                    let value = stored.and_then(|it| cold.reference().value_in(it.to_vec().into()));
                    value.unwrap_or(Bytes::from_static(b"not on the disk"))
                }
            };
            KeyValue { value, ..pair.without_value }
        };
        pairs.into_iter().map(complete).collect()
    }

    /// Where the newest cold value of a running node begins.
    #[must_use]
    pub fn newest_cold_value(&self, node: u32) -> Option<FilePlace> {
        let mut all = ValueBatch::default();
        self.consensus(node)?
            .replica
            .read(|store| while store.collect_cold(&mut all, usize::MAX, |_| true) {});
        let newest = *all.values().last()?.as_cold()?.reference();
        Some(FilePlace { file: value_file_name(newest.file), offset: newest.offset.into() })
    }
}
