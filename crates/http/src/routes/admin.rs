//! The routes for operators: administration, health and metrics.
//!
//! `router` lists them.

pub(crate) mod auth;
pub(crate) mod autopilot;
pub(crate) mod backup;
pub(crate) mod capacity;
pub(crate) mod cluster;
pub(crate) mod detector;
pub(crate) mod drills;
pub(crate) mod key_use;
pub(crate) mod leader;
pub(crate) mod members;
pub(crate) mod node;
pub(crate) mod openapi;
pub(crate) mod protection;
pub(crate) mod reliability;
pub(crate) mod router;
pub(crate) mod saved_state;
mod sites;
