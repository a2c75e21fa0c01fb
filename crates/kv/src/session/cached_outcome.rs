//! The outcome of a request, cached so that a retry gets the same response.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    command::Command,
    outcome::{Applied, Refusal},
    version_log::version::ROW_OVERHEAD_BYTES,
};

/// An outcome, and the digest that identifies its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachedOutcome {
    /// Digest of the request.
    pub(crate) request: u128,
    /// The outcome.
    pub(crate) applied: Applied,
}

/// The digest and the size of a kept outcome.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OutcomeDigest {
    pub(crate) digest: u128,
    /// The logical bytes that it counts for.
    pub(crate) bytes: u64,
}

impl CachedOutcome {
    /// The response to a repeated request.
    ///
    /// # Errors
    /// [`Refusal::KeyReused`] if the request differs from the first one.
    pub(crate) fn repeat(&self, request: u128) -> Result<Applied, Refusal> {
        if self.request == request {
            Ok(Applied { repeated: true, ..self.applied.clone() })
        } else {
            Err(Refusal::KeyReused)
        }
    }

    /// Digest and size of the kept outcome; `scratch` is overwritten.
    pub(crate) fn digest(&self, scratch: &mut Vec<u8>) -> OutcomeDigest {
        encode(self, scratch);
        OutcomeDigest {
            digest: xxh3_128(scratch),
            bytes: scratch.len() as u64 + ROW_OVERHEAD_BYTES,
        }
    }
}

/// The digest that identifies a request; `scratch` is overwritten.
pub(crate) fn request_digest(command: &Command, scratch: &mut Vec<u8>) -> u128 {
    encode(command, scratch);
    xxh3_128(scratch)
}

fn encode<T: Serialize>(row: &T, scratch: &mut Vec<u8>) {
    scratch.clear();
    mainstay_codec::encode_into(row, scratch)
        .expect("the store's types have no sequences of unknown length");
}
