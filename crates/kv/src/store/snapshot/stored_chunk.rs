//! Chunks of versions that refer to cold values, and their portable form.
//!
//! A row is a version followed by the [place](ValuePlace) of its value; with a reference, the
//! version's own value is empty. Such a chunk means something only beside the files of its node.
//! Each one corresponds to one ordinary chunk with the same number, so whatever leaves the node has
//! the format of a store without cold values.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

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

/// Where the value of a row is.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum ValuePlace {
    InRow,
    InFile(ValueReference),
    /// With its length in the file.
    Compressed(ValueReference, u32),
}

impl ValuePlace {
    fn of(reference: ValueReference) -> Self {
        reference
            .compressed_len
            .map_or(Self::InFile(reference), |len| Self::Compressed(reference, len))
    }

    pub(super) const fn reference(self) -> Option<ValueReference> {
        match self {
            Self::InRow => None,
            Self::InFile(reference) => Some(reference),
            Self::Compressed(reference, len) => {
                Some(ValueReference { compressed_len: Some(len), ..reference })
            }
        }
    }
}

/// The row of a version.
pub(super) fn stored_row(version: &Version) -> (Cow<'_, Version>, ValuePlace) {
    match version.value.as_cold() {
        Some(cold) => {
            let without_value = Version { value: Value::EMPTY, ..version.clone() };
            (Cow::Owned(without_value), ValuePlace::of(*cold.reference()))
        }
        None => (Cow::Borrowed(version), ValuePlace::InRow),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_the_places_of_a_value() {
        let plain = ValueReference { file: 1, offset: 2, len: 3, digest: 4, compressed_len: None };
        let compressed = ValueReference { compressed_len: Some(5), ..plain };
        for (reference, golden) in [
            (None, &[0][..]),
            (Some(plain), &[1, 1, 2, 3, 4]),
            (Some(compressed), &[2, 1, 2, 3, 4, 5]),
        ] {
            let place = reference.map_or(ValuePlace::InRow, ValuePlace::of);
            assert_eq!(mainstay_codec::encode(&place).expect("encodes"), golden);
            let decoded: ValuePlace = mainstay_codec::decode(golden, 6).expect("decodes");
            assert_eq!(decoded.reference(), reference);
        }
    }
}
