//! Repairs the damage that a node has found in its own state, without an operator (ADR 31).
//!
//! [`policy`] chooses the next step, [`task`] carries it out, and [`files`] and [`values`] need
//! no restart. A step that takes the node away needs a permit: [`permit`] asks the voters, and
//! [`permit_rules`] decides. [`rebuild`] gives up a directory that no start can use. [`record`] is
//! what outlasts a restart, [`state`] what the parts share, and [`events`] what people read.

pub(crate) mod events;
pub(crate) mod files;
pub(crate) mod known_peers;
pub(crate) mod mode;
pub(crate) mod permit;
mod permit_rules;
mod policy;
pub(crate) mod rebuild;
pub(crate) mod record;
pub(crate) mod state;
pub(crate) mod task;
pub(crate) mod values;
