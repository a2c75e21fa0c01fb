//! How a row of a node's own snapshot says where its value is: in the row, or in a value file.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::{
    cold::ValueReference,
    version_log::{value::Value, version::Version},
};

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
