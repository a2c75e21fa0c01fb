//! Bytes that must not appear in logs, errors or responses.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A secret, such as the hash of a password. Its `Debug` form does not contain it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(Bytes);

impl Secret {
    /// Wraps the bytes of a secret.
    #[must_use]
    pub const fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Whether it has no bytes, or only zeros, which bcrypt does not tell from none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.expose().iter().all(|byte| *byte == 0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret")
    }
}
