//! The state that the handlers of all services share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_consensus::ReadOnlyReason;
use mainstay_diagnosis::{Fact, FactKind};
use mainstay_etcd_migration::cluster_id;
use mainstay_etcd_protocol::{convert::signed, etcdserverpb::ResponseHeader};
use mainstay_service::{Access, Authorized, RequestContext, Service};
use mainstay_world::Instant;
use tokio::sync::watch;
use tonic::Status;

use crate::{
    alarms::{AlarmGate, StoreSizeEffect},
    error,
};

/// The shared state of all services.
pub(crate) struct ApiState {
    pub(crate) service: Service,
    /// The interval of progress notifications for the watchers that request them.
    pub(crate) progress_interval: Duration,
    /// The scheme of the URLs of peers.
    pub(crate) peer_scheme: &'static str,
    /// This node's own limit on the size of a write.
    pub(crate) request_bytes_max: usize,
    /// The ids of the cluster and of this member; 0 until the cluster exists.
    cluster_id: AtomicU64,
    member_id: AtomicU64,
    stopping: watch::Sender<bool>,
    pub(crate) alarm_gate: Arc<AlarmGate>,
}

impl ApiState {
    pub(crate) fn new(
        service: Service,
        alarm_gate: Arc<AlarmGate>,
        progress_interval: Duration,
        peer_scheme: &'static str,
        request_bytes_max: Option<u64>,
    ) -> Self {
        Self {
            service,
            progress_interval,
            peer_scheme,
            request_bytes_max: request_bytes_max
                .and_then(|max| max.try_into().ok())
                .unwrap_or(usize::MAX),
            cluster_id: AtomicU64::new(0),
            member_id: AtomicU64::new(0),
            stopping: watch::Sender::new(false),
            alarm_gate,
        }
    }

    /// The header of a response at `revision`.
    pub(crate) fn header_at(&self, revision: u64) -> ResponseHeader {
        let (cluster_id, member_id) = self.identity();
        let raft_term = self.service.term();
        ResponseHeader { cluster_id, member_id, revision: signed(revision), raft_term }
    }

    /// The header of a response at the store's present revision.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.header_at(self.service.revision())
    }

    /// The ids of the cluster and of this member.
    fn identity(&self) -> (u64, u64) {
        let cluster_id = self.cluster_id.load(Ordering::Acquire);
        if cluster_id != 0 {
            return (cluster_id, self.member_id.load(Ordering::Acquire));
        }
        let status = self.service.public_status();
        let Some(removed) = self.service.removed_ids().filter(|_ids| status.cluster_id != 0) else {
            return (status.cluster_id, status.node_id);
        };
        // Both ids are final once the node has the state of a cluster.
        let cluster_id = cluster_id::for_clients(status.cluster_id, &removed);
        self.member_id.store(status.node_id, Ordering::Release);
        self.cluster_id.store(cluster_id, Ordering::Release);
        (cluster_id, status.node_id)
    }

    /// The facts that say what this node can serve.
    pub(crate) fn facts(&self) -> Vec<Fact> {
        let mut facts = self.service.facts();
        facts.extend(self.alarm_gate.facts());
        facts.extend(
            self.is_stopping().then(|| FactKind::Stopping.fact("this node is shutting down")),
        );
        facts
    }

    /// Whether a leader is known.
    pub(crate) fn has_leader(&self) -> bool {
        leader(&self.service.public_status()).is_some()
    }

    /// Waits while a leader is being found.
    ///
    /// # Errors
    /// If there is none by `deadline`, or no quorum. "No leader" ends a client's watches for good. etcd
    /// accepts no connection before its first quorum, so until then the error is one that is retried.
    pub(crate) async fn require_leader(&self, deadline: Instant) -> Result<(), Status> {
        if self.service.wait_for_leader(deadline).await {
            Ok(())
        } else if self.service.is_starting() {
            Err(error::unhealthy())
        } else {
            Err(error::no_leader())
        }
    }

    /// Checks that the client may have `access`, for a handler that reads the store itself.
    pub(crate) async fn authorize<'a>(
        &'a self,
        context: &'a RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Authorized<'a>, Status> {
        self.service.authorize(context, operation, access).await.map_err(error::from_service)
    }

    /// Refuses a write that an alarm of a client blocks, with the error that etcd returns for it.
    pub(crate) async fn may_write(
        &self,
        context: &RequestContext,
        write: StoreSizeEffect,
    ) -> Result<(), Status> {
        if self.alarm_gate.check(write).is_ok() {
            return Ok(());
        }
        // Another member may have cleared it a moment ago. Boxed: rarely needed, and it keeps the
        // futures of writes small.
        Box::pin(self.alarm_gate.catch_up(context.deadline)).await;
        self.alarm_gate.check(write)
    }

    /// Ends all present and future streams.
    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Signals when the API stops.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }
}

/// The leader, unless the quorum is lost: an etcd leader steps down in that case.
pub(crate) fn leader(status: &mainstay_consensus::Status) -> Option<u64> {
    status.leader.filter(|_leader| status.read_only != Some(ReadOnlyReason::NoQuorum))
}
