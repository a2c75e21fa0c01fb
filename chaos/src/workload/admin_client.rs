//! The operator of the cluster, who uses the same API as all clients.
//!
//! The scenario sends requests and reads their outcomes. Each is executed once, without retries of
//! its own, and concurrently with others.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_client::{Answer, CallError, Client, MemberChange, NewMember, TookEffect};
use mainstay_world::Net;

use crate::{
    record::SharedRecord,
    simulated::addresses::peer_address,
    workload::{Orders, bulk, recording_client},
};

/// The timeout of one attempt. It is longer than a leadership transfer may take, because its
/// outcome would be unknown otherwise.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A request to the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Errand {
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
    EndLease {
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
    /// Requests the effect of a removal without executing it (dry run).
    RehearseRemoval {
        /// The node that receives the request.
        through: u32,
        /// The node id of the member.
        id: u64,
        /// See [`Errand::RemoveMember`].
        force: bool,
    },
}

/// Identifies a request to the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErrandId(u64);

/// The outcome of a request, according to its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ErrandOutcome {
    /// The leadership was transferred to this node.
    Leads(Option<u32>),
    /// The revisions below this one are compacted.
    Compacted(u64),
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
    },
    /// The outcome is unknown.
    Unknown,
}

/// The requests of a run, and their outcomes.
#[derive(Debug, Default)]
pub(super) struct Errands(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    handed_out: u64,
    waiting: VecDeque<(ErrandId, Errand)>,
    outcomes: BTreeMap<ErrandId, ErrandOutcome>,
}

impl Errands {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Orders {
    /// Sends a request to the operator.
    pub(crate) fn send(&self, errand: Errand) -> ErrandId {
        let mut state = self.inner.errands.lock();
        state.handed_out += 1;
        let id = ErrandId(state.handed_out);
        state.waiting.push_back((id, errand));
        id
    }

    /// The outcome of a request; `None` while it is in progress.
    #[must_use]
    pub(crate) fn outcome(&self, errand: ErrandId) -> Option<ErrandOutcome> {
        self.inner.errands.lock().outcomes.get(&errand).cloned()
    }

    /// The next request that has not been started.
    pub(super) fn next_errand(&self) -> Option<(ErrandId, Errand)> {
        self.inner.errands.lock().waiting.pop_front()
    }
}

/// The operator; see the module comment.
#[derive(Clone)]
pub(super) struct Operator {
    /// A client for each node.
    clients: Arc<[Client]>,
    record: SharedRecord,
    orders: Orders,
}

impl Operator {
    pub(super) fn new(
        places: u32,
        net: &Arc<dyn Net>,
        record: SharedRecord,
        orders: Orders,
    ) -> Self {
        let credentials = record.lock().credentials.clone();
        let client = |node| {
            let credentials = credentials.clone();
            recording_client::client(Arc::clone(net), &[node], ATTEMPT_TIMEOUT, false, credentials)
        };
        let clients = (0..places).map(client);
        Self { clients: clients.collect(), record, orders }
    }

    /// Executes a request.
    pub(super) async fn carry_out(self, (id, errand): (ErrandId, Errand)) {
        let outcome = match errand {
            Errand::Transfer { through, to } => self.transfer(through, to).await,
            Errand::Compact { through } => self.compact(through).await,
            Errand::WriteMany { through, keys, ttl_ms } => {
                let written = bulk::write(self.of(through), keys, ttl_ms).await;
                written.map(|lease| ErrandOutcome::Written { lease })
            }
            Errand::DeleteMany { through } => {
                bulk::delete(self.of(through)).await.map(|()| ErrandOutcome::Deleted)
            }
            Errand::EndLease { through, lease } => {
                let revoked = self.of(through).lease_revoke(lease).await;
                revoked.map(|_answer| ErrandOutcome::Deleted)
            }
            Errand::AddMember { through, node } => {
                let member = NewMember { peer_address: peer_address(node), id: None };
                changed(self.of(through).add_member(&member, false).await)
            }
            Errand::PromoteMember { through, id } => {
                changed(self.of(through).promote_member(&id.to_string(), false).await)
            }
            Errand::RemoveMember { through, id, force } => {
                changed(self.of(through).remove_member(&id.to_string(), force, false).await)
            }
            Errand::RehearseRemoval { through, id, force } => {
                changed(self.of(through).remove_member(&id.to_string(), force, true).await)
            }
        };
        self.orders.inner.errands.lock().outcomes.insert(
            id,
            outcome.unwrap_or_else(|error| {
                if error.took_effect == TookEffect::No {
                    ErrandOutcome::Refused { code: error.code().unwrap_or("not_sent").to_owned() }
                } else {
                    ErrandOutcome::Unknown
                }
            }),
        );
    }

    async fn transfer(&self, through: u32, to: Option<u32>) -> Result<ErrandOutcome, CallError> {
        let to = to.map(|node| format!("n{node}"));
        let answer = self.of(through).transfer_leadership(to.as_deref()).await?;
        Ok(ErrandOutcome::Leads(self.record.lock().node_of(answer.value.leader)))
    }

    async fn compact(&self, through: u32) -> Result<ErrandOutcome, CallError> {
        let revision = self.of(through).cluster().await?.value.revision;
        let answer = self.of(through).compact(revision).await?;
        Ok(ErrandOutcome::Compacted(answer.value.compact_revision))
    }

    fn of(&self, node: u32) -> &Client {
        &self.clients[node as usize]
    }
}

fn changed(answer: Result<Answer<MemberChange>, CallError>) -> Result<ErrandOutcome, CallError> {
    let MemberChange { change, id, replaces, .. } = answer?.value;
    Ok(ErrandOutcome::Members { change, id, replaces })
}
