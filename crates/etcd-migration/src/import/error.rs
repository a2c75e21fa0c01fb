//! Why an import failed, and why one of its servers could not be read.

use std::error::Error;

use mainstay_client::{CallError, ErrorCode, Failure};
use tonic::Code;

/// A step of an import that failed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The import cannot be done, for this reason.
    #[error("{0}")]
    Refused(String),
    /// A cluster cannot be reached; nothing was done.
    #[error("{0}")]
    Unavailable(String),
    /// A call of etcd's API failed.
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// A call of the destination's native API failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The destination differs from the source after the import.
    #[error(
        "{found} keys were read back at revision {revision}, and they are not the {expected} keys \
         that were read from etcd: do not use this cluster, and begin again with new data \
         directories"
    )]
    Mismatch {
        /// The number of keys in the destination.
        found: u64,
        /// The number of keys in the source.
        expected: u64,
        /// The revision of both.
        revision: u64,
    },
    /// The next revision of the source cannot be followed, for this reason.
    #[error("{0}")]
    Gap(String),
    /// Another command has ended the import.
    #[error("the import was ended by another command")]
    Ended,
    /// Another step failed.
    #[error("{what}")]
    Failed {
        /// The step.
        what: String,
        /// The cause.
        source: Box<dyn Error + Send + Sync>,
    },
}

impl ImportError {
    /// Returns a function that wraps the cause of a failure of the step `what`.
    pub(super) fn during<E: Into<Box<dyn Error + Send + Sync>>>(
        what: impl Into<String>,
    ) -> impl FnOnce(E) -> Self {
        move |source| Self::Failed { what: what.into(), source: source.into() }
    }

    /// Whether the destination refused a step with this error code.
    pub(super) fn has_code(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Call(error) if error.has_code(code))
    }

    /// Whether the same work may succeed later.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Unavailable(_) | Self::Etcd(EtcdError::Unavailable(_)) => true,
            Self::Etcd(EtcdError::Refused { code, .. }) => {
                matches!(code, Code::Internal | Code::ResourceExhausted)
            }
            Self::Call(error) => match &error.failure {
                Failure::Refused(problem) => matches!(problem.status, 408 | 429 | 502..=504),
                failure => {
                    !matches!(failure, Failure::Malformed { .. } | Failure::Unsendable { .. })
                }
            },
            _ => false,
        }
    }

    /// Explains an error of the source, by which time the destination is unchanged.
    pub(super) fn of_source(error: impl Into<Self>) -> Self {
        match error.into() {
            Self::Etcd(EtcdError::Unavailable(why)) => {
                Self::Unavailable(format!("etcd cannot be read: {why}; nothing was done"))
            }
            Self::Etcd(error) => {
                let lacks_user = error.needs_login() || error.says("permission denied");
                let advice = if lacks_user {
                    ": name a user with the role root with --from-user"
                } else {
                    ""
                };
                Self::Refused(format!("etcd cannot be read: {error}; nothing was done{advice}"))
            }
            other => other,
        }
    }
}

/// Why a server could not be read.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    /// No endpoint responds.
    #[error("{0}")]
    Unavailable(String),
    /// The server refused the request.
    #[error("{address} refuses to {what}: {message}")]
    Refused {
        /// The address of the server.
        address: String,
        /// The request, as a verb phrase.
        what: &'static str,
        /// The gRPC status code.
        code: Code,
        /// The message of the server.
        message: String,
    },
    /// The revision was compacted while it was read.
    #[error("revision {revision} was compacted while it was read")]
    Compacted {
        /// The revision that was read.
        revision: u64,
    },
}

impl EtcdError {
    /// Whether it is a refusal with this text; etcd's codes do not tell its errors apart.
    pub(super) fn says(&self, text: &str) -> bool {
        matches!(self, Self::Refused { message, .. } if message.contains(text))
    }

    /// Whether the request had no user, or a token that has expired.
    pub(super) fn needs_login(&self) -> bool {
        let texts = [
            "user name is empty",
            "user name not found",
            "invalid auth token",
            "auth store is old",
        ];
        texts.iter().any(|text| self.says(text))
    }
}
