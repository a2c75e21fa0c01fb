//! The replicated log: appending entries, linearizable reads, and how much log is kept.
//!
//! [`proposals`] stamps and batches what the leader appends, [`forwarding`] sends a follower's
//! proposals to the leader, [`read_index`] makes reads linearizable, [`store`] implements
//! openraft's log storage, [`retention`] takes snapshots and purges entries, [`archive_floor`] is what
//! it keeps for the archive, [`disk_space`] decides which proposals are accepted while disks are
//! nearly full. [`auto_compaction`] and [`format`]
//! propose entries of their own. [`lanes`] lets urgent proposals pass the others,
//! [`linger`] keeps batches large under load.
//!
//! It does not decide who leads; it follows [`Leadership`](crate::leader::Leadership). It may
//! import `state_machine` and `peer`.

mod acknowledging;
pub(crate) mod archive_floor;
pub(crate) mod auto_compaction;
pub(crate) mod disk_space;
pub(crate) mod format;
pub(crate) mod forwarding;
pub(crate) mod gate;
pub(crate) mod lanes;
mod linger;
pub(crate) mod proposals;
pub(crate) mod read_index;
mod replicated_clock;
pub(crate) mod retention;
mod sabotage;
pub(crate) mod store;
mod ticket;
