//! The standard gRPC health service, for load balancers and probes.
//!
//! The empty service name stands for the node. It is serving even without a quorum: a supervisor
//! that restarts unhealthy nodes must not restart all of them because of a network failure. A named
//! service is serving if its usual calls succeed on this node, which for most requires a leader.
//! Keys and leases stay serving on a read-only cluster, whose clients must still read, renew and
//! delete; on a site without the permit they do not, so that clients go to the one that has it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::stream;
use mainstay_diagnosis::{FactKind, NodeHealth};
use mainstay_etcd_protocol::{
    health::{
        HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
        health_check_response::ServingStatus,
    },
    schema::METHODS,
};
use mainstay_service::RequestContext;
use tonic::Status;

use crate::{grpc::stream_end::ResponseStream, state::ApiState};

/// The interval at which watches check for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The service name that stands for the node.
const NODE: &str = "";

/// The service for diagnosis, which works without a leader.
const MAINTENANCE: &str = "etcdserverpb.Maintenance";

/// The services that are of no use without writes.
const LOCK: &str = "v3lockpb.Lock";
const ELECTION: &str = "v3electionpb.Election";

/// The services that read and write.
const KV: &str = "etcdserverpb.KV";
const LEASE: &str = "etcdserverpb.Lease";

pub(crate) async fn check(
    api: &ApiState,
    _context: &RequestContext,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    match status_of(&NodeHealth::of(api.facts()), &request.service) {
        ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
        known => Ok(response(known)),
    }
}

pub(crate) async fn list(
    api: &ApiState,
    _context: &RequestContext,
    _request: HealthListRequest,
) -> Result<HealthListResponse, Status> {
    let health = NodeHealth::of(api.facts());
    let names = METHODS.iter().map(|method| method.service().to_owned());
    let statuses: HashMap<_, _> = names
        .chain([NODE.to_owned()])
        .map(|name| (status_of(&health, &name), name))
        .filter(|(status, _name)| *status != ServingStatus::ServiceUnknown)
        .map(|(status, name)| (name, response(status)))
        .collect();
    Ok(HealthListResponse { statuses })
}

pub(crate) async fn watch(
    api: &Arc<ApiState>,
    _context: RequestContext,
    request: HealthCheckRequest,
) -> Result<ResponseStream<HealthCheckResponse>, Status> {
    let api = Arc::clone(api);
    let (service, stopping) = (request.service, api.stopping());
    let watching = (api, service, stopping, None);
    let responses =
        stream::unfold(watching, |(api, service, mut stopping, last_sent)| async move {
            loop {
                let status = status_of(&NodeHealth::of(api.facts()), &service);
                if last_sent != Some(status) {
                    return Some((Ok(response(status)), (api, service, stopping, Some(status))));
                }
                if *stopping.borrow() {
                    // The client has been told that the node does not serve any more.
                    return None;
                }
                let stopped = stopping.wait_for(|stopping| *stopping);
                let _either = mainstay_world::timeout(POLL_INTERVAL, stopped).await;
            }
        });
    Ok(Box::pin(responses))
}

fn status_of(health: &NodeHealth, service: &str) -> ServingStatus {
    // An etcd exits when its disk fails.
    let ends = [FactKind::NotMember, FactKind::StorageFailed, FactKind::Stopping];
    let serves = match service {
        NODE | MAINTENANCE => !ends.into_iter().any(|kind| health.has(kind)),
        LOCK | ELECTION => health.takes_writes(),
        KV | LEASE => health.is_ready() && !health.has(FactKind::SiteClosed),
        _ if is_known(service) => health.is_ready(),
        _ => return ServingStatus::ServiceUnknown,
    };
    if serves { ServingStatus::Serving } else { ServingStatus::NotServing }
}

/// Whether this API has the service, apart from the health service itself.
fn is_known(service: &str) -> bool {
    service != "grpc.health.v1.Health" && METHODS.iter().any(|method| method.service() == service)
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ServingStatus::{NotServing, ServiceUnknown, Serving as Serves};

    fn health(fact: Option<FactKind>) -> NodeHealth {
        NodeHealth::of(fact.into_iter().map(|kind| kind.fact("")).collect())
    }

    #[test]
    fn a_read_only_node_serves_the_services_that_are_useful_without_writes() {
        let all = [NODE, "etcdserverpb.Watch", KV, LEASE, LOCK, ELECTION];
        for (read_only, expected) in [
            (None, &all[..]),
            (Some(FactKind::Quota), &all[..4]),
            (Some(FactKind::SiteClosed), &all[..2]),
        ] {
            let serving = health(read_only);
            let served: Vec<_> =
                all.into_iter().filter(|name| status_of(&serving, name) == Serves).collect();
            assert_eq!(served, expected);
        }
    }

    #[test]
    fn a_node_without_a_leader_serves_the_services_that_need_no_leader() {
        for (fact, expected) in [
            (None, [Serves, Serves, Serves]),
            (Some(FactKind::NoLeader), [Serves, Serves, NotServing]),
            (Some(FactKind::Stopping), [NotServing, NotServing, NotServing]),
        ] {
            let serving = health(fact);
            assert_eq!([NODE, MAINTENANCE, KV].map(|name| status_of(&serving, name)), expected);
            for unknown in ["etcd", "KV", "grpc.health.v1.Health"] {
                assert_eq!(status_of(&serving, unknown), ServiceUnknown, "{unknown}");
            }
        }
    }
}
