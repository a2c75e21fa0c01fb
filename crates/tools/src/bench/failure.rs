//! Why an operation of a load failed.
//!
//! Failures are counted by their text, which is also their key in the JSON report. So it is short,
//! and names no key.

use std::{io, time::Duration};

use mainstay_client::{CallError, WatchError};
use tonic::Status;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("connection refused")]
    ConnectionRefused,
    #[error("connection lost")]
    ConnectionLost,
    #[error("no connection")]
    NoConnection,
    #[error(transparent)]
    Io(io::Error),
    #[error("no answer within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// A call of the Rust client.
    #[error("{}", .0.code().map_or_else(|| .0.failure.to_string(), str::to_owned))]
    Call(#[from] CallError),
    /// A refusal of the native API, with the code of its problem document.
    #[error("{status} {code}")]
    Refused { status: u16, code: String },
    #[error("{:?}: {}", .0.code(), .0.message())]
    Grpc(Box<Status>),
    #[error(transparent)]
    Watch(Box<WatchError>),
    #[error("cas needs --api native")]
    CasUnsupported,
    #[error("a failed comparison came without the key")]
    KeyMissing,
    #[error("{0} conflicts in a row")]
    Conflicts(u32),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Self::ConnectionRefused,
            io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::UnexpectedEof => Self::ConnectionLost,
            _ => Self::Io(error),
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Grpc(Box::new(status))
    }
}
