//! Chunks of versions that refer to cold values, and their portable form.
//!
//! A row is a version followed by the [place](ValuePlace) of its value; with a reference, the
//! version's own value is empty. Such a chunk means something only beside the files of its node.
//! Each one corresponds to one ordinary chunk with the same number, so whatever leaves the node has
//! the format of a store without cold values.

use bytes::Bytes;

use crate::{
    cold::{LoadedValues, ValueReference},
    store::snapshot::{
        format::{CHUNK_HEADER_LEN, ChunkWriter, SnapshotChunkKind},
        restore::{RestoreError, RowReader},
        value_place::ValuePlace,
    },
    version_log::{value::Value, version::Version},
};

/// A decoded chunk of versions of a node's own snapshot.
#[derive(Debug)]
pub struct StoredChunk {
    number: u32,
    rows: Vec<(Version, Option<ValueReference>)>,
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
            let (version, place): (_, ValuePlace) = reader.decode(row)?;
            rows.push((version, place.reference()));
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
