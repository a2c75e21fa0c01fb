//! The work that a running node does with its archive, on request or on a schedule.
//!
//! Whatever builds a second store runs in a child process, so that it does not burden the node.
//!
//! ```text
//! archive_reader  the child process that verifies the archive, or reads past keys from it
//! drills          scheduled restores and switchovers
//! ```

pub(crate) mod archive_reader;
pub(crate) mod drills;

use std::path::Path;

use mainstay_world::{free_bytes, memory_bytes_max};
use tokio::process::Command;

use crate::{Sites, restore::scratch::CACHE_BYTES};

/// Memory that a restore needs beside the state and its cache of values.
const MEMORY_BESIDE: u64 = 192 * 1024 * 1024;

/// A command that runs the binary at `program` under the name `mainstay`. The file may be called
/// `etcd`, and under that name the binary would expect etcd's flags.
fn own_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg0("mainstay");
    command
}

/// Why the node of `sites`, which uses `resident_bytes` of memory, should not restore its archive into
/// the directory `scratch`: its cluster has forked, or it needs the memory or the disk space itself.
fn restore_obstacle(sites: &Sites, resident_bytes: Option<u64>, scratch: &Path) -> Option<String> {
    if let Some(fork) = sites.fork_error() {
        return Some(fork);
    }
    let (bytes, fixed) =
        sites.replica().read(|store| (store.space().bytes, store.fixed_memory_bytes()));
    let needed = fixed + fixed / 4 + CACHE_BYTES + MEMORY_BESIDE;
    // The node holds the same state.
    let own = resident_bytes.unwrap_or(needed);
    let memory = memory_bytes_max().map(|most| most.saturating_sub(own));
    if let Some(left) = memory.filter(|left| *left < needed) {
        return Some(format!(
            "the restore needs {} MiB of memory and {} MiB are left beside this node",
            needed >> 20,
            left >> 20
        ));
    }
    // The temporary values and the new directory, and as much again for the node.
    match free_bytes(scratch.parent().unwrap_or(scratch)) {
        Ok(free) => (free < bytes.saturating_mul(3)).then(|| {
            format!("{} MiB are free on the disk, which the node itself may need", free >> 20)
        }),
        Err(error) => Some(format!("the free space on the disk cannot be read: {error}")),
    }
}
