//! The checkers: pure functions that find violations in the record of a run.
//!
//! They use no clock, network or randomness. [`RaftChecker`] processes the events of the nodes while
//! they run, and finds a violation when it happens. The others read the
//! [`History`](crate::history::History) and the [`Timeline`](crate::timeline::Timeline) after the
//! run. Each has tests with planted violations, which show that it detects them.
//!
//! They know the guarantees of the store and of Raft, but not their implementation. The list of
//! rules, and the checkers that `mainstay canary` uses too, are in `crates/checkers`.

mod coverage;
pub mod durability;
pub mod elections;
pub mod etcd;
pub mod fault_tolerance;
pub(crate) mod health;
pub mod healthy_nodes;
pub mod liveness;
mod raft;
pub mod recovery_time;
pub(crate) mod sites;
pub mod staleness;
mod topology;
pub(crate) mod verdicts;
mod whole_run;

use mainstay_checkers::known_writes;
#[cfg(test)]
use mainstay_checkers::test_histories;
pub use mainstay_checkers::{
    CheckerTolerances, Rule, Violation, failovers, leases, linearizability, locks, revisions,
    watches,
};

pub(crate) use self::whole_run::{FinalState, check_run};
pub use self::{
    coverage::Coverage,
    raft::{
        RaftChecker, VoterChange,
        events::{
            DurabilityEvidence, EntryDigest, MembershipConfig, ObservedRaftState, RaftNodeEvent,
            Vote,
        },
    },
    topology::Topology,
    whole_run::CheckResults,
};
