//! The native HTTP API: parses requests, calls `mainstay_service`, and formats the answers.
//!
//! `server` accepts connections. `front` dispatches requests: those for single keys to `keys`, all
//! others through the `router`. `context`, `query` and `json` parse requests strictly; `answer` and
//! `problem` format answers, with the common headers from `stamp`. `docs/http-api.md` specifies the
//! API; its JSON and its routes are defined in `mainstay_api`.
//!
//! This module knows nothing about replication and makes no decisions about the store.

pub(crate) mod answer;
pub(crate) mod auth;
pub(crate) mod authority;
pub(crate) mod autopilot;
pub(crate) mod backup;
pub(crate) mod body;
pub(crate) mod brief;
pub(crate) mod capacity;
pub(crate) mod cluster;
pub(crate) mod compaction;
pub(crate) mod conditions;
pub(crate) mod connection;
pub(crate) mod connection_task;
pub(crate) mod context;
pub(crate) mod cursor;
pub(crate) mod detector;
pub(crate) mod drills;
pub(crate) mod front;
pub(crate) mod gathered_stream;
pub(crate) mod health;
pub(crate) mod import;
pub(crate) mod json;
pub(crate) mod key_use;
pub(crate) mod keys;
pub(crate) mod leader;
pub(crate) mod leases;
pub(crate) mod listing;
pub(crate) mod members;
pub(crate) mod metrics_page;
pub(crate) mod node;
pub(crate) mod openapi;
pub(crate) mod problem;
pub(crate) mod protection;
pub(crate) mod query;
pub(crate) mod reliability;
pub(crate) mod request_body;
pub(crate) mod route;
pub(crate) mod router;
pub(crate) mod saved_state;
pub(crate) mod server;
mod sites;
pub(crate) mod stamp;
pub(crate) mod starting;
pub(crate) mod timer;
pub(crate) mod txn;
pub(crate) mod watched_stream;
pub(crate) mod watches;
pub(crate) mod web_pages;
