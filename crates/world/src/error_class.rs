//! Classifies errors of the operating system by whether a retry can help.

use std::io::{self, ErrorKind};

use rustix::io::Errno;

/// Whether the cause of a failed call may be temporary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// The disk or its quota is full.
    Full,
    /// The process or the machine is out of descriptors or memory, or a signal interrupted the
    /// call. The disk itself is healthy.
    Transient,
    /// Anything else: a retry cannot help.
    Permanent,
}

impl ErrorClass {
    /// The class of `error`.
    #[must_use]
    pub fn of(error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Full,
            ErrorKind::Interrupted | ErrorKind::WouldBlock | ErrorKind::OutOfMemory => {
                Self::Transient
            }
            _ if is_out_of_descriptors(error) => Self::Transient,
            _ => Self::Permanent,
        }
    }
}

/// Whether the process or the machine is out of file descriptors. The kernel allocates the
/// descriptor first, so the failed call had no effect.
fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Whether a network file system fails like this while its server is away or restarts. Not part of
/// [`ErrorClass`]: on the disk of a data directory, `EIO` is never retried.
pub(crate) fn is_file_server_outage(error: &io::Error) -> bool {
    const ERRNOS: [Errno; 7] = [
        Errno::STALE,
        Errno::IO,
        Errno::TIMEDOUT,
        Errno::NOTCONN,
        Errno::CONNRESET,
        Errno::HOSTDOWN,
        Errno::HOSTUNREACH,
    ];
    Errno::from_io_error(error).is_some_and(|errno| ERRNOS.contains(&errno))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_errors_are_distinguished_from_permanent_ones() {
        let of = |errno: Errno| ErrorClass::of(&errno.into());
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::INTR, Errno::AGAIN] {
            assert_eq!(of(errno), ErrorClass::Transient, "{errno}");
        }
        for errno in [Errno::NOSPC, Errno::DQUOT] {
            assert_eq!(of(errno), ErrorClass::Full, "{errno}");
        }
        for errno in [Errno::IO, Errno::ROFS, Errno::NOENT, Errno::ACCESS] {
            assert_eq!(of(errno), ErrorClass::Permanent, "{errno}");
        }
        assert_eq!(ErrorClass::of(&io::Error::other("anything")), ErrorClass::Permanent);
    }
}
