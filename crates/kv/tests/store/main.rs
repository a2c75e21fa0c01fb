//! Tests of the store through its public API: scenarios by topic, and random histories against a
//! naive model.

mod auth;
mod bulk_deletes;
mod changes;
mod cold_values;
mod compaction;
mod epochs;
mod formats;
mod harness;
mod history_walks;
mod idempotency;
mod imports;
mod leases;
mod limits;
mod model;
mod pair;
mod quota;
mod random_histories;
mod ranges;
mod sessions;
mod sites;
mod snapshots;
mod strategies;
mod transactions;
