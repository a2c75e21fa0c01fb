//! Reading a snapshot chunk by chunk, with verification.
//!
//! A chunk is returned only if its checksum is valid. Whether the snapshot is complete is known
//! only when [`SnapshotReader::next`] returns `None`. So a restored state is built separately, and
//! replaces the current one only after that.

use std::{io, sync::Arc};

use bytes::Bytes;
use mainstay_codec::{FILE_HEADER_LEN, FileHeader, FileKind};
use mainstay_world::Disk;
use tokio::sync::watch;

use crate::{
    disk::OpenFile,
    error::corruption::{Corruption, CorruptionKind, SnapshotFormatError},
    identity::{ForeignFileError, Identity},
    snapshot::{
        SnapshotFile, SnapshotInfo, chain_seed,
        format::{
            RecordHeader, SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_FORMAT, SNAPSHOT_RECORD_LEN,
            SnapshotFormat, SnapshotRecordKind, SnapshotTrailer, read_end, read_value_list,
        },
    },
    values::ValueFile,
};

/// Reads one snapshot sequentially. Its file is not removed while a reader exists.
pub struct SnapshotReader {
    // Declared before `snapshot`, so that the file is closed before it may be removed.
    file: OpenFile,
    snapshot: Arc<SnapshotFile>,
    offset: u64,
    /// The next record's header, which was read together with the previous body.
    head: Bytes,
    chain: u32,
    seen: SnapshotTrailer,
    is_done: bool,
    is_compressed: bool,
    /// Receives the file and the offset of damage.
    damage_reports: Option<watch::Sender<Option<(String, u64)>>>,
}

/// Why a snapshot cannot be read to its end.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotReadError {
    /// The disk cannot read the data.
    #[error("cannot read {file} at byte {offset}")]
    Read {
        /// The file's name.
        file: String,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
    /// The file belongs to another node, cluster or epoch, or is not a snapshot.
    #[error("{file} cannot be used")]
    Foreign {
        /// The file's name.
        file: String,
        /// The reason.
        #[source]
        source: ForeignFileError,
    },
    /// The data was changed since it was written.
    #[error(
        "{file} is damaged at byte {offset}; nothing of it may be used, \
         see docs/runbook/damaged-data.md"
    )]
    Damaged {
        /// The file's name.
        file: String,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The kind of damage.
        #[source]
        source: Corruption,
    },
}

impl SnapshotReadError {
    /// Publishes the file and the offset, unless the disk has only failed to read.
    pub(crate) fn report_damage(&self, reports: &watch::Sender<Option<(String, u64)>>) {
        let place = match self {
            Self::Read { .. } => return,
            Self::Foreign { file, .. } => (file.clone(), 0),
            Self::Damaged { file, offset, .. } => (file.clone(), *offset),
        };
        reports.send_replace(Some(place));
    }
}

impl SnapshotReader {
    pub(crate) async fn open(
        disk: Arc<dyn Disk>,
        identity: &Identity,
        snapshot: Arc<SnapshotFile>,
    ) -> Result<Self, SnapshotReadError> {
        let name = &snapshot.info.file_name;
        let failed = |source| SnapshotReadError::Read { file: name.clone(), offset: 0, source };
        let id = disk.open(name).await.map_err(failed)?;
        let file = OpenFile { disk, id };
        let front_len = FILE_HEADER_LEN + SNAPSHOT_RECORD_LEN;
        let front = file.disk.read_at(id, 0, front_len).await.map_err(failed)?;
        identity
            .check(&front, FileKind::Snapshot, SNAPSHOT_FORMAT)
            .map_err(|source| SnapshotReadError::Foreign { file: name.clone(), source })?;
        let header = FileHeader::from_bytes(&front, FileKind::Snapshot, SNAPSHOT_FORMAT);
        let is_compressed = header.is_ok_and(|it| it.format >= SnapshotFormat::Compressed as u16);
        let chain = chain_seed(&front[..FILE_HEADER_LEN]);
        let mut reader = Self {
            file,
            snapshot,
            offset: FILE_HEADER_LEN as u64,
            head: front.slice(FILE_HEADER_LEN..),
            chain,
            seen: SnapshotTrailer::default(),
            is_done: false,
            is_compressed,
            damage_reports: None,
        };
        let (kind, _head) = reader.record().await?;
        if kind != SnapshotRecordKind::Head {
            return Err(reader.damaged(SnapshotFormatError::Head));
        }
        Ok(reader)
    }

    pub(crate) fn reporting_to(self, reports: watch::Sender<Option<(String, u64)>>) -> Self {
        Self { damage_reports: Some(reports), ..self }
    }

    /// Reads the rest from the device.
    pub(crate) fn bypass_cache(&self) {
        self.file.disk.bypass_cache(self.file.id);
    }

    /// The metadata of the snapshot.
    #[must_use]
    pub fn info(&self) -> &SnapshotInfo {
        &self.snapshot.info
    }

    /// Whether the file has the format [`SnapshotFormat::Compressed`].
    #[must_use]
    pub const fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// The value file with this id, if the snapshot refers to it. It is kept like the snapshot.
    #[must_use]
    pub fn value_file(&self, id: u64) -> Option<&Arc<ValueFile>> {
        self.snapshot.value_file(id)
    }

    /// The next chunk; `None` when all chunks were read and match the end record.
    ///
    /// # Errors
    /// [`SnapshotReadError`]; the chunks read so far must then be discarded.
    pub async fn next(&mut self) -> Result<Option<Bytes>, SnapshotReadError> {
        if self.is_done {
            return Ok(None);
        }
        let (mut kind, mut body) = self.record().await?;
        if kind == SnapshotRecordKind::ValueFiles {
            let listed = read_value_list(&body).map_err(|fault| self.damaged(fault))?;
            self.seen.value_files = u32::try_from(listed.len()).unwrap_or(u32::MAX);
            (kind, body) = self.record().await?;
        }
        match kind {
            SnapshotRecordKind::Chunk | SnapshotRecordKind::CompressedChunk => {
                if kind == SnapshotRecordKind::CompressedChunk {
                    let chunk = mainstay_codec::decompress(&body, SNAPSHOT_CHUNK_BYTES_MAX);
                    body = chunk.map_err(|_| self.damaged(SnapshotFormatError::Length))?.into();
                }
                self.seen.chunks += 1;
                self.seen.bytes += body.len() as u64;
                Ok(Some(body))
            }
            SnapshotRecordKind::Head => Err(self.damaged(SnapshotFormatError::Head)),
            SnapshotRecordKind::ValueFiles => Err(self.damaged(SnapshotFormatError::ValueFileList)),
            SnapshotRecordKind::End => {
                self.is_done = true;
                self.check_end(&body)?;
                Ok(None)
            }
        }
    }

    /// Reads and verifies the record at the current offset.
    async fn record(&mut self) -> Result<(SnapshotRecordKind, Bytes), SnapshotReadError> {
        let head = RecordHeader::read(&self.head).map_err(|fault| self.damaged(fault))?;
        let body_at = self.offset + SNAPSHOT_RECORD_LEN as u64;
        let wanted = head.body_len + SNAPSHOT_RECORD_LEN;
        let read = self.file.disk.read_at(self.file.id, body_at, wanted).await;
        let mut body = read.map_err(|source| SnapshotReadError::Read {
            file: self.info().file_name.clone(),
            offset: body_at,
            source,
        })?;
        if body.len() < head.body_len {
            return Err(self.damaged(SnapshotFormatError::Length));
        }
        let next = body.split_off(head.body_len);
        self.chain = head.check(self.chain, &body).map_err(|fault| self.damaged(fault))?;
        if head.kind == SnapshotRecordKind::End {
            let mut end = self.head.to_vec();
            end.extend_from_slice(&body);
            self.offset = body_at + body.len() as u64;
            return Ok((head.kind, end.into()));
        }
        self.offset = body_at + body.len() as u64;
        self.head = next;
        Ok((head.kind, body))
    }

    fn check_end(&self, record: &[u8]) -> Result<(), SnapshotReadError> {
        let end = read_end(record).map_err(|fault| self.damaged(fault))?;
        let counted = SnapshotTrailer { synced_frame: end.synced_frame, ..self.seen };
        if end != counted || self.offset != self.info().bytes {
            return Err(self.damaged(SnapshotFormatError::Count));
        }
        Ok(())
    }

    fn damaged(&self, fault: SnapshotFormatError) -> SnapshotReadError {
        let error = SnapshotReadError::Damaged {
            file: self.info().file_name.clone(),
            offset: self.offset,
            source: Corruption(CorruptionKind::Snapshot(fault)),
        };
        if let Some(reports) = &self.damage_reports {
            error.report_damage(reports);
        }
        error
    }
}

impl std::fmt::Debug for SnapshotReader {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("SnapshotReader")
            .field("info", &self.info())
            .field("offset", &self.offset)
            .finish_non_exhaustive()
    }
}
