//! Examines a cluster: queries the state of every member, and has [`mainstay_diagnosis::doctor`] judge
//! the responses and say what to do about each problem.
//!
//! Every member is asked directly, because only a node knows the state of its own disk, clock and
//! links. Start at [`examine`], whose result the commands and the console show. Nothing is changed.

use std::{collections::BTreeMap, error::Error, io, iter, time::Duration};

use mainstay_diagnosis::{
    Deployment, Diagnosis, NamedNode, NodeView, Unanswered,
    doctor::{Judgement, Observation, judge},
};
use mainstay_world::{BoxFuture, Instant, spawn, wall_clock_ms, whole_ms};

use crate::{
    Backup, CallError, Client, ClientOptions, Cluster, Endpoint, Failure, FailureDetector,
    NodeReport,
};

pub use mainstay_api::{CertificateReport, DoctorReport, Finding, Verdict};
pub use mainstay_diagnosis::doctor::ClockOffset;

/// A response that is older than this at the end of an examination is asked for again.
const RESPONSE_AGE_MAX: Duration = Duration::from_millis(500);

/// The timeout for that second call.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(300);

/// The state of a deployment, from the responses to the diagnosis.
#[derive(Debug)]
#[non_exhaustive]
pub struct Examination {
    /// The responses of the nodes.
    pub probe: ClusterProbe,
    /// The model that follows from them.
    pub deployment: Deployment,
    /// The headline, the root causes and the advice.
    pub diagnosis: Diagnosis,
    /// The same as a list of checks, including those that passed.
    pub findings: Vec<Finding>,
}

/// What an examination covers.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ExaminationScope {
    /// Whether the other site of a pair is asked only if it is among the endpoints.
    pub skips_other_site: bool,
    /// The certificate with which the caller logs in, to check when it expires.
    pub own_certificate: Option<CertificateReport>,
}

/// Asks these endpoints, every member that any of them knows, and the other site of a pair. Each
/// call has the timeout of `client`. The sites report the state of their witness.
pub fn examine(client: &Client, endpoints: Vec<Endpoint>) -> BoxFuture<'_, Examination> {
    examine_within(client, endpoints, ExaminationScope::default())
}

/// As [`examine`], with another scope.
pub fn examine_within(
    client: &Client,
    endpoints: Vec<Endpoint>,
    scope: ExaminationScope,
) -> BoxFuture<'_, Examination> {
    Box::pin(async move {
        let asked = ask_deployment(client, endpoints, &scope).await;
        let (probes, responses): (Vec<_>, Vec<_>) = asked.into_iter().map(Asked::split).unzip();
        let probe = ClusterProbe { probes, now_ms: wall_clock_ms() };
        let Judgement { deployment, diagnosis, findings, .. } =
            judge(&responses, scope.own_certificate.as_ref(), probe.now_ms);
        Examination { probe, deployment, diagnosis, findings }
    })
}

/// The responses of all nodes.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClusterProbe {
    /// Each endpoint that was asked.
    pub probes: Vec<EndpointProbe>,
    /// This machine's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The response of one endpoint.
#[derive(Debug)]
#[non_exhaustive]
pub struct EndpointProbe {
    /// The endpoint.
    pub endpoint: String,
    /// The response, or why there is none.
    pub observation: Result<NodeObservation, String>,
}

/// The response of one node.
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeObservation {
    /// The cluster as it sees it.
    pub cluster: Cluster,
    /// Its measurements.
    pub node: NodeReport,
    /// Its wall clock.
    pub clock: ClockOffset,
    /// Its failure detector; `None` if it is in no cluster.
    pub detector: Option<FailureDetector>,
    /// Its archive.
    pub backup: Backup,
}

/// The offset of a clock that showed `node_ms` in a response. The request was sent at `before_ms`,
/// and the response arrived `took` later.
fn clock_offset(node_ms: u64, before_ms: u64, took: Duration) -> ClockOffset {
    let half_ms = whole_ms(took) / 2;
    let middle_ms = before_ms.saturating_add(half_ms);
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    ClockOffset { offset_ms: signed(node_ms) - signed(middle_ms), uncertainty_ms: half_ms + 1 }
}

impl EndpointProbe {
    /// The cluster as the node sees it.
    #[must_use]
    pub fn cluster(&self) -> Option<&Cluster> {
        self.observation.as_ref().ok().map(|status| &status.cluster)
    }
}

/// Why a call has failed, without saying that it had no effect.
fn reason(error: &CallError) -> String {
    match &error.failure {
        Failure::Unreachable { source, .. } => source.to_string(),
        failure => failure.to_string(),
    }
}

/// What has come of the call to one endpoint.
struct Asked {
    endpoint: Endpoint,
    response: Result<(NodeObservation, NodeView), Unanswered>,
    ended: Instant,
}

impl Asked {
    fn view(&self) -> Option<&NodeView> {
        self.response.as_ref().ok().map(|(_observation, view)| view)
    }

    /// The result in the forms that programs and the diagnosis take.
    fn split(self) -> (EndpointProbe, Result<Observation, Unanswered>) {
        let (observation, response) = match self.response {
            Ok((it, view)) => {
                let response = Observation::new(view, it.node.clone(), it.clock);
                (Ok(it), Ok(response))
            }
            Err(asked) => (Err(asked.error.clone()), Err(asked)),
        };
        (EndpointProbe { endpoint: self.endpoint.to_string(), observation }, response)
    }
}

/// Asks these endpoints, and then in rounds the nodes that the responses name.
async fn ask_deployment(
    client: &Client,
    endpoints: Vec<Endpoint>,
    scope: &ExaminationScope,
) -> Vec<Asked> {
    let mut asked = Vec::<Asked>::new();
    let mut next: Vec<_> = endpoints.into_iter().map(|endpoint| (endpoint, None)).collect();
    for _round in 0..NamedNode::ROUNDS {
        asked.extend(ask_all(client, next).await);
        let views: Vec<&NodeView> = asked.iter().filter_map(Asked::view).collect();
        let named = NamedNode::missing_from(&views).into_iter();
        let new: BTreeMap<Endpoint, _> = named
            .filter(|named| !(scope.skips_other_site && named.is_of_other_site))
            .filter_map(|named| Some((client.endpoint_of(&named.url)?, Some(named))))
            .filter(|(endpoint, _named)| asked.iter().all(|it| it.endpoint != *endpoint))
            .collect();
        next = new.into_iter().collect();
    }
    refresh(client, &mut asked).await;
    asked
}

/// Asks the nodes again whose responses have aged during the wait for a silent one, which they may
/// have found to be down meanwhile. A node that does not respond quickly keeps its first response.
async fn refresh(client: &Client, asked: &mut [Asked]) {
    if asked.iter().all(|it| it.response.is_ok()) {
        return;
    }
    let is_old = |it: &&Asked| it.response.is_ok() && it.ended.elapsed() > RESPONSE_AGE_MAX;
    let old = asked.iter().filter(is_old).map(|it| (it.endpoint.clone(), None)).collect();
    let options = ClientOptions { timeout: REFRESH_TIMEOUT, ..client.options().clone() };
    for fresh in ask_all(&client.with_options(options), old).await {
        let earlier = asked.iter_mut().find(|it| it.endpoint == fresh.endpoint);
        if let Some(earlier) = earlier.filter(|_earlier| fresh.response.is_ok()) {
            *earlier = fresh;
        }
    }
}

/// Asks all at once, so that the timeouts of silent ones do not add up. Those that the caller has not
/// listed come with what another node has said about them.
async fn ask_all(client: &Client, nodes: Vec<(Endpoint, Option<NamedNode>)>) -> Vec<Asked> {
    let start = |(endpoint, named): (Endpoint, Option<NamedNode>)| {
        let (name, client) = (endpoint.to_string(), client.only(endpoint.clone()));
        (endpoint, named, spawn(async move { (ask(&client, name).await, Instant::now()) }))
    };
    let mut asked = Vec::new();
    for (endpoint, named, call) in nodes.into_iter().map(start).collect::<Vec<_>>() {
        let unanswered = |error| Unanswered::new(&endpoint.to_string(), error, named.as_ref());
        let result = call.await;
        let ended = result.as_ref().map_or_else(|_error| Instant::now(), |(_result, at)| *at);
        let response = match result.map(|(result, _ended)| result) {
            Ok(Ok((observation, view))) => match named.as_ref().and_then(|it| it.mismatch(&view)) {
                None => Ok((observation, view)),
                Some(why) => Err(unanswered(why)),
            },
            Ok(Err(error)) if rejects_login(&error) => Err(unanswered(reason(&error)).rejected()),
            Ok(Err(error)) => Err(unanswered(reason(&error))),
            Err(error) => Err(unanswered(error.to_string())),
        };
        asked.push(Asked { endpoint, response, ended });
    }
    asked
}

/// Whether the node runs, and the caller's password or token, or a certificate, was not accepted.
fn rejects_login(error: &CallError) -> bool {
    let is_denied = |cause: &(dyn Error + 'static)| {
        // With a code of the system, it is this machine's firewall that denies the connection.
        let of_tls = cause.downcast_ref::<io::Error>().filter(|it| it.raw_os_error().is_none());
        of_tls.is_some_and(|it| it.kind() == io::ErrorKind::PermissionDenied)
    };
    error.problem().is_some_and(|problem| matches!(problem.status, 401 | 403))
        || iter::successors(error.source(), |cause| (*cause).source()).any(is_denied)
}

/// What one node says, in the forms that programs and the diagnosis take.
async fn ask(client: &Client, endpoint: String) -> Result<(NodeObservation, NodeView), CallError> {
    let (before_ms, started) = (wall_clock_ms(), Instant::now());
    let report = client.report().await?.value;
    let clock = clock_offset(report.node.wall_clock_ms, before_ms, started.elapsed());
    let view = NodeView::of(endpoint, &report);
    let observation = NodeObservation {
        cluster: report.cluster,
        node: report.node,
        clock,
        detector: report.detector,
        backup: report.backup,
    };
    Ok((observation, view))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_measured_from_the_middle_of_the_round_trip() {
        let clock = clock_offset(10_600, 10_000, Duration::from_millis(200));
        assert_eq!(clock, ClockOffset { offset_ms: 500, uncertainty_ms: 101 });
    }
}
