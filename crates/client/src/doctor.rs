//! Diagnoses a cluster: queries the state of every member, judges the responses by documented
//! thresholds, and says what to do about each problem.
//!
//! Every member is asked directly, because only a node knows the state of its own disk, clock and
//! links. Start at [`examine`], whose result the commands and the console show. Nothing is changed.

mod checks;
mod examination;
mod findings;

use std::{collections::BTreeMap, time::Duration};

use mainstay_world::{BoxFuture, Instant, spawn, wall_clock_ms, whole_ms};

pub use self::examination::{Examination, examine};
use crate::{
    Backup, CallError, Client, Cluster, Endpoint, Failure, FailureDetector, Member, NodeReport,
};

/// How often the clock of a node is read. The response with the shortest round trip is the most
/// accurate.
const CLOCK_SAMPLES: usize = 3;

/// The number of elections that are requested from each node.
const ELECTIONS_MAX: u32 = 100;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No problem.
    Ok,
    /// A problem that does not yet cause any refusals.
    Warn,
    /// Something does not work, or data is in danger.
    Fail,
}

impl Verdict {
    /// The verdict in one word.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub verdict: Verdict,
    /// The name of the check, in one word.
    pub check: &'static str,
    /// The node or file that was checked; `-` for the whole cluster.
    pub subject: String,
    /// The observed state.
    pub found: String,
    /// What to do about it; empty if there is no problem.
    pub remedy: String,
}

impl Finding {
    /// A finding without a problem.
    #[must_use]
    pub fn ok(check: &'static str, subject: &str, found: String) -> Self {
        let subject = subject.to_owned();
        Self { verdict: Verdict::Ok, check, subject, found, remedy: String::new() }
    }

    /// A problem that does not yet cause any refusals.
    #[must_use]
    pub fn warn(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        let (subject, remedy) = (subject.to_owned(), remedy.to_owned());
        Self { verdict: Verdict::Warn, check, subject, found, remedy }
    }

    /// Something does not work, or data is in danger.
    #[must_use]
    pub fn fail(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        let (subject, remedy) = (subject.to_owned(), remedy.to_owned());
        Self { verdict: Verdict::Fail, check, subject, found, remedy }
    }
}

/// The responses of all nodes.
#[derive(Debug)]
pub struct ClusterProbe {
    /// Each endpoint that was asked.
    pub probes: Vec<EndpointProbe>,
    /// This machine's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The response of one endpoint.
#[derive(Debug)]
pub struct EndpointProbe {
    /// The endpoint.
    pub endpoint: String,
    /// The response, or why there is none.
    pub observation: Result<NodeObservation, String>,
}

/// The response of one node.
#[derive(Debug)]
pub struct NodeObservation {
    /// The cluster as it sees it.
    pub cluster: Cluster,
    /// Its measurements.
    pub node: NodeReport,
    /// Its wall clock.
    pub clock: ClockOffset,
    /// Its failure detector; `None` if it is in no cluster.
    pub detector: Option<FailureDetector>,
    /// Its archive; `None` if its version has none.
    pub backup: Option<Backup>,
}

/// The difference between a node's wall clock and this machine's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockOffset {
    /// How far the node's clock is ahead, in milliseconds.
    pub offset_ms: i64,
    /// The maximum error of the offset: half of the round trip.
    pub uncertainty_ms: u64,
}

impl ClockOffset {
    /// Computed from a response that arrived `took` after the request, which was sent at
    /// `before_ms`.
    fn of(report: &NodeReport, before_ms: u64, took: Duration) -> Self {
        let half_ms = whole_ms(took) / 2;
        let middle_ms = before_ms.saturating_add(half_ms);
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let offset_ms = signed(report.wall_clock_ms) - signed(middle_ms);
        Self { offset_ms, uncertainty_ms: half_ms + 1 }
    }
}

impl EndpointProbe {
    /// The cluster as the node sees it.
    #[must_use]
    pub fn cluster(&self) -> Option<&Cluster> {
        self.observation.as_ref().ok().map(|status| &status.cluster)
    }

    fn id(&self) -> Option<u64> {
        self.observation.as_ref().ok().map(|status| status.node.id)
    }
}

impl ClusterProbe {
    /// Judges the responses. [`examine`] also asks for the state of sites, and so judges them better.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        examination::judge(
            self,
            &BTreeMap::new(),
            &BTreeMap::new(),
            &BTreeMap::new(),
            &BTreeMap::new(),
        )
        .2
    }
}

/// Asks these endpoints, and every member that any of them knows. Each has the timeout of `client`
/// to respond.
pub fn probe_cluster(client: &Client, endpoints: Vec<Endpoint>) -> BoxFuture<'_, ClusterProbe> {
    Box::pin(async move {
        let mut probes = probe_all(client, endpoints).await;
        // Members whose address is not among the endpoints.
        let known: Vec<Member> = probes
            .iter()
            .flat_map(|probes| probes.cluster().map(|status| status.members.clone()))
            .flatten()
            .collect();
        let mut more: BTreeMap<String, Endpoint> = BTreeMap::new();
        for member in known {
            let responded = probes.iter().any(|probes| probes.id() == Some(member.id));
            let endpoint = member.client_urls.first().and_then(|url| client.endpoint_of(url));
            let Some(endpoint) = endpoint else { continue };
            if !responded && probes.iter().all(|probes| probes.endpoint != endpoint.to_string()) {
                more.insert(endpoint.to_string(), endpoint);
            }
        }
        probes.extend(probe_all(client, more.into_values().collect()).await);
        ClusterProbe { probes, now_ms: wall_clock_ms() }
    })
}

async fn probe_all(client: &Client, endpoints: Vec<Endpoint>) -> Vec<EndpointProbe> {
    let probes: Vec<_> = endpoints
        .into_iter()
        .map(|endpoint| {
            let (name, client) = (endpoint.to_string(), client.only(endpoint));
            (name, spawn(async move { probe_node(&client).await }))
        })
        .collect();
    let mut responses = Vec::new();
    for (endpoint, task) in probes {
        let status = task.await.map_err(|error| error.to_string());
        responses.push(EndpointProbe { endpoint, observation: status.and_then(|status| status) });
    }
    responses
}

/// Queries everything about one node.
async fn probe_node(client: &Client) -> Result<NodeObservation, String> {
    let cluster = client.cluster().await.map_err(|error| reason(&error))?.value;
    let mut clock: Option<ClockOffset> = None;
    let mut node: Option<NodeReport> = None;
    for _ in 0..CLOCK_SAMPLES {
        let (before, started) = (wall_clock_ms(), Instant::now());
        let report = client.node().await.map_err(|error| reason(&error))?.value;
        let took = started.elapsed();
        let found = ClockOffset::of(&report, before, took);
        if clock.is_none_or(|clock| found.uncertainty_ms < clock.uncertainty_ms) {
            clock = Some(found);
        }
        node = Some(report);
    }
    // A node without a cluster has no failure detector.
    let detector = client.failure_detector(ELECTIONS_MAX).await.ok().map(|response| response.value);
    let backup = client.backup().await.ok().map(|response| response.value);
    let (Some(node), Some(clock)) = (node, clock) else {
        return Err("it sent no measurements".to_owned());
    };
    Ok(NodeObservation { cluster, node, clock, detector, backup })
}

fn reason(error: &CallError) -> String {
    match &error.failure {
        Failure::Unreachable { source, .. } => source.to_string(),
        failure => failure.to_string(),
    }
}
