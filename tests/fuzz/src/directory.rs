//! The files of a data directory, as a start reads them. An input replaces one file of a valid
//! directory; the entries of the log are applied, and the snapshot is restored.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use mainstay_storage::{
    LogPosition, NodeRecord, OfflineReader, SnapshotFormat, Storage, StorageOptions, Vote,
};
use mainstay_world::{Buggify, Disk};
use tokio::sync::oneshot;

use crate::{
    block_on,
    memory_disk::{Files, MemoryDisk},
    store::{self, IDENTITY},
    tagged,
};

/// The prefixes of the names of the files that the first byte of an input for the log selects.
const LOG_FILES: [&str; 3] = ["log-", "vote-", "folder"];

static VALID: LazyLock<Files> = LazyLock::new(|| block_on(write()));

async fn write() -> Files {
    let memory = MemoryDisk::with(Files::new());
    let disk: Arc<dyn Disk> = memory.clone();
    let directory =
        NodeRecord { node_id: 1, cluster_id: 1, epoch: 1, name: "n1".into(), removed: false };
    directory.save(&disk).await.expect("is written");
    let (segment_bytes, first_segment_bytes) = (4_096, 4_096);
    let options = StorageOptions { segment_bytes, first_segment_bytes, ..Default::default() };
    let opened = Storage::open(disk.clone(), disk, IDENTITY, options, Buggify::default()).await;
    let (storage, _recovered) = opened.expect("an empty directory opens");
    storage.save_vote(Vote { term: 1, node_id: 1, committed: true }).await.expect("is written");
    let entries = store::entries();
    for batch in entries.chunks(5) {
        let (done, synced) = oneshot::channel();
        storage.append(batch.to_vec(), Box::new(move |outcome| drop(done.send(outcome))));
        synced.await.expect("is answered").expect("is written");
        storage.save_committed(batch[0].position());
    }
    let last = Some(LogPosition { index: 9, term: 1 });
    let target = storage.snapshot_target();
    let mut snapshot = target
        .begin(last, Bytes::from("meta"), SnapshotFormat::SelfContained)
        .await
        .expect("begins");
    for chunk in store::chunks(&mut store::replayed(&entries)) {
        snapshot.write(chunk).await.expect("is written");
    }
    snapshot.finish().await.expect("is written");
    storage.shutdown().await;
    memory.files()
}

fn name_of(prefix: &str) -> &'static String {
    VALID.keys().find(|name| name.starts_with(prefix)).expect("the directory has such a file")
}

fn open_with(prefix: &str, content: &[u8]) -> Option<OfflineReader> {
    let mut files = VALID.clone();
    files.insert(name_of(prefix).clone(), content.to_vec());
    block_on(OfflineReader::open(MemoryDisk::with(files))).ok()
}

pub(crate) fn run_log(input: &[u8]) -> bool {
    let Some((tag, content)) = input.split_first() else { return false };
    let prefix = LOG_FILES[usize::from(*tag) % LOG_FILES.len()];
    let Some(reading) = open_with(prefix, content) else { return false };
    let first = reading.purged().map_or(0, |purged| purged.index.saturating_add(1));
    block_on(reading.entries(first)).is_ok_and(|entries| store::replayed(&entries).revision() > 1)
}

pub(crate) fn log_seeds() -> Vec<Vec<u8>> {
    LOG_FILES.iter().zip(0..).map(|(prefix, tag)| tagged(tag, &VALID[name_of(prefix)])).collect()
}

pub(crate) fn run_snapshot(input: &[u8]) -> bool {
    let Some(reading) = open_with("snapshot-", input) else { return false };
    let chunks = block_on(async {
        let (mut reader, mut chunks) = (reading.snapshot_reader().await.ok()??, Vec::new());
        while let Some(chunk) = reader.next().await.ok()? {
            chunks.push(chunk);
        }
        Some(chunks)
    });
    chunks.is_some_and(|chunks| store::restores(&chunks))
}

pub(crate) fn snapshot_seeds() -> Vec<Vec<u8>> {
    vec![VALID[name_of("snapshot-")].clone()]
}
