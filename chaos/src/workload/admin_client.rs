//! The operator of the cluster, who uses the same API as all clients.
//!
//! The scenario sends requests and reads their outcomes. Each is executed once, without retries of
//! its own, and concurrently with others.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use http::{
    Method,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use mainstay_client::{CallError, Client, MemberChange, NewMember, TookEffect};
use mainstay_world::{Net, timeout};
use parking_lot::Mutex;
use serde_json::json;
use tonic::body::Body;

use crate::{
    record::SharedRunRecord,
    simulated::addresses::{client_url, host_name, peer_address},
    workload::{
        ClientControl, bulk,
        etcd::{
            channel::Channel,
            members::{self, EtcdMemberCall},
        },
        recording_client,
    },
};

/// The timeout of one attempt. It is longer than a leadership transfer may take, because its
/// outcome would be unknown otherwise.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A request to the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminOp {
    /// Transfers the leadership.
    Transfer {
        /// The node that receives the request.
        through: u32,
        /// The new leader; `None` lets the current leader choose.
        to: Option<u32>,
    },
    /// Compacts all revisions before the current one.
    Compact {
        /// The node that receives the request.
        through: u32,
    },
    /// Makes a node take a snapshot.
    TakeSnapshot {
        /// That node.
        node: u32,
    },
    /// Switches the cluster to read-only, or back.
    SetReadOnly {
        /// The node that receives the request.
        through: u32,
        /// Whether writes are to be refused.
        read_only: bool,
    },
    /// Changes the quota, and no other setting.
    SetQuota {
        /// The node that receives the request.
        through: u32,
        /// The new quota.
        bytes: u64,
    },
    /// Writes many keys.
    WriteMany {
        /// The node that receives the request.
        through: u32,
        /// The number of keys.
        keys: u32,
        /// The time to live of their lease; `None` for keys without a lease.
        ttl_ms: Option<u64>,
    },
    /// Deletes these keys with one command.
    DeleteMany {
        /// The node that receives the request.
        through: u32,
    },
    /// Revokes a lease, which deletes its keys.
    RevokeLease {
        /// The node that receives the request.
        through: u32,
        /// The lease.
        lease: u64,
    },
    /// Adds a running node as a learner.
    AddMember {
        /// The node that receives the request.
        through: u32,
        /// The node to add.
        node: u32,
    },
    /// Promotes a learner to a voter.
    PromoteMember {
        /// The node that receives the request.
        through: u32,
        /// The node id of the learner.
        id: u64,
    },
    /// Removes a member.
    RemoveMember {
        /// The node that receives the request.
        through: u32,
        /// The node id of the member.
        id: u64,
        /// Whether to remove it even if that reduces the number of failures tolerated.
        force: bool,
    },
    /// Changes the members through the etcd API. Every failure counts as an unknown outcome.
    EtcdMembers {
        /// The node that receives the request.
        through: u32,
        /// The call.
        call: EtcdMemberCall,
    },
    /// Requests the effect of a removal without executing it (dry run).
    DryRunRemoval {
        /// The node that receives the request.
        through: u32,
        /// The node id of the member.
        id: u64,
        /// See [`AdminOp::RemoveMember`].
        force: bool,
    },
}

/// Identifies a request to the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AdminOpId(u64);

/// The outcome of a request, according to its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminOutcome {
    /// The leadership was transferred to this node.
    Transferred(Option<u32>),
    /// The revisions below this one are compacted.
    Compacted(u64),
    /// The snapshot was taken.
    SnapshotTaken,
    /// The setting was changed.
    Configured,
    /// The keys were written.
    Written {
        /// Their lease; 0 for none.
        lease: u64,
    },
    /// The keys were deleted.
    Deleted,
    /// The members are as requested.
    Members {
        /// The change, as named in the API.
        change: String,
        /// The node id of the member.
        id: u64,
        /// The member that it replaces or will replace.
        replaces: Option<u64>,
    },
    /// The request was refused and had no effect.
    Refused {
        /// The error code.
        code: String,
        /// The description of the error; empty if the request was not sent.
        detail: String,
    },
    /// The outcome is unknown.
    Unknown,
}

/// The requests of a run, and their outcomes.
#[derive(Debug, Default)]
pub(super) struct AdminQueue(Mutex<AdminQueueState>);

#[derive(Debug, Default)]
struct AdminQueueState {
    handed_out: u64,
    waiting: VecDeque<(AdminOpId, AdminOp)>,
    outcomes: BTreeMap<AdminOpId, AdminOutcome>,
}

impl ClientControl {
    /// Sends a request to the operator.
    pub(crate) fn send(&self, op: AdminOp) -> AdminOpId {
        let mut state = self.inner.admin_ops.0.lock();
        state.handed_out += 1;
        let id = AdminOpId(state.handed_out);
        state.waiting.push_back((id, op));
        id
    }

    /// The outcome of a request; `None` while it is in progress.
    #[must_use]
    pub(crate) fn outcome(&self, op: AdminOpId) -> Option<AdminOutcome> {
        self.inner.admin_ops.0.lock().outcomes.get(&op).cloned()
    }

    /// The next request that has not been started.
    pub(super) fn next_admin_op(&self) -> Option<(AdminOpId, AdminOp)> {
        self.inner.admin_ops.0.lock().waiting.pop_front()
    }
}

/// Executes the requests of the operator through the HTTP API.
#[derive(Clone)]
pub(super) struct AdminClient {
    /// A client for each node.
    clients: Arc<[Client]>,
    net: Arc<dyn Net>,
    record: SharedRunRecord,
    control: ClientControl,
}

impl AdminClient {
    pub(super) fn new(
        host_count: u32,
        net: &Arc<dyn Net>,
        record: SharedRunRecord,
        control: ClientControl,
    ) -> Self {
        let client = |node| {
            let timeout =
                ATTEMPT_TIMEOUT + Duration::from_millis(record.lock().slowest.hand_over_ms());
            recording_client::client(Arc::clone(net), &[node], timeout, false, &record)
        };
        let clients = (0..host_count).map(client);
        Self { clients: clients.collect(), net: Arc::clone(net), record, control }
    }

    /// Executes a request.
    pub(super) async fn execute(self, (id, op): (AdminOpId, AdminOp)) {
        let outcome =
            match op {
                AdminOp::Transfer { through, to } => self.transfer(through, to).await,
                AdminOp::Compact { through } => self.compact(through).await,
                AdminOp::TakeSnapshot { node } => Ok(self.take_snapshot(node).await),
                AdminOp::SetReadOnly { through, read_only } => {
                    Ok(self.configure(through, json!({ "read_only": read_only })).await)
                }
                AdminOp::SetQuota { through, bytes } => {
                    Ok(self.configure(through, json!({ "quota_bytes": bytes.to_string() })).await)
                }
                AdminOp::WriteMany { through, keys, ttl_ms } => {
                    let written = bulk::write(self.of(through), keys, ttl_ms).await;
                    written.map(|lease| AdminOutcome::Written { lease })
                }
                AdminOp::DeleteMany { through } => {
                    bulk::delete(self.of(through)).await.map(|()| AdminOutcome::Deleted)
                }
                AdminOp::RevokeLease { through, lease } => {
                    let revoked = self.of(through).lease_revoke(lease).await;
                    revoked.map(|_response| AdminOutcome::Deleted)
                }
                AdminOp::AddMember { through, node } => {
                    let member = NewMember { peer_address: peer_address(node), id: None };
                    changed(self.of(through).add_member(&member, false).await)
                }
                AdminOp::PromoteMember { through, id } => {
                    changed(self.of(through).promote_member(&id.to_string(), false).await)
                }
                AdminOp::RemoveMember { through, id, force } => {
                    changed(self.of(through).remove_member(&id.to_string(), force, false).await)
                }
                AdminOp::EtcdMembers { through, call } => {
                    let changed = members::change(Arc::clone(&self.net), through, call).await;
                    Ok(changed.map_or(AdminOutcome::Unknown, |(change, id)| {
                        AdminOutcome::Members { change: change.to_string(), id, replaces: None }
                    }))
                }
                AdminOp::DryRunRemoval { through, id, force } => {
                    changed(self.of(through).remove_member(&id.to_string(), force, true).await)
                }
            };
        self.control.inner.admin_ops.0.lock().outcomes.insert(
            id,
            outcome.unwrap_or_else(|error| {
                if error.took_effect == TookEffect::No {
                    let code = error.code().unwrap_or("not_sent").to_owned();
                    let detail = error.problem().map(|it| it.detail.clone()).unwrap_or_default();
                    AdminOutcome::Refused { code, detail }
                } else {
                    AdminOutcome::Unknown
                }
            }),
        );
    }

    async fn transfer(&self, through: u32, to: Option<u32>) -> Result<AdminOutcome, CallError> {
        let to = to.map(host_name);
        let response = self.of(through).transfer_leadership(to.as_deref()).await?;
        Ok(AdminOutcome::Transferred(self.record.lock().node_of(response.value.leader)))
    }

    async fn compact(&self, through: u32) -> Result<AdminOutcome, CallError> {
        let revision = self.of(through).cluster().await?.value.revision;
        let response = self.of(through).compact(revision).await?;
        Ok(AdminOutcome::Compacted(response.value.compact_revision))
    }

    /// Sends a change of settings once. The Rust client has no call for most of them.
    async fn configure(&self, through: u32, change: serde_json::Value) -> AdminOutcome {
        let is_done = self.succeeds(through, Method::PUT, "/v1/cluster/settings", &change).await;
        if is_done { AdminOutcome::Configured } else { AdminOutcome::Unknown }
    }

    async fn take_snapshot(&self, node: u32) -> AdminOutcome {
        let is_done = self.succeeds(node, Method::POST, "/v1/snapshot", &json!({})).await;
        if is_done { AdminOutcome::SnapshotTaken } else { AdminOutcome::Unknown }
    }

    /// Sends a request for which the Rust client has no method; returns whether it has succeeded.
    async fn succeeds(
        &self,
        through: u32,
        method: Method,
        path: &str,
        body: &serde_json::Value,
    ) -> bool {
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("{}{path}", client_url(through)))
            .header(CONTENT_TYPE, "application/json");
        if let Some(credentials) = self.of(through).credentials() {
            request = request.header(AUTHORIZATION, credentials.header());
        }
        let request = request.body(Body::new(body.to_string())).expect("the request is valid");
        let response = Channel::new(Arc::clone(&self.net), through).send(request);
        let response = timeout(self.record.timeout(ATTEMPT_TIMEOUT), Box::pin(response)).await;
        matches!(response, Ok(Ok(response)) if response.status().is_success())
    }

    fn of(&self, node: u32) -> &Client {
        &self.clients[node as usize]
    }
}

fn changed(
    response: Result<mainstay_client::Response<MemberChange>, CallError>,
) -> Result<AdminOutcome, CallError> {
    let MemberChange { change, id, replaces, .. } = response?.value;
    Ok(AdminOutcome::Members { change, id, replaces })
}
