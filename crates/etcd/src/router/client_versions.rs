//! Counts gRPC calls by the version of the API that their client states, as etcd does.
//!
//! Only the versions 3.0 to 3.15 are told apart, so that clients cannot create time series.

use std::sync::atomic::{AtomicU64, Ordering};

use http::{HeaderName, Request};
use mainstay_etcd_protocol::schema::METHODS;

/// The metadata in which etcd's Go client states its version, such as `3.6`.
const CLIENT_API_VERSION: HeaderName = HeaderName::from_static("client-api-version");

/// The number of minor versions with a counter, which is also the index of all other clients.
const UNKNOWN: usize = 16;

/// The kinds of calls, in the order of their counters.
const KINDS: [&str; 2] = ["unary", "stream"];

/// The counters, by kind of call and minor version.
#[derive(Debug, Default)]
pub(crate) struct ClientVersionCounters([[AtomicU64; UNKNOWN + 1]; KINDS.len()]);

/// The number of calls of one kind from the clients of one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientRequestCount {
    /// `unary` or `stream`.
    pub kind: &'static str,
    /// The version, or `unknown`.
    pub api_version: String,
    /// The number of calls.
    pub count: u64,
}

impl ClientVersionCounters {
    pub(crate) fn count<B>(&self, request: &Request<B>, has_fast_path: bool) {
        let path = request.uri().path();
        let is_stream = !has_fast_path
            && METHODS.iter().any(|method| method.server_streams && method.path == path);
        let stated = request.headers().get(CLIENT_API_VERSION);
        let minor = stated.and_then(|text| text.to_str().ok()?.strip_prefix("3.")?.parse().ok());
        let version = minor.unwrap_or(UNKNOWN).min(UNKNOWN);
        self.0[usize::from(is_stream)][version].fetch_add(1, Ordering::Relaxed);
    }

    /// The counts; those of known versions only if they are not zero.
    pub(crate) fn counts(&self) -> Vec<ClientRequestCount> {
        let mut counts = Vec::new();
        for (kind, versions) in KINDS.into_iter().zip(&self.0) {
            for (minor, count) in versions.iter().enumerate() {
                let count = count.load(Ordering::Relaxed);
                let api_version = match (minor, count) {
                    (UNKNOWN, _) => "unknown".to_owned(),
                    (_, 0) => continue,
                    _ => format!("3.{minor}"),
                };
                counts.push(ClientRequestCount { kind, api_version, count });
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_kind_and_version_and_odd_versions_are_unknown() {
        let requests = ClientVersionCounters::default();
        for (method, version) in [
            ("KV/Put", "3.6"),
            ("Lease/LeaseGrant", "3.6"),
            ("Watch/Watch", "3.5"),
            ("KV/Put", "3.4000"),
            ("KV/Put", "newest"),
        ] {
            let request = Request::post(format!("/etcdserverpb.{method}"));
            requests.count(
                &request.header(CLIENT_API_VERSION, version).body(()).expect("is a request"),
                method == "KV/Put",
            );
        }
        let shown =
            |of: &ClientRequestCount| format!("{} {} {}", of.kind, of.api_version, of.count);
        let counts: Vec<_> = requests.counts().iter().map(shown).collect();
        assert_eq!(counts, ["unary 3.6 2", "unary unknown 2", "stream 3.5 1", "stream unknown 0"]);
    }
}
