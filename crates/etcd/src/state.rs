//! The state and the limits that all services share.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use mainstay_consensus::{AppliedPosition, Consensus};
use mainstay_etcd_protocol::etcdserverpb::ResponseHeader;
use mainstay_service::{Access, Door, RequestContext};
use tokio::sync::watch;
use tonic::Status;

use crate::error;

/// The largest request, as in etcd.
pub(crate) const REQUEST_BYTES_MAX: usize = 1024 * 1024 + 512 * 1024;

/// The largest incoming message, and the size at which large responses are split.
pub(crate) const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + 512 * 1024;

/// The kinds of alarms that clients have raised, as last read by this node.
#[derive(Debug, Default)]
pub(crate) struct Raised {
    pub(crate) no_space: AtomicBool,
    pub(crate) corrupt: AtomicBool,
}

/// The shared state of all services.
pub(crate) struct ApiState {
    pub(crate) service: Door,
    /// The interval of progress notifications for the watchers that request them.
    pub(crate) progress_interval: Duration,
    /// The scheme of the URLs of peers.
    pub(crate) peer_scheme: &'static str,
    applied: watch::Receiver<AppliedPosition>,
    /// The ids of the cluster and of this member; 0 until the cluster exists.
    cluster_id: AtomicU64,
    member_id: AtomicU64,
    stopping: watch::Sender<bool>,
    pub(crate) raised: Raised,
}

impl ApiState {
    pub(crate) fn new(
        service: Door,
        progress_interval: Duration,
        peer_scheme: &'static str,
    ) -> Self {
        Self {
            applied: service.consensus().applied(),
            service,
            progress_interval,
            peer_scheme,
            cluster_id: AtomicU64::new(0),
            member_id: AtomicU64::new(0),
            stopping: watch::Sender::new(false),
            raised: Raised::default(),
        }
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        self.service.consensus()
    }

    /// The header of a response at `revision`.
    pub(crate) fn header_at(&self, revision: u64) -> ResponseHeader {
        let (cluster_id, member_id) = self.identity();
        let raft_term = self.consensus().term();
        ResponseHeader { cluster_id, member_id, revision: signed(revision), raft_term }
    }

    /// The header of a response at the store's present revision.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.header_at(self.revision())
    }

    /// The store's present revision.
    pub(crate) fn revision(&self) -> u64 {
        self.applied.borrow().revision
    }

    /// Cluster and member.
    pub(crate) fn identity(&self) -> (u64, u64) {
        let cluster_id = self.cluster_id.load(Ordering::Acquire);
        if cluster_id != 0 {
            return (cluster_id, self.member_id.load(Ordering::Acquire));
        }
        let status = self.consensus().status();
        // The id is assigned when the cluster is created, and never changes after that.
        self.member_id.store(status.node_id, Ordering::Release);
        self.cluster_id.store(status.cluster_id, Ordering::Release);
        (status.cluster_id, status.node_id)
    }

    /// Waits until this node has applied everything that was committed before the call.
    pub(crate) async fn catch_up(&self, context: &RequestContext) -> Result<(), Status> {
        let caught_up = self.consensus().read_index(context.deadline).await;
        caught_up.map_err(|error| error::from_service(error.into()))
    }

    /// Checks that the client may have `access`; for calls that do not go through an operation of the
    /// door.
    pub(crate) async fn require(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<(), Status> {
        let allowed = self.service.require(context, operation, access).await;
        allowed.map_err(|denied| error::from_denied(&denied))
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

/// Converts a number to the signed type of etcd's protocol; numbers of the store never overflow it.
pub(crate) const fn signed(number: u64) -> i64 {
    number.cast_signed()
}
