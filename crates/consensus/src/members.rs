//! Membership changes: the rules, and their execution.
//!
//! [`rules`] is pure: from a view of the cluster and a request it makes a plan, or a refusal with
//! the command that would work. [`changes`] collects that view and executes the plan, on the
//! leader, one change at a time. [`learner_readiness`] tracks which learners keep up, [`downtime`]
//! for how long members have not responded. [`autopilot`] makes the changes that
//! [`recommendations`] finds, and [`autopilot_history`] records them.
//!
//! [`secret_distribution`] distributes the secret by which members authenticate each other.
//!
//! The members are stored elsewhere: they are log entries, and removed ids are part of the state
//! machine.

pub(crate) mod autopilot;
pub(crate) mod autopilot_history;
pub(crate) mod changes;
pub(crate) mod downtime;
pub(crate) mod learner_readiness;
pub(crate) mod recommendations;
pub(crate) mod relocation;
pub(crate) mod rules;
pub(crate) mod secret_distribution;
