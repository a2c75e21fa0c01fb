//! Tests of what clients of the native API and of the etcd API can rely on.

pub(crate) mod curl;
pub(crate) mod enforced_settings;
pub(crate) mod etcd;
pub(crate) mod exactly_once;
mod generated_client;
pub(crate) mod invalid_requests;
pub(crate) mod large_responses;
pub(crate) mod leases;
pub(crate) mod listeners;
pub(crate) mod locks;
mod plus_in_queries;
pub(crate) mod reads;
pub(crate) mod resource_limits;
pub(crate) mod watches;
