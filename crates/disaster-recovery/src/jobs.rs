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

use mainstay_replica::memory_limit::ChildReservation;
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

/// Sets memory aside for a child process that restores the archive of `sites` into the directory
/// `scratch`. The node uses `resident_bytes` itself.
///
/// # Errors
/// Why it should not: the cluster has forked, or the node or another child needs the memory or the
/// disk space.
fn reserve_restore(
    sites: &Sites,
    resident_bytes: Option<u64>,
    scratch: &Path,
) -> Result<ChildReservation, String> {
    if let Some(fork) = sites.fork_error() {
        return Err(fork);
    }
    let (bytes, fixed) =
        sites.replica().read(|store| (store.space().bytes, store.fixed_memory_bytes()));
    let needed = fixed + fixed / 4 + CACHE_BYTES + MEMORY_BESIDE;
    // The node holds the same state.
    let own = resident_bytes.unwrap_or(needed);
    let spare = memory_bytes_max().map_or(u64::MAX, |most| most.saturating_sub(own));
    let reservation =
        sites.replica().memory_budget().reserve_for_child(needed, spare).map_err(|reserved| {
            let beside =
                if reserved > 0 { "this node and its running drill or job" } else { "this node" };
            format!(
                "the restore needs {} MiB of memory and {} MiB are left beside {beside}",
                needed >> 20,
                spare.saturating_sub(reserved) >> 20
            )
        })?;
    // The temporary values and the new directory, and as much again for the node.
    match free_bytes(scratch.parent().unwrap_or(scratch)) {
        Ok(free) if free >= bytes.saturating_mul(3) => Ok(reservation),
        Ok(free) => {
            Err(format!("{} MiB are free on the disk, which the node itself may need", free >> 20))
        }
        Err(error) => Err(format!("the free space on the disk cannot be read: {error}")),
    }
}
