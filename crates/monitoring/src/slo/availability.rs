//! Which requests count against the availability, read from the counters of both APIs.
//!
//! Only requests for keys, leases and sessions count: probes fail by design, and streams and locks
//! end whenever their client likes. A request that is shed counts as failed, or shedding would hide
//! its cost. One that exceeds a configured rate does not count, so one client cannot spend the
//! budget. Nor does a write that is refused because of an operator or an import, or a request
//! that fails while a node that has just started looks for its cluster.

use std::time::Duration;

use mainstay_etcd::EtcdApi;
use mainstay_resilience::Counts;
use mainstay_service::Service;
use mainstay_world::Instant;

use crate::request_counters::RequestCounters;

/// The beginnings of the routes that count.
const ROUTES: [&str; 4] = ["/v1/kv", "/v1/txn", "/v1/leases", "/v1/sessions"];

/// The gRPC services whose unary calls count.
const SERVICES: [&str; 2] = ["etcdserverpb.KV", "etcdserverpb.Lease"];

/// A node that finds no quorum for longer than this after its start is in an outage.
const START_MAX: Duration = Duration::from_secs(5 * 60);

/// The requests since the start of the node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestOutcomes {
    /// Includes requests that failed with a client error.
    served: u64,
    failed: u64,
    /// Refused by any limit.
    limited: u64,
    /// Refused by a configured rate.
    throttled: u64,
}

impl RequestOutcomes {
    pub(crate) fn of(requests: &RequestCounters, etcd: &EtcdApi, service: &Service) -> Self {
        let counts = |route: &str| ROUTES.iter().any(|prefix| route.starts_with(prefix));
        let mut outcomes = Self { failed: requests.failures(counts), ..Self::default() };
        for (status, count) in requests.statuses(counts) {
            match status {
                429 => outcomes.limited += count,
                500.. => {}
                _ => outcomes.served += count,
            }
        }
        let calls = etcd.call_counts().into_iter();
        let calls =
            calls.filter(|it| it.kind == "unary" && SERVICES.contains(&it.service.as_str()));
        for (code, count) in calls.flat_map(|call| call.handled) {
            match code {
                "ResourceExhausted" => outcomes.limited += count,
                "Unavailable" | "DeadlineExceeded" | "Internal" | "DataLoss" => {
                    outcomes.failed += count;
                }
                // The client left, for a reason that the node does not know.
                "Canceled" => {}
                _ => outcomes.served += count,
            }
        }
        let rates = service.load().limits.into_iter().filter(|it| it.is_rate);
        Self { throttled: rates.map(|rate| rate.refused).sum(), ..outcomes }
    }
}

/// Turns the totals into the good and bad requests of each interval.
#[derive(Debug, Default)]
pub(crate) struct AvailabilityCounter {
    last: RequestOutcomes,
    /// Throttled requests whose responses are not counted yet. A rate limit counts a refusal before
    /// it is served, so the response may fall into the next interval. Carried over for one interval
    /// only, because some responses, such as those of watches, are never counted.
    uncounted: u64,
    first_ended_at: Option<Instant>,
    /// Whether the node had finished starting when the last interval ended.
    has_started: bool,
}

impl AvailabilityCounter {
    /// Whether the interval that ends `now` began while the node was starting.
    pub(crate) fn began_in_start(&mut self, is_starting: bool, now: Instant) -> bool {
        let is_overdue = now.since(*self.first_ended_at.get_or_insert(now)) >= START_MAX;
        !std::mem::replace(&mut self.has_started, !is_starting || is_overdue)
    }

    /// Ends an interval at these totals.
    pub(crate) fn end(&mut self, now: RequestOutcomes) -> Counts {
        let last = std::mem::replace(&mut self.last, now);
        let limited = now.limited.saturating_sub(last.limited + self.uncounted);
        let throttled = now.throttled.saturating_sub(last.throttled);
        self.uncounted = throttled.saturating_sub(limited);
        Counts {
            good: now.served.saturating_sub(last.served),
            bad: now.failed.saturating_sub(last.failed) + limited.saturating_sub(throttled),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_lasts_until_the_end_of_the_interval_with_the_first_quorum_or_five_minutes() {
        let in_start = |intervals: &[(bool, u64)]| {
            let (mut counter, origin) = (AvailabilityCounter::default(), Instant::now());
            let end = |(is_starting, s): &(bool, u64)| {
                counter.began_in_start(*is_starting, origin + Duration::from_secs(*s))
            };
            intervals.iter().map(end).collect::<Vec<_>>()
        };
        assert_eq!(in_start(&[(true, 0), (false, 30), (false, 60)]), [true, true, false]);
        assert_eq!(in_start(&[(true, 0), (true, 300), (true, 330)]), [true, true, false]);
    }

    #[test]
    fn shed_requests_are_bad_and_throttled_ones_are_not() {
        let mut intervals = AvailabilityCounter::default();
        for (failed, limited, throttled, bad, case) in [
            (2, 30, 20, 12, "ten were shed"),
            (3, 30, 90, 1, "throttling hides no failure"),
            (3, 80, 90, 0, "the answers came an interval later"),
            (3, 85, 90, 5, "those that never came hide nothing"),
        ] {
            let counts = intervals.end(RequestOutcomes { served: 0, failed, limited, throttled });
            assert_eq!(counts.bad, bad, "{case}");
        }
    }
}
