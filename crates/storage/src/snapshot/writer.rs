//! Writing a snapshot, in steps; it becomes visible only when all of it is durable.
//!
//! Small chunks are written together, since each call waits for its turn at the disk. The file is
//! synced every few MiB, so that no single sync is large enough to delay those of the log.
//! [`SnapshotWriter::finish`] writes the end record, syncs, renames the file and syncs the
//! directory; only then does the snapshot exist. If a writer is dropped earlier, its temporary file
//! is removed.

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use mainstay_codec::FileKind;
use mainstay_world::{CrashPoint, FileId};

use crate::{
    disk::record_file::TEMPORARY,
    entry::LogPosition,
    options::ValueOptions,
    snapshot::{
        SnapshotFile, SnapshotInfo, SnapshotStore, chain_seed,
        format::{
            SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_META_BYTES_MAX, SnapshotFormat, SnapshotHead,
            SnapshotRecordKind, SnapshotTrailer, end_record, record_header, value_list,
        },
        snapshot_name,
    },
    values::{ValueFile, ValueFiles},
};

/// The bytes that are collected for one write.
const WRITE_BYTES: u64 = 256 * 1024;

/// Shorter chunks are compressed in place. Another thread would cost a turn of a busy event loop for
/// each, and a store of cold values has thousands for each GiB.
const OFFLOADED_BYTES_MIN: usize = 32 * 1024;

/// A snapshot that is being written.
pub struct SnapshotWriter {
    file: TemporaryFile,
    info: SnapshotInfo,
    number: u64,
    chain: u32,
    end: SnapshotTrailer,
    /// The end of the file, which is not written yet.
    buffer: Vec<u8>,
    /// Bytes added since the last sync; 0 when the file gets its name.
    unsynced: u64,
    /// Whether a call has failed: the content of the file is then unknown, and it is not written
    /// again.
    is_broken: bool,
    format: SnapshotFormat,
    /// The value files that it refers to.
    value_files: BTreeMap<u64, Arc<ValueFile>>,
}

/// The file under its temporary name; removed when dropped before the rename.
struct TemporaryFile {
    store: Arc<SnapshotStore>,
    id: FileId,
    name: String,
    /// The bytes written, which count as used from the space reserved for a snapshot.
    bytes: u64,
    is_renamed: bool,
}

impl SnapshotWriter {
    /// Adds a chunk, compressed if the format allows it and that saves enough.
    ///
    /// # Errors
    /// The error of the disk; the snapshot is then unusable and every later call fails. A full disk
    /// is reported as `StorageFull` or `QuotaExceeded`.
    ///
    /// # Panics
    /// If the chunk is larger than [`SNAPSHOT_CHUNK_BYTES_MAX`].
    pub async fn write(&mut self, chunk: Bytes) -> io::Result<()> {
        assert!(
            chunk.len() <= SNAPSHOT_CHUNK_BYTES_MAX,
            "a snapshot's chunk has at most {SNAPSHOT_CHUNK_BYTES_MAX} bytes"
        );
        self.end.chunks += 1;
        self.end.bytes += chunk.len() as u64;
        let compressed = if self.format < SnapshotFormat::Compressed {
            None
        } else if chunk.len() < OFFLOADED_BYTES_MIN {
            mainstay_codec::compress(&chunk)
        } else {
            let chunk = chunk.clone();
            mainstay_world::offload(move || mainstay_codec::compress(&chunk)).await
        };
        match compressed {
            Some(compressed) => self.record(SnapshotRecordKind::CompressedChunk, &compressed)?,
            None => self.record(SnapshotRecordKind::Chunk, &chunk)?,
        }
        if self.buffer.len() as u64 >= WRITE_BYTES.min(self.file.store.sync_bytes / 4) {
            self.flush().await?;
        }
        self.file.store.buggify.pause(CrashPoint::SnapshotChunkWritten).await;
        if self.unsynced >= self.file.store.sync_bytes {
            self.sync().await?;
        }
        Ok(())
    }

    /// The format in which the snapshot was begun.
    #[must_use]
    pub const fn format(&self) -> SnapshotFormat {
        self.format
    }

    /// Notes that a chunk refers to `file`, which is then kept as long as the snapshot.
    ///
    /// # Panics
    /// Unless its format has value files.
    pub fn refer_to(&mut self, file: &Arc<ValueFile>) {
        assert!(self.format >= SnapshotFormat::WithValueFiles, "the format has value files");
        self.value_files.entry(file.id()).or_insert_with(|| Arc::clone(file));
    }

    /// Makes the snapshot durable and current, unless a newer one was finished before.
    ///
    /// # Errors
    /// The error of the disk; the previous snapshot then stays current.
    pub async fn finish(mut self) -> io::Result<SnapshotInfo> {
        let value_files: Vec<_> = std::mem::take(&mut self.value_files).into_values().collect();
        self.info.content_bytes = self.end.bytes;
        if !value_files.is_empty() {
            self.end.value_files = u32::try_from(value_files.len()).map_err(io::Error::other)?;
            let list = value_list(value_files.iter().map(|file| (file.id(), file.durable_bytes())));
            self.record(SnapshotRecordKind::ValueFiles, &list)?;
        }
        let end = end_record(&self.end, self.chain);
        self.put(&end);
        let store = Arc::clone(&self.file.store);
        let disk = &store.disk;
        self.sync().await?;
        store.buggify.pause(CrashPoint::BeforeSnapshotRename).await;
        assert!(
            self.unsynced == 0 && !self.is_broken,
            "only a whole, synced snapshot gets its name"
        );
        // From here on the next start may find the snapshot, also if a call fails.
        value_files.iter().for_each(|file| file.pin());
        disk.rename(&self.file.name, &self.info.file_name).await?;
        self.file.is_renamed = true;
        store.buggify.pause(CrashPoint::AfterSnapshotRename).await;
        crate::disk::sync_directory(&store.buggify, disk).await?;
        let mut finished = SnapshotFile::new(self.info.clone(), self.number, Arc::clone(disk));
        finished.value_files = value_files;
        let finished = Arc::new(finished);
        let superseded = {
            let mut state = store.state();
            match &state.current {
                Some(current) if current.is_newer_than(&finished) => Some(finished),
                Some(_) | None => state.current.replace(finished),
            }
        };
        if let Some(superseded) = superseded {
            superseded.supersede();
        }
        store.on_finished.notify_one();
        Ok(self.info.clone())
    }

    fn record(&mut self, kind: SnapshotRecordKind, body: &[u8]) -> io::Result<()> {
        self.refuse_if_broken()?;
        let (head, chain) = record_header(kind, self.chain, body);
        self.chain = chain;
        self.put(&head);
        self.put(body);
        Ok(())
    }

    fn put(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        self.info.bytes += bytes.len() as u64;
        self.unsynced += bytes.len() as u64;
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.refuse_if_broken()?;
        if self.buffer.is_empty() {
            return Ok(());
        }
        let (offset, bytes) = (self.file.bytes, Bytes::from(std::mem::take(&mut self.buffer)));
        self.file.bytes += bytes.len() as u64;
        self.file.store.state().unfinished_bytes += bytes.len() as u64;
        let outcome = self.file.store.disk.write_at(self.file.id, offset, bytes).await;
        self.note(outcome)
    }

    async fn sync(&mut self) -> io::Result<()> {
        self.flush().await?;
        self.unsynced = 0;
        let outcome = self.file.store.disk.sync_data(self.file.id).await;
        self.note(outcome)
    }

    const fn note(&mut self, outcome: io::Result<()>) -> io::Result<()> {
        self.is_broken |= outcome.is_err();
        outcome
    }

    fn refuse_if_broken(&self) -> io::Result<()> {
        if self.is_broken {
            return Err(io::Error::other("an earlier part of the snapshot was not written"));
        }
        Ok(())
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        self.store.state().unfinished_bytes -= self.bytes;
        // The calls submit both operations; a file that remains is removed at the next start.
        drop(self.store.disk.close(self.id));
        if !self.is_renamed {
            drop(self.store.disk.remove(&self.name));
        }
    }
}

/// The directory that a snapshot is written to.
pub struct SnapshotTarget {
    pub(crate) snapshots: Arc<SnapshotStore>,
    /// A frame of the log that is known to be synced.
    pub(crate) synced_frame: u64,
    /// The value files that the snapshot may refer to.
    pub value_files: ValueFiles,
    /// The options for values.
    pub value_options: ValueOptions,
}

impl SnapshotTarget {
    /// Begins a snapshot of the state after `last`, in `format`. `meta` is returned in
    /// [`SnapshotInfo`](crate::SnapshotInfo).
    ///
    /// # Errors
    /// The error of the disk; the previous snapshot stays current.
    ///
    /// # Panics
    /// If `meta` is larger than [`crate::SNAPSHOT_META_BYTES_MAX`].
    pub async fn begin(
        &self,
        last: Option<LogPosition>,
        meta: Bytes,
        format: SnapshotFormat,
    ) -> io::Result<SnapshotWriter> {
        assert!(
            meta.len() <= SNAPSHOT_META_BYTES_MAX,
            "a snapshot's meta record has at most {SNAPSHOT_META_BYTES_MAX} bytes"
        );
        let store = Arc::clone(&self.snapshots);
        let number = {
            let mut state = store.state();
            state.next_number += 1;
            state.next_number - 1
        };
        let file_name = snapshot_name(last, number);
        let name = format!("{file_name}{TEMPORARY}");
        let id = store.disk.create(&name).await?;
        let header = store.identity.header(FileKind::Snapshot, format as u16).to_bytes();
        let file = TemporaryFile { store, id, name, bytes: 0, is_renamed: false };

        let head = mainstay_codec::encode(&SnapshotHead { last, meta: meta.clone() })
            .expect("a position and bytes have known lengths");
        let mut writer = SnapshotWriter {
            file,
            info: SnapshotInfo { last, meta, bytes: 0, content_bytes: 0, file_name },
            number,
            chain: chain_seed(&header),
            end: SnapshotTrailer { synced_frame: self.synced_frame, ..SnapshotTrailer::default() },
            buffer: Vec::new(),
            unsynced: 0,
            is_broken: false,
            format,
            value_files: BTreeMap::new(),
        };
        writer.put(&header);
        writer.record(SnapshotRecordKind::Head, &head)?;
        writer.flush().await?;
        Ok(writer)
    }
}
