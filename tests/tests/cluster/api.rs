//! Tests of what clients of the native API and of the etcd API can rely on.

mod batches;
pub(crate) mod curl;
pub(crate) mod enforced_settings;
pub(crate) mod etcd;
mod event_source;
pub(crate) mod exactly_once;
mod example_clients;
mod generated_client;
pub(crate) mod invalid_requests;
mod jobs;
pub(crate) mod large_responses;
pub(crate) mod leases;
pub(crate) mod listeners;
pub(crate) mod locks;
mod plus_in_queries;
pub(crate) mod reads;
pub(crate) mod resource_limits;
pub(crate) mod watches;
