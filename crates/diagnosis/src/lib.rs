//! A model of a deployment, and the diagnosis that follows from it.
//!
//! `mainstay status`, `doctor` and `health`, the console and the alerts all take the same two steps:
//!
//! 1. [`Deployment::of`] merges what nodes report, their [`NodeView`]s, into one model: sites,
//!    members, links, witness and archive. An alert has one view, the doctor all that it can get.
//! 2. [`diagnose`] names each root cause once, with its consequences and the advice.
//!
//! This crate does no I/O. `mainstay_client::doctor::examine` collects the views, and offers this
//! crate as `mainstay_client::diagnosis`.

pub mod alarms;
mod condition;
mod deployment;
mod merge;
mod rules;
pub mod text;
mod view;

pub use condition::{Advice, Condition, Diagnosis, Severity, State};
pub use deployment::{
    Archive, Deployment, FailedCheck, Link, Member, MemberRole, MemberState, MissingFounder,
    Outsider, Site, SiteRole, Witness,
};
pub use rules::diagnose;
pub use view::{NodeView, Unanswered};
