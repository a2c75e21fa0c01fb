//! Tests of the store through its public API: scenarios by topic, and random histories against a
//! naive model.

mod auth;
mod changes;
mod compaction;
mod deletions;
mod epochs;
mod formats;
mod histories;
mod history;
mod idempotency;
mod imports;
mod leases;
mod model;
mod ranges;
mod sessions;
mod sites;
mod snapshots;
mod space;
mod steps;
mod transactions;
mod world;
