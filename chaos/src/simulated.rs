//! The simulated environment of a node: its disk, network, object store and CPU, and the hook that
//! delays its tasks and switches planted bugs on. [`trace`] hashes all that passes through them.

pub mod addresses;
pub mod bucket;
pub mod buggify_hook;
pub(crate) mod connections;
pub(crate) mod cpu;
pub mod disk;
pub(crate) mod failing_calls;
pub mod network;
pub mod trace;

/// The simulated time since the start of the run in milliseconds; 0 outside a simulated host.
pub(crate) fn now_ms() -> u64 {
    turmoil::sim_elapsed().map_or(0, mainstay_world::whole_ms)
}
