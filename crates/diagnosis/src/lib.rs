//! A model of a deployment, and the diagnosis that follows from it.
//!
//! A node states [facts](mainstay_api::Fact) about itself, and one table says what follows from
//! each kind. Everything that judges a node or a cluster is a view of that:
//!
//! - [`NodeHealth`] gives the probes and etcd's health service the result for one node.
//! - [`Deployment::of`] merges what nodes report, their [`NodeView`]s, into one model: sites,
//!   members, links, witness and archive. [`diagnose`] then names each root cause once, with its
//!   consequences and the advice, for `mainstay status`, `doctor` and the console.
//! - [`doctor::judge`] does both, checks the measurements of the nodes too, and lists the result as
//!   findings.
//! - [`alert_conditions`] gives the alerts that follow from the view of one node.
//! - [`thresholds`] say from which value on a measurement is a warning or critical.
//!
//! This crate does no I/O. `mainstay_client::doctor::examine` collects the views, and offers this
//! crate as `mainstay_client::diagnosis`.
//!
//! Start reading at `table.rs`.

pub mod alarms;
mod alerts;
mod condition;
mod connectivity;
mod deployment;
pub mod doctor;
mod health;
mod merge;
mod named_enum;
mod rule;
mod rules;
mod state;
mod table;
pub mod text;
pub mod thresholds;
mod view;

pub use alerts::{AlertCondition, alert_conditions};
pub use condition::{Advice, Condition, Diagnosis};
pub use deployment::{
    Archive, Deployment, Link, Member, MemberRole, MemberState, MissingFounder, Outsider, Site,
    SiteRole, Witness,
};
pub use health::NodeHealth;
pub use mainstay_api::Fact;
pub use rules::diagnose;
pub use state::{Severity, State, Writes};
pub use table::FactKind;
pub use view::{NamedNode, NodeView, Unanswered};
