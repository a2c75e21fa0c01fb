//! What the program has once per process: the allocator, the event loop, the log, and signals.
//!
//! A program that links this crate gets its allocator, so libraries for other programs must not
//! depend on it. The modules are independent of each other.

mod background_writer;
mod descendants;
mod event_loop;
mod log;
mod os;
mod program_path;
mod rotated_file;

pub use background_writer::{BackgroundWriter, ReportDropped};
pub use descendants::descendants;
pub use event_loop::{block_on, on_one_thread};
pub use log::Log;
pub use os::{
    ReapResult, Signal, adopt_orphans, cpu_time, die_with_parent, leave_session, reap, send_signal,
    signal_at_parent_death, survive_file_size_limits, use_small_pages,
};
pub use program_path::program_path;
pub use rotated_file::RotatedFile;

/// mimalloc suits the many small allocations of requests, and memory that one thread frees and
/// another allocated.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
