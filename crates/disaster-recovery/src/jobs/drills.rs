//! Drills, which show regularly that restores and changes of roles work.

mod restore_drill;
mod restore_process;
mod schedule;
mod switchover_drill;

pub use restore_drill::{DrillMonitor, RestoreDrills};
pub use switchover_drill::run_switchover_drills;
