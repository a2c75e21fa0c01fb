//! Which requests count against the availability, read from the counters of both APIs.
//!
//! Every request of both APIs counts, but for streams, probes and the reports of a node: those end
//! whenever their client likes, fail by design, or succeed without a quorum. A request that is shed
//! counts as failed, or shedding would hide its cost. One that exceeds a configured rate, or a limit
//! of its user or role, does not count, so one client cannot spend the budget. Nor does a write that is
//! refused because of an operator or an import, or a request that fails while a node that has just
//! started looks for its cluster.

use mainstay_etcd::EtcdApi;
use mainstay_resilience::Counts;
use mainstay_service::Service;

use crate::request_counters::RequestCounters;

/// The routes below `/v1/` that monitors poll. Their successes would hide an outage.
const REPORT_ROUTES: [&str; 9] = [
    "node",
    "node/report",
    "cluster",
    "cluster/members",
    "failure-detector",
    "capacity",
    "warnings",
    "doctor",
    "dr",
];

/// The same for the methods of gRPC.
const REPORT_METHODS: [&str; 5] = ["Status", "Alarm", "MemberList", "Check", "List"];

/// The requests since the start of the node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestOutcomes {
    /// Includes requests that failed with a client error.
    served: u64,
    failed: u64,
    /// Refused by any limit.
    limited: u64,
    /// Refused by a configured rate, or by a limit of a user or role.
    throttled: u64,
}

impl RequestOutcomes {
    pub(crate) fn of(requests: &RequestCounters, etcd: &EtcdApi, service: &Service) -> Self {
        let counts = counts_route;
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
            calls.filter(|it| it.kind == "unary" && !REPORT_METHODS.contains(&it.method.as_str()));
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
        let load = service.load();
        let by_rates: u64 = load.limits.iter().filter(|it| it.is_rate).map(|it| it.refused).sum();
        Self { throttled: by_rates + load.refused_by_user_limits, ..outcomes }
    }
}

fn counts_route(route: &str) -> bool {
    // The operations of a batch are counted for their own routes.
    route
        .strip_prefix("/v1/")
        .is_some_and(|route| route != "batch" && !REPORT_ROUTES.contains(&route))
}

/// Turns the totals into the good and bad requests of each interval.
#[derive(Debug, Default)]
pub(crate) struct AvailabilityCounter {
    last: RequestOutcomes,
    /// Throttled requests whose responses are not counted yet. A rate limit counts a refusal before
    /// it is served, so the response may fall into the next interval. Carried over for one interval
    /// only, because some responses, such as those of watches, are never counted.
    uncounted: u64,
    /// Whether the node has finished starting.
    has_started: bool,
}

impl AvailabilityCounter {
    /// Ends the start of the node at these totals; only later failures count.
    pub(crate) fn end_start(&mut self, now: RequestOutcomes) {
        (self.last, self.has_started) = (RequestOutcomes { served: self.last.served, ..now }, true);
    }

    /// Ends an interval at these totals.
    pub(crate) fn end(&mut self, now: RequestOutcomes) -> Counts {
        let last = std::mem::replace(&mut self.last, now);
        let limited = now.limited.saturating_sub(last.limited + self.uncounted);
        let throttled = now.throttled.saturating_sub(last.throttled);
        self.uncounted = throttled.saturating_sub(limited);
        let bad = now.failed.saturating_sub(last.failed) + limited.saturating_sub(throttled);
        Counts {
            good: now.served.saturating_sub(last.served),
            bad: if self.has_started { bad } else { 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_count_from_the_end_of_the_start_also_within_an_interval() {
        let totals = |failed| RequestOutcomes { failed, ..RequestOutcomes::default() };
        let mut intervals = AvailabilityCounter::default();
        assert_eq!(intervals.end(totals(5)).bad, 0);
        intervals.end_start(totals(8));
        assert_eq!(intervals.end(totals(10)).bad, 2);
    }

    #[test]
    fn a_route_counts_unless_it_is_a_probe_or_a_report() {
        for route in ["/v1/kv/{key}", "/v1/locks/{*name}", "/v1/auth/login", "/v1/of-tomorrow"] {
            assert!(counts_route(route), "{route}");
        }
        for route in ["/readyz", "/metrics", "/console/", "/v1/node/report", "none", "etcd"] {
            assert!(!counts_route(route), "{route}");
        }
    }

    #[test]
    fn shed_requests_are_bad_and_throttled_ones_are_not() {
        let mut intervals = AvailabilityCounter::default();
        intervals.end_start(RequestOutcomes::default());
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
