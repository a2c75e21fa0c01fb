//! Request counters. They are plain atomics, because every request updates them.

use std::{
    array,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use http::{Method, Response};
use parking_lot::Mutex;

/// Upper bounds of the duration buckets in milliseconds. One more bucket has no upper bound.
const BOUNDS_MS: [f64; 13] =
    [0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1_000.0, 5_000.0];

/// Methods with a counter of their own; the last element stands for all others.
const METHODS: [&str; 6] = ["GET", "PUT", "POST", "DELETE", "HEAD", "other"];

/// Status codes with a counter of their own; the last element stands for all others.
const STATUSES: [u16; 18] =
    [200, 204, 304, 400, 403, 404, 405, 408, 409, 410, 412, 413, 422, 429, 500, 503, 504, 0];

/// How many requests were served, by duration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestTotals([u64; BOUNDS_MS.len() + 1]);

impl RequestTotals {
    /// The requests since an earlier time.
    pub fn since(&self, earlier: &Self) -> Self {
        Self(array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at])))
    }

    /// The number of requests.
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The bound within which this share of the requests was served, in milliseconds. `None`
    /// without requests; infinite if it is above all bounds.
    #[expect(clippy::cast_precision_loss, reason = "a share of a count needs no more precision")]
    pub fn within_ms(&self, share: f64) -> Option<f64> {
        let wanted = self.count() as f64 * share;
        let mut within = 0;
        let at = self.0.iter().position(|count| {
            within += count;
            within as f64 >= wanted
        });
        let bound = BOUNDS_MS.get(at?).copied().unwrap_or(f64::INFINITY);
        (self.count() > 0).then_some(bound)
    }
}

/// The number of requests by route, method and status, and their durations by route.
#[derive(Default)]
pub struct RequestCounters {
    /// The number of requests in progress.
    pub running: AtomicUsize,
    /// The bytes on client connections.
    pub traffic: Arc<ClientTraffic>,
    routes: Mutex<BTreeMap<String, Arc<RouteCounts>>>,
}

/// The counters of one route.
#[derive(Default)]
pub struct RouteCounts {
    responses: [[AtomicU64; STATUSES.len()]; METHODS.len()],
    buckets: [AtomicU64; BOUNDS_MS.len() + 1],
    sum_us: AtomicU64,
    /// The responses with a status of 500 or above, without planned refusals.
    failures: AtomicU64,
}

/// Marks a response that refuses a write as an operator intended. It spends no error budget.
#[derive(Debug, Clone, Copy)]
pub struct PlannedRefusal;

impl RouteCounts {
    /// Counts a served request by its response.
    pub fn count<B>(&self, method: &Method, response: &Response<B>, took: Duration) {
        let status = response.status();
        let is_failure =
            status.is_server_error() && response.extensions().get::<PlannedRefusal>().is_none();
        self.count_status(method, status.as_u16(), is_failure, took);
    }

    /// Counts a request, or an operation of a batch. One that `is_failure` spends the error budget.
    pub fn count_status(&self, method: &Method, status: u16, is_failure: bool, took: Duration) {
        if is_failure {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        let method = METHODS.iter().position(|name| *name == method.as_str());
        let status = STATUSES.iter().position(|number| *number == status);
        let method = method.unwrap_or(METHODS.len() - 1);
        let status = status.unwrap_or(STATUSES.len() - 1);
        self.responses[method][status].fetch_add(1, Ordering::Relaxed);
        let took_ms = took.as_secs_f64() * 1_000.0;
        let bucket = BOUNDS_MS.iter().position(|bound| took_ms <= *bound);
        let bucket = bucket.unwrap_or(BOUNDS_MS.len());
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.sum_us.fetch_add(took_us, Ordering::Relaxed);
    }

    /// The number of served requests by method and status, without zeros.
    fn responses(&self) -> Vec<(&'static str, u16, u64)> {
        let counts = METHODS.into_iter().zip(&self.responses).flat_map(|(method, counts)| {
            let counts = STATUSES.into_iter().zip(counts);
            counts.map(move |(status, count)| (method, status, count.load(Ordering::Relaxed)))
        });
        counts.filter(|(_method, _status, count)| *count > 0).collect()
    }
}

impl RequestCounters {
    /// The counters of the route with this label. They are kept for ever, so a label must never
    /// come from a request.
    pub fn route(&self, label: String) -> Arc<RouteCounts> {
        let mut routes = self.routes.lock();
        Arc::clone(routes.entry(label).or_default())
    }

    fn routes(&self) -> BTreeMap<String, Arc<RouteCounts>> {
        self.routes.lock().clone()
    }

    /// The number of served requests by route, method and status, without zeros.
    pub fn responses(&self) -> impl Iterator<Item = ([(&'static str, String); 3], u64)> {
        self.routes().into_iter().flat_map(|(route, counts)| {
            counts.responses().into_iter().map(move |(method, status, count)| {
                let (method, status) = (method.to_owned(), status.to_string());
                ([("route", route.clone()), ("method", method), ("status", status)], count)
            })
        })
    }

    /// The status codes of the responses on some routes with their numbers, once for each method.
    pub(crate) fn statuses(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (u16, u64)> {
        let routes = self.routes().into_iter().filter(move |(route, _counts)| is_wanted(route));
        let responses = routes.flat_map(|(_route, counts)| counts.responses());
        responses.map(|(_method, status, count)| (status, count))
    }

    /// The failed requests on some routes.
    pub(crate) fn failures(&self, is_wanted: impl Fn(&str) -> bool) -> u64 {
        let routes = self.routes().into_iter().filter(|(route, _counts)| is_wanted(route));
        routes.map(|(_route, counts)| counts.failures.load(Ordering::Relaxed)).sum()
    }

    /// The requests on some routes by duration.
    pub fn totals(&self, is_wanted: impl Fn(&str) -> bool) -> RequestTotals {
        let mut routes = self.routes();
        routes.retain(|route, _counts| is_wanted(route));
        let of = |at: usize| routes.values().map(|it| it.buckets[at].load(Ordering::Relaxed)).sum();
        RequestTotals(array::from_fn(of))
    }

    /// The durations on each route that was used: their sum, and the upper bounds of buckets with
    /// their counts, which are not cumulative. Times are in seconds.
    pub fn durations(&self) -> impl Iterator<Item = (String, f64, Vec<(f64, u64)>)> {
        self.routes().into_iter().filter_map(|(route, counts)| {
            let loaded = counts.buckets.iter().map(|count| count.load(Ordering::Relaxed));
            let bounds = BOUNDS_MS.iter().map(|bound| bound / 1_000.0).chain([f64::INFINITY]);
            let sum = Duration::from_micros(counts.sum_us.load(Ordering::Relaxed)).as_secs_f64();
            let buckets: Vec<_> = bounds.zip(loaded).collect();
            let occurred = buckets.iter().any(|(_bound, count)| *count > 0);
            occurred.then_some((route, sum, buckets))
        })
    }
}

/// The bytes on all client connections since the start.
#[derive(Debug, Default)]
pub struct ClientTraffic {
    received: AtomicU64,
    sent: AtomicU64,
}

impl ClientTraffic {
    /// Counts bytes from a client.
    pub fn count_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts bytes to a client.
    pub fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Received and sent bytes.
    pub fn totals(&self) -> (u64, u64) {
        (self.received.load(Ordering::Relaxed), self.sent.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn requests_are_counted_by_label_and_unknown_ones_separately() {
        let requests = RequestCounters::default();
        let route = requests.route("/v1/kv/{key}".to_owned());
        let count = |method: &[u8], status: u16, took_ms| {
            let method = Method::from_bytes(method).expect("is a method");
            let status = StatusCode::from_u16(status).expect("is a status");
            let response = Response::builder().status(status).body(()).expect("is valid");
            route.count(&method, &response, Duration::from_millis(took_ms));
        };
        count(b"PUT", 200, 1);
        count(b"PUT", 200, 2);
        count(b"BREW", 418, 60_000);
        let responses: Vec<_> = requests
            .responses()
            .map(|([_route, (_, method), (_, status)], count)| (method, status, count))
            .collect();
        let wanted = [("PUT", "200", 2), ("other", "0", 1)];
        let wanted = wanted.map(|(method, status, n)| (method.to_owned(), status.to_owned(), n));
        assert_eq!(responses, wanted);
        let totals = requests.totals(|route| route.starts_with("/v1/kv"));
        assert_eq!(requests.totals(|route| route == "/").count(), 0);
        assert_eq!(totals.within_ms(0.6), Some(2.5));
        assert_eq!(totals.within_ms(0.99), Some(f64::INFINITY));
        assert_eq!(totals.since(&totals).within_ms(0.99), None);
        let (route, sum, buckets) = requests.durations().next().expect("something occurred");
        assert_eq!(route, "/v1/kv/{key}");
        assert_eq!((buckets[2].1, buckets[3].1), (1, 1));
        assert_eq!(buckets[BOUNDS_MS.len()], (f64::INFINITY, 1));
        assert!((sum - 60.003).abs() < 1e-9);
    }
}
