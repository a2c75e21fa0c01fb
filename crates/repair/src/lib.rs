//! Finds and repairs the damage of a node, without an operator. See `docs/internals/failures.md#repair`.
//!
//! ```text
//! start        the remedies for a start that has failed; `start::remedy` chooses among them
//! running      what finds damage while Raft runs, and repairs it; `running::policy` chooses the steps
//! repairs      [`Repairs`], which starts those tasks and reports on them
//! salvage      what is intact in a directory that cannot be repaired
//! copies       describes this node's log to a peer, and gives it entries
//! record       what outlasts a restart; `limit` says how often a repair may be tried
//! state        what the tasks of one run share; `events` are for people
//! ```
//!
//! Start reading at `start/remedy.rs` or `running/policy.rs`. The crate knows no type of the Raft
//! library, and `mainstay_consensus` does not know this crate.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

mod copies;
mod events;
mod known_peers;
mod limit;
mod mode;
mod record;
mod repairs;
mod running;
mod salvage;
mod scrub_state;
mod start;
mod state;

pub use events::RepairEvent;
pub use mode::RepairMode;
pub use record::recorded_loss;
pub use repairs::Repairs;
pub use running::only_copy::ONLY_COPY;
pub use salvage::{Salvage, SalvageError};
pub use scrub_state::{ScrubFailure, ScrubOptions, ScrubPart, ScrubPass, ScrubResults};
pub use start::{ArchivedEntries, ArchivedLog};
pub use start::{
    StartRepair, StartRepairOptions,
    remedy::{Outcome, Remedy, StartDamage, StartFacts, Tried, remedy},
};
pub use state::{RepairPhase, RepairStatus};
