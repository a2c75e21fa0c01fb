//! The standard gRPC health service, for load balancers and probes.
//!
//! The empty service name stands for the node. It is serving even without a quorum: a supervisor
//! that restarts unhealthy nodes must not restart all of them because of a network failure. A named
//! service is serving if its usual calls succeed on this node, which for most requires a leader.
//! Keys and leases stay serving on a read-only cluster, whose clients must still read, renew and
//! delete; on a site without the permit they do not, so that clients go to the one that has it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::stream;
use mainstay_consensus::{Damage, ReadOnlyReason, Role};
use mainstay_etcd_protocol::{
    health::{
        HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
        health_check_response::ServingStatus,
    },
    schema::METHODS,
};
use mainstay_service::RequestContext;
use tonic::Status;

use crate::{
    grpc::shutdown::ResponseStream,
    state::{ApiState, leader},
};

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
    match NodeHealth::of_node(api).of(&request.service) {
        ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
        known => Ok(response(known)),
    }
}

pub(crate) async fn list(
    api: &ApiState,
    _context: &RequestContext,
    _request: HealthListRequest,
) -> Result<HealthListResponse, Status> {
    let serving = NodeHealth::of_node(api);
    let names = METHODS.iter().map(|method| method.service().to_owned());
    let statuses: HashMap<_, _> = names
        .chain([NODE.to_owned()])
        .map(|name| (serving.of(&name), name))
        .filter(|(status, _name)| *status != ServingStatus::ServiceUnknown)
        .map(|(status, name)| (name, response(status)))
        .collect();
    Ok(HealthListResponse { statuses })
}

pub(crate) fn watch(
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
                let status = NodeHealth::of_node(&api).of(&service);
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

/// What this node can serve.
#[derive(Debug, Clone, Copy)]
struct NodeHealth {
    /// Calls that need no leader.
    node: bool,
    /// Calls that need a leader and a sound store.
    leader: bool,
    /// Why writes are refused.
    read_only: Option<ReadOnlyReason>,
}

impl NodeHealth {
    fn of_node(api: &ApiState) -> Self {
        let status = api.service.public_status();
        let is_member = status.role != Role::Outsider && status.cluster_id != 0;
        // An etcd exits when its disk fails.
        let has_failed = api.service.storage_failure().is_some();
        let node = is_member && !has_failed && !api.is_stopping();
        Self {
            node,
            leader: leader(&status).is_some()
                && !api.service.damage().iter().any(Damage::affects_store),
            read_only: api.service.write_mode().reason(),
        }
    }

    fn of(self, service: &str) -> ServingStatus {
        let serves = match service {
            NODE | MAINTENANCE => self.node,
            LOCK | ELECTION if self.read_only.is_some() => false,
            KV | LEASE if self.read_only == Some(ReadOnlyReason::DisasterRecovery) => false,
            _ if is_known(service) => self.node && self.leader,
            _ => return ServingStatus::ServiceUnknown,
        };
        if serves { ServingStatus::Serving } else { ServingStatus::NotServing }
    }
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

    #[test]
    fn a_read_only_node_serves_the_services_that_are_useful_without_writes() {
        let all = [NODE, "etcdserverpb.Watch", KV, LEASE, LOCK, ELECTION];
        for (read_only, expected) in [
            (None, &all[..]),
            (Some(ReadOnlyReason::Quota), &all[..4]),
            (Some(ReadOnlyReason::DisasterRecovery), &all[..2]),
        ] {
            let serving = NodeHealth { node: true, leader: true, read_only };
            let served: Vec<_> =
                all.into_iter().filter(|name| serving.of(name) == Serves).collect();
            assert_eq!(served, expected);
        }
    }

    #[test]
    fn a_node_without_a_leader_serves_the_services_that_need_no_leader() {
        for (node, leader, expected) in [
            (true, true, [Serves, Serves, Serves]),
            (true, false, [Serves, Serves, NotServing]),
            (false, true, [NotServing, NotServing, NotServing]),
        ] {
            let serving = NodeHealth { node, leader, read_only: None };
            assert_eq!([NODE, MAINTENANCE, KV].map(|name| serving.of(name)), expected);
            for unknown in ["etcd", "KV", "grpc.health.v1.Health"] {
                assert_eq!(serving.of(unknown), ServiceUnknown, "{unknown}");
            }
        }
    }
}
