//! Chunks of versions that refer to cold values, and their portable form.
//!
//! A row is a version followed by an optional [`ValueReference`]; with a reference, the version's
//! own value is empty. Such a chunk means something only beside the files of its node. Each one
//! corresponds to one ordinary chunk with the same number, so whatever leaves the node has the
//! format of a store without cold values.

use std::borrow::Cow;

use bytes::Bytes;

use crate::{
    cold::{LoadedValues, ValueReference},
    store::snapshot::{
        format::{CHUNK_HEADER_LEN, ChunkWriter, SnapshotChunkKind},
        restore::{RestoreError, RowReader},
    },
    version_log::{value::Value, version::Version},
};

/// A decoded chunk of versions of a node's own snapshot.
#[derive(Debug)]
pub struct StoredChunk {
    number: u32,
    rows: Vec<(Version, Option<ValueReference>)>,
}

/// The row of a version.
pub(super) fn stored_row(version: &Version) -> (Cow<'_, Version>, Option<ValueReference>) {
    match version.value.as_cold() {
        Some(cold) => {
            let without_value = Version { value: Value::EMPTY, ..version.clone() };
            (Cow::Owned(without_value), Some(*cold.reference()))
        }
        None => (Cow::Borrowed(version), None),
    }
}

impl StoredChunk {
    /// Decodes a chunk; `None` if it is of another kind, and thus portable as it is.
    ///
    /// # Errors
    /// [`RestoreError`] if it is damaged.
    pub fn decode(chunk: &[u8]) -> Result<Option<Self>, RestoreError> {
        if chunk.get(CHUNK_HEADER_LEN - 1) != Some(&(SnapshotChunkKind::StoredVersions as u8)) {
            return Ok(None);
        }
        let (_kind, mut reader) = RowReader::of(chunk, None)?;
        let mut rows = Vec::new();
        while let Some(row) = reader.next()? {
            rows.push(reader.decode(row)?);
        }
        Ok(Some(Self { number: reader.number, rows }))
    }

    /// The cold values that it refers to.
    pub fn references(&self) -> impl Iterator<Item = &ValueReference> {
        self.rows.iter().filter_map(|(_version, reference)| reference.as_ref())
    }

    /// The portable chunk; `None` if a value is not among the `loaded` ones.
    #[must_use]
    pub fn into_portable(self, loaded: &LoadedValues) -> Option<Bytes> {
        let mut chunk = ChunkWriter::new(self.number, SnapshotChunkKind::Versions, usize::MAX);
        for (mut version, reference) in self.rows {
            if let Some(reference) = reference {
                version.value = Value::new(loaded.get(&reference)?.clone());
            }
            chunk.push(&version);
        }
        Some(chunk.finish())
    }
}
