//! The size and the free space of a file system.

use std::{io, path::Path};

use rustix::fs::statvfs;

/// The bytes that an unprivileged process can still write to the file system of `path`.
///
/// # Errors
/// The error of `statvfs`.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let stat = statvfs(path)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// The size of the file system of `path` in bytes.
///
/// # Errors
/// The error of `statvfs`.
pub fn capacity_bytes(path: &Path) -> io::Result<u64> {
    let stat = statvfs(path)?;
    Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
}
