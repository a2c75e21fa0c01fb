//! etcd's database files: the pages of bbolt, and the import of their keys and leases.

use std::io::{self, Read as _};

use mainstay_etcd_migration::{
    SavedDatabase,
    bbolt::{FileBytes, FileLayoutPlanner, FileReader, FileWriter},
};

struct Memory<'a>(&'a [u8]);

impl FileBytes for Memory<'_> {
    type Error = io::Error;

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.get(offset as usize..).unwrap_or_default().read_exact(buffer)
    }
}

pub(crate) fn run(input: &[u8]) -> bool {
    let Ok(mut file) = FileReader::open(Memory(input), input.len() as u64) else { return false };
    // The import stops at the first entry that it cannot use; this walk goes on to the end.
    if let Ok(Some(mut entries)) = file.bucket("key") {
        while let Ok(Some(_entry)) = entries.next() {}
    }
    SavedDatabase::read_trimming(&mut Memory(input), input.len() as u64, &mut |_store| Ok(()))
        .is_ok()
}

/// Files whose keys fit into one leaf, and need a branch with overflow pages.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec![file(3, 5), file(3, 2_100), file(1, 5_000)]
}

fn file(keys: u8, value_len: usize) -> Vec<u8> {
    let version = |revision: u8| {
        let name = [&u64::from(revision).to_be_bytes()[..], b"_", &[0; 8]].concat();
        // A `KeyValue` with lease 7; the length of its value takes two bytes.
        let mut pair = vec![0x0a, 1, revision, 0x10, revision, 0x18, revision, 0x20, 1, 0x30, 7];
        pair.extend([0x2a, value_len as u8 | 0x80, (value_len >> 7) as u8]);
        pair.resize(pair.len() + value_len, b'v');
        (name, pair)
    };
    let buckets = [
        ("key", (2..2 + keys).map(version).collect()),
        ("lease", vec![(7_u64.to_be_bytes().to_vec(), vec![0x08, 7, 0x10, 60])]),
        ("meta", vec![(b"consistent_index".to_vec(), 9_u64.to_be_bytes().to_vec())]),
    ];
    let mut planner = FileLayoutPlanner::new();
    for (name, entries) in &buckets {
        planner.bucket(name);
        entries.iter().for_each(|(key, value)| planner.entry(key, value.len()));
    }
    let mut writer = FileWriter::new(planner.finish());
    for (name, entries) in &buckets {
        writer.bucket(name);
        entries.iter().for_each(|(key, value)| writer.entry(key, value));
    }
    writer.finish().expect("is written as planned")
}
