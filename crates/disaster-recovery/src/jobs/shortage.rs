//! Checks whether a machine has room for a restore beside its running node.

use std::path::Path;

use mainstay_consensus::Replica;
use mainstay_world::{free_bytes, memory_bytes_max};

use crate::restore::scratch::CACHE_BYTES;

/// Memory that a restore needs beside the state and its cache of values.
const MEMORY_BESIDE: u64 = 192 * 1024 * 1024;

/// Why a restore into the directory `scratch` would take memory or disk space from the node, which
/// uses `resident_bytes` of memory.
pub(super) fn restore_shortage(
    replica: &Replica,
    resident_bytes: Option<u64>,
    scratch: &Path,
) -> Option<String> {
    let (bytes, fixed) = replica.read(|store| (store.space().bytes, store.fixed_memory_bytes()));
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
