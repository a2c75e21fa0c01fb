//! The state machine by which two sites change their roles.
//!
//! [`next_step`] says what the leader of a site does next, [`check_order`] what an operator's order
//! changes, and [`lease_step`] what each node does about the permit. They see only [`SiteFacts`]. A
//! fact that takes a call is asked for with [`Step::Read`]; the caller adds it, also if the call has
//! failed, and asks again. `docs/internals/two-sites.md` draws the phases.
//!
//! Inside the crate, a function that needs such a fact returns `Result<T, Step>`. `Err` interrupts the
//! decision: it holds the [`Step::Read`] that gets the fact, or a [`Step::Wait`] with the obstacle.
//!
//! A *chain* is the archive of one epoch, in numbered *segments*; its last segment, the *END marker*,
//! names the next primary. The *permit* is the primary's lease at the *witness*, a third cluster.
//!
//! Any fact may be outdated when its step is performed, and any step may take effect late. So each
//! step has a condition: a change names the state that it was derived from, a claim the version of
//! the report at the witness, and END the number of a segment that must still be free.
//!
//! ```text
//! phase        the states
//! facts        what a site knows; `readings` are the facts that take a call
//! end_put      whether the END marker of a switchover may have been sent
//! step         what it can do; `transitions` makes the common steps
//! obstacle     why it waits, or refuses an order
//! primary      the steps of a primary, up to the end of a switchover
//! standby      those of a standby, up to the end of a failover
//! replacement  those of a fenced cluster
//! orders       the checks of an order, and its outcome
//! lease        who renews the permit, takes it or gives it back
//! witness      what the sites keep at the witness
//! chain        how one chain follows another
//! ```
//!
//! `tests/model` runs these functions in every order of events.

mod chain;
mod end_put;
mod facts;
mod lease;
mod obstacle;
mod orders;
mod phase;
mod primary;
mod readings;
mod replacement;
mod standby;
mod step;
mod transitions;
mod witness;

pub use chain::{ChainEnd, ChainEndKind, REPLACEMENT_EPOCHS, chain_after, chain_id};
pub use end_put::{EndPut, EndPutMemory};
pub use facts::{Rules, SiteFacts};
pub use lease::{LeaseStep, lease_step};
pub use obstacle::Obstacle;
pub use orders::{Order, Outcome, check_order, checked_loss_ms, outcome};
pub use phase::Phase;
pub use readings::{Fact, Readings, ReportedSegment, Segments, SuccessorChain, Tail};
pub use step::{Change, Claim, Event, Read, Step};
pub use witness::{
    PERMIT_TTL_DEFAULT, PendingEnd, PrimaryLease, PrimaryLeaseChange, SegmentAtWitness,
    SharedBucketProof, SiteReport, WitnessState,
};

/// Decides what a site does next about its role as primary or standby, by the site's phase. It runs
/// on the leader, and on every node of a new cluster that may not take writes yet (`Fenced`).
///
/// The function for a phase returns `Err` when it cannot decide yet. That is a step too: read a
/// missing fact, or wait for an obstacle to go away.
#[must_use]
pub fn next_step(facts: &SiteFacts) -> Step {
    let (Ok(step) | Err(step)) = match facts.phase {
        Phase::Fenced => replacement::check_name(facts),
        Phase::Replacing => replacement::replace(facts),
        Phase::Joining => standby::join(facts),
        Phase::Filling { .. } => standby::fill(facts),
        Phase::Standby | Phase::TakingOver(_) => standby::follow(facts),
        Phase::Primary => primary::serve(facts),
        Phase::Draining(successor) => primary::drain(facts, successor),
        Phase::HandingOver(successor) => primary::hand_over(facts, successor),
        Phase::Deposed => primary::follow_successor(facts),
    };
    step
}
