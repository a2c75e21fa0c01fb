//! What keeps tests with real sockets, files or processes independent of the machine's speed: one
//! generous timeout, and directories in memory.

use std::time::Duration;

use tempfile::TempDir;

/// How long a test waits for any condition. Only a failing test waits this long; time is asserted
/// in the simulator and in benchmarks.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The file system in memory that Linux mounts for everybody.
const SHARED_MEMORY: &str = "/dev/shm";

/// A new directory for a test whose subject is not the disk: in memory if there is room, else in
/// the system's temporary directory. Tests of disks use [`tempfile::tempdir`].
///
/// # Panics
/// If no directory can be created.
#[must_use]
pub fn temporary_directory() -> TempDir {
    let in_memory = has_usable_memory().then(|| tempfile::tempdir_in(SHARED_MEMORY).ok()).flatten();
    in_memory.unwrap_or_else(|| tempfile::tempdir().expect("the system has a temporary directory"))
}

/// Some tests run programs from their directory, which a mount with `noexec` forbids.
#[cfg(target_os = "linux")]
fn has_usable_memory() -> bool {
    /// Room for the clusters of all tests that run at once. Containers often have only 64 MiB.
    const FREE_BYTES_MIN: u64 = 4 << 30;

    rustix::fs::statvfs(SHARED_MEMORY).is_ok_and(|mount| {
        mount.f_bavail.saturating_mul(mount.f_frsize) >= FREE_BYTES_MIN
            && !mount.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC)
    })
}

#[cfg(not(target_os = "linux"))]
const fn has_usable_memory() -> bool {
    false
}
