//! The messages by which the members agree on the secret of the cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The bytes of a secret; its `Debug` form does not show them.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretBytes(pub [u8; 32]);

impl fmt::Debug for SecretBytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SecretBytes")
    }
}

/// From a leader to a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the comment of a variant explains its fields")]
pub enum ClusterSecretRequest {
    /// Promise to ignore proposals of earlier terms, and report the accepted secret.
    Prepare { term: u64 },
    /// Accept this secret.
    Accept { term: u64, secret: SecretBytes },
    /// All members have accepted the secret with this fingerprint: demand it from now on.
    Enforce { fingerprint: [u8; 32] },
    /// The secret in force, for a member that does not know it.
    Supply {
        /// The term in which it was chosen.
        term: u64,
        secret: SecretBytes,
    },
}

/// The response to a [`ClusterSecretRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterSecretResponse {
    /// To [`ClusterSecretRequest::Prepare`]: the accepted secret, and the term in which it was
    /// proposed.
    Promised(Option<(u64, SecretBytes)>),
    /// To the others: whether the member has this secret now. `false` to
    /// [`ClusterSecretRequest::Prepare`]: it follows a later leader.
    Accepted(bool),
}
