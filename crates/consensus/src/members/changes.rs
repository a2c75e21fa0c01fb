//! Changes the members, on the leader, one change at a time.
//!
//! It collects the facts on which [`rules`](crate::members::rules) decide: it pings every member,
//! and asks a node that is to be added for its identity, so that the node's own response is
//! recorded. The proposal is conditional on the membership that was checked: if that has changed
//! meanwhile, nothing is done.
//!
//! If the leader fails between the two steps of a joint change, its successor completes the change
//! (see `autopilot`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use mainstay_peer::{
    channel::{RpcChannel, RpcFailure},
    handshake::LocalIdentity,
    member_record::{MemberRecord, Reservation},
    membership::StoredMembership,
    message::{
        BootstrapState, ClusterAssignment, ElectionCause, MemberChange, MemberChangeKind,
        MemberOperation, MemberRequest, MembershipError, PeerRequest, PeerResponse,
    },
};
use mainstay_world::{self as world, Instant, planted};
use openraft::{
    ChangeMembers,
    errors::{ClientWriteError, RaftError},
    raft::Precondition,
};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard};
use tracing::{info, warn};

use crate::{
    leadership::transfer::LeaderTransfer,
    members::{
        learner_readiness::LearnerReadiness,
        rules::{
            ChangeRequest, ClusterView, JoiningNode, MemberView, MembershipDecision,
            MembershipPlan, decide,
            reservations::{claimable, reserved},
        },
    },
    node_handle::NodeHandle,
    planted_bugs,
    raft::{
        messages::Convert,
        type_config::{EntryPayload, Membership, TypeConfig},
    },
};

/// How long to wait for the outcome of a proposed change.
const CHANGE_DEADLINE: Duration = Duration::from_secs(30);

/// The interval and the number of attempts at which a new member is told its cluster.
const ASSIGN_INTERVAL: Duration = Duration::from_millis(250);
const ASSIGN_ATTEMPTS_MAX: u32 = 40;

/// Changes the members of the cluster that this node leads.
#[derive(Clone)]
pub(crate) struct MembershipChanger(Arc<MembershipChangerState>);

/// The dependencies of a membership change.
pub(crate) struct MembershipChangeContext {
    pub(crate) node: NodeHandle,
    pub(crate) transfer: Arc<LeaderTransfer>,
    pub(crate) local_identity: Arc<LocalIdentity>,
}

struct MembershipChangerState {
    context: MembershipChangeContext,
    lock: AsyncMutex<()>,
    origin: Instant,
    readiness: Mutex<LearnerReadiness>,
}

/// The exclusive right to change the members.
pub(crate) struct MembershipChangeGuard<'a>(
    #[expect(dead_code, reason = "it is held, not read")] AsyncMutexGuard<'a, ()>,
);

/// The state of the cluster at a check, and the membership at that time.
pub(crate) struct MembershipPrecheck {
    pub(crate) view: ClusterView,
    membership: Arc<StoredMembership>,
}

impl MembershipChanger {
    pub(crate) fn new(context: MembershipChangeContext) -> Self {
        Self(Arc::new(MembershipChangerState {
            context,
            lock: AsyncMutex::default(),
            origin: Instant::now(),
            readiness: Mutex::default(),
        }))
    }

    /// The exclusive right to change the members, unless a change is in progress.
    pub(crate) fn try_lock(&self) -> Option<MembershipChangeGuard<'_>> {
        self.0.lock.try_lock().ok().map(MembershipChangeGuard)
    }

    /// Runs `work` on the state of the learners, with the time since this node's start.
    pub(crate) fn readiness<T>(
        &self,
        work: impl FnOnce(&mut LearnerReadiness, Duration) -> T,
    ) -> T {
        let mut readiness = self.0.readiness.lock();
        work(&mut readiness, self.0.origin.elapsed())
    }

    /// Why a learner cannot be promoted yet, as a clause. With `at_once` it need not have kept up
    /// for any time.
    fn not_ready_reason(&self, id: u64, at_once: bool) -> Option<String> {
        let stable_ms =
            if at_once { 0 } else { self.0.context.node.store.settings().learner_stable_ms };
        let stable = Duration::from_millis(stable_ms);
        planted!(self.0.context.node.buggify, PromoteUnready, return None);
        self.readiness(|readiness, now| readiness.not_ready_reason(id, now, stable))
    }

    /// Makes the requested change, or returns what it would do.
    ///
    /// If this node itself is to be removed, it hands over leadership and returns
    /// [`MembershipError::NoLeader`]: the request has to be sent to the next leader.
    pub(crate) async fn run(
        &self,
        request: &MemberRequest,
        deadline: Instant,
    ) -> Result<MemberChange, MembershipError> {
        let started = Instant::now();
        // Anybody who reaches the peer port can send a claim, so a false one must not hold the lock.
        let requested = self.resolve(&request.operation).await?;
        let guard = self.try_lock().ok_or(MembershipError::Busy)?;
        let at_once = matches!(request.operation, MemberOperation::PromoteCaughtUp { .. });
        let mut check = self.check_promoting(at_once).await?;
        if let ChangeRequest::Describe(record) = &requested {
            self.release_former_addresses(&mut check.view, record.directory_id);
        }
        let (buggify, mut force) = (&self.0.context.node.buggify, request.force);
        planted!(buggify, AlwaysForce, force = true);
        planted!(
            buggify,
            ClaimTwice,
            if let ChangeRequest::Claim(_) = requested {
                planted_bugs::forget_claims(
                    check.view.members.values_mut().map(|it| &mut it.record),
                );
            }
        );
        let decision = decide(&check.view, &requested, force)?;
        assert!(decision.after >= 0, "{decision:?} leaves no quorum");
        let mut change = self.describe(&check.view, &requested, &decision);
        change.dry_run = request.dry_run;
        if !request.dry_run {
            self.execute(&guard, &check, &decision.plan, deadline).await?;
        }
        change.took = started.elapsed();
        if !request.dry_run && change.kind != MemberChangeKind::Unchanged {
            info!(what = change.kind.as_str(), name = %change.name,
                node = change.id, replaces = change.replaces,
                tolerated_before = change.failures_tolerated_before,
                tolerated_after = change.failures_tolerated_after,
                "the members were changed");
        }
        Ok(change)
    }

    /// Shows the members other than `except` at the addresses to which they are known to have moved.
    /// Otherwise, of two that have swapped their addresses, each would wait for the other.
    fn release_former_addresses(&self, view: &mut ClusterView, except: u64) {
        let moved = &self.0.context.local_identity.moved;
        let others = view.members.iter_mut().filter(|(id, _member)| **id != except);
        for (id, MemberView { record, .. }) in others {
            if let Some(address) = moved.new_address(*id, &record.peer_address) {
                record.peer_address = address;
                record.peer_urls.clear();
            }
        }
    }

    /// Resolves the request; a node that is to be added is asked for its identity.
    async fn resolve(&self, requested: &MemberOperation) -> Result<ChangeRequest, MembershipError> {
        Ok(match requested {
            MemberOperation::Add { peer_address, id } => {
                ChangeRequest::Add(self.identify(peer_address, *id).await?)
            }
            MemberOperation::Promote { id } | MemberOperation::PromoteCaughtUp { id } => {
                ChangeRequest::Promote(*id)
            }
            MemberOperation::Remove { id } => ChangeRequest::Remove(*id),
            MemberOperation::Describe(record) => {
                self.check_new_address(record).await?;
                ChangeRequest::Describe(record.clone())
            }
            MemberOperation::Reserve { peer_address, peer_urls, is_learner } => {
                self.resolve_reservation(peer_address, peer_urls, *is_learner).await
            }
            MemberOperation::Claim { peer_address, directory } => {
                ChangeRequest::Claim(self.identify_claimant(peer_address, *directory).await?)
            }
            MemberOperation::SetPeerUrls { id, peer_address, peer_urls } => {
                let (peer_address, peer_urls) = (peer_address.clone(), peer_urls.clone());
                ChangeRequest::SetPeerUrls { id: *id, peer_address, peer_urls }
            }
        })
    }

    /// Rejects a new peer address at which the member does not respond. Once that was recorded, a
    /// node that restarts would know no other way to reach the member.
    async fn check_new_address(&self, own: &MemberRecord) -> Result<(), MembershipError> {
        let MembershipChangeContext { node, local_identity, .. } = &self.0.context;
        let membership = Arc::clone(&node.peers.membership.borrow());
        let (id, address) = (own.directory_id, &own.peer_address);
        let Some(known) = membership.record(id) else { return Ok(()) };
        let is_new = known.updated_by(own).peer_address != known.peer_address;
        let is_from_operator =
            local_identity.moved.new_address(id, &known.peer_address).as_ref() == Some(address);
        if !is_new || is_from_operator || membership.records().count() == 1 {
            return Ok(());
        }
        let channel = node.peers.links.anonymous_channel_to(address);
        if query_state(&channel, address).await?.record.directory_id == id {
            return Ok(());
        }
        let why = "another node responds there".to_owned();
        Err(MembershipError::Unreachable { address: address.clone(), why })
    }

    /// A reservation, or the addition of the node that waits at `address` without a cluster.
    async fn resolve_reservation(
        &self,
        address: &str,
        urls: &[String],
        is_learner: bool,
    ) -> ChangeRequest {
        // Usually nothing runs there yet. A node that is missed here claims the reservation later.
        let timeouts = self.0.context.node.peers.timeouts();
        let found =
            world::timeout(timeouts.dial() + timeouts.silence(), self.identify(address, None));
        let found = found.await.ok().and_then(Result::ok);
        let Some(mut node) = found.filter(|node| node.cluster_id == 0) else {
            let id = world::random_u64().max(1);
            return ChangeRequest::Reserve(reserved(id, address, urls, is_learner));
        };
        let claimed_by = Some(node.record.directory_id);
        node.record.reservation = Some(Reservation { is_learner, claimed_by });
        if node.record.peer_address == address {
            node.record.peer_urls = urls.to_vec();
        }
        ChangeRequest::Add(node)
    }

    /// The node that claims the reservation for `address`. Nobody has proved anything, so it counts
    /// only if it responds there, gives that address as its own, and is in no cluster.
    async fn identify_claimant(
        &self,
        address: &str,
        directory: u64,
    ) -> Result<JoiningNode, MembershipError> {
        self.check_claim(address, directory)?;
        let node = self.identify(address, Some(directory)).await?;
        if node.record.peer_address != address || node.cluster_id != 0 {
            return Err(MembershipError::NoReservation { address: address.to_owned() });
        }
        Ok(node)
    }

    /// Refuses a claim before its address is dialled: only recorded addresses are.
    fn check_claim(&self, address: &str, directory: u64) -> Result<(), MembershipError> {
        let membership = Arc::clone(&self.0.context.node.peers.membership.borrow());
        let mut records: Vec<_> =
            membership.records().map(|(_id, record)| record.clone()).collect();
        planted!(
            self.0.context.node.buggify,
            ClaimTwice,
            planted_bugs::forget_claims(records.iter_mut())
        );
        let is_voter = |id| membership.voter_ids().any(|voter| voter == id);
        claimable(records.iter(), is_voter, address, directory).map(drop)
    }

    /// The identity of the node at `address`, which must have the id `wanted` if that is given.
    async fn identify(
        &self,
        address: &str,
        wanted: Option<u64>,
    ) -> Result<JoiningNode, MembershipError> {
        let found = match self.itself_at(address) {
            Some(itself) => itself,
            None => self.query_node(address).await?,
        };
        let MemberRecord { directory_id, name, .. } = &found.record;
        match wanted.filter(|wanted| wanted != directory_id) {
            Some(wanted) => Err(MembershipError::OtherNode {
                address: address.to_owned(),
                wanted,
                found: *directory_id,
                name: name.clone(),
            }),
            None => Ok(found),
        }
    }

    /// This node, if the address is its own: it does not connect to itself.
    fn itself_at(&self, address: &str) -> Option<JoiningNode> {
        let local_identity = &self.0.context.local_identity;
        let membership = Arc::clone(&self.0.context.node.peers.membership.borrow());
        let record = membership.record(self.0.context.node.peers.node_id)?;
        (record.peer_address == address).then(|| JoiningNode {
            record: record.clone(),
            cluster_id: local_identity.cluster_id,
            formats: local_identity.versions.formats,
        })
    }

    async fn query_node(&self, address: &str) -> Result<JoiningNode, MembershipError> {
        let (channel, peer_versions) = self.0.context.node.peers.links.channel_to(address);
        let state = query_state(&channel, address).await;
        if let Some(why) = peer_versions.incompatibility() {
            let address = address.to_owned();
            return Err(MembershipError::Protocol { address, why: why.to_string() });
        }
        let BootstrapState { cluster_id, record, formats, .. } = state?;
        Ok(JoiningNode { record, cluster_id, formats })
    }

    /// The present members, and which of them respond now.
    pub(crate) async fn check(&self) -> Result<MembershipPrecheck, MembershipError> {
        self.check_promoting(false).await
    }

    /// The same; with `at_once`, every learner that has caught up counts as ready.
    async fn check_promoting(&self, at_once: bool) -> Result<MembershipPrecheck, MembershipError> {
        let context = &self.0.context;
        let leadership = *context.node.leadership.borrow();
        // The ids of removed nodes are complete once an entry of this term is applied.
        if !leadership.leads || context.node.store.applied_term() != leadership.term {
            return Err(MembershipError::NoLeader);
        }
        let membership = Arc::clone(&context.node.peers.membership.borrow());
        let pings = membership.records().map(|(id, _record)| self.responds(*id));
        let responds: BTreeMap<u64, bool> = join_all(pings).await.into_iter().collect();
        let voters = membership.voter_sets().to_vec();
        let is_voter = |id: u64| voters.iter().any(|set| set.contains(&id));
        let member = |(id, record): (&u64, &MemberRecord)| {
            let at_once = at_once || record.is_added_as_voter();
            let not_ready_reason =
                if is_voter(*id) { None } else { self.not_ready_reason(*id, at_once) };
            let responds = responds.get(id).copied().unwrap_or(false);
            (*id, MemberView { record: record.clone(), responds, not_ready_reason })
        };
        let members = membership.records().map(member).collect();
        let view = ClusterView {
            cluster_id: self.0.context.local_identity.cluster_id,
            format: context.node.store.read(|store| store.settings().format),
            leader: context.node.peers.node_id,
            voters,
            members,
            removed: context.node.store.removed(),
        };
        Ok(MembershipPrecheck { view, membership })
    }

    /// Whether a member responds now.
    async fn responds(&self, id: u64) -> (u64, bool) {
        let context = &self.0.context;
        if id == context.node.peers.node_id {
            return (id, context.node.storage.failure().borrow().is_none());
        }
        let Some(link) = context.node.peers.links.find(id) else { return (id, false) };
        let response = link.control.call(&PeerRequest::Ping).await;
        (id, matches!(response, Ok(PeerResponse::Heartbeat(_))))
    }

    fn describe(
        &self,
        view: &ClusterView,
        requested: &ChangeRequest,
        decision: &MembershipDecision,
    ) -> MemberChange {
        let (id, name) = match (&decision.plan, requested) {
            (MembershipPlan::Describe(record), _)
            | (
                _,
                ChangeRequest::Add(JoiningNode { record, .. })
                | ChangeRequest::Claim(JoiningNode { record, .. })
                | ChangeRequest::Describe(record)
                | ChangeRequest::Reserve(record),
            ) => (record.directory_id, record.name.clone()),
            (
                _,
                ChangeRequest::Promote(id)
                | ChangeRequest::Remove(id)
                | ChangeRequest::SetPeerUrls { id, .. },
            ) => (*id, view.name(*id)),
        };
        let (kind, replaces) = match &decision.plan {
            MembershipPlan::Nothing => (MemberChangeKind::Unchanged, None),
            MembershipPlan::Add { replaces, .. } => (MemberChangeKind::Added, *replaces),
            MembershipPlan::Promote { replaces: None, .. } => (MemberChangeKind::Promoted, None),
            MembershipPlan::Promote { replaces, .. } => (MemberChangeKind::Replaced, *replaces),
            MembershipPlan::Remove { .. } => (MemberChangeKind::Removed, None),
            MembershipPlan::Describe(_) => (MemberChangeKind::Described, None),
        };
        MemberChange {
            kind,
            id,
            name,
            replaces,
            dry_run: false,
            failures_tolerated_before: decision.before,
            failures_tolerated_after: decision.after,
            cluster_id: self.0.context.local_identity.cluster_id,
            epoch: self.0.context.local_identity.epoch,
            took: Duration::ZERO,
        }
    }

    /// Executes `plan`, unless the membership has changed since it was made.
    pub(crate) async fn execute(
        &self,
        guard: &MembershipChangeGuard<'_>,
        check: &MembershipPrecheck,
        plan: &MembershipPlan,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let voters = || ChangeMembers::ReplaceAllVoters(check.view.voters_after(plan));
        let change = match plan {
            MembershipPlan::Nothing => return Ok(()),
            MembershipPlan::Remove { id, leads: true, .. } => {
                return self.hand_over(&check.view, *id, deadline).await;
            }
            MembershipPlan::Add { record, instead_of, .. } => {
                let added = BTreeMap::from([(record.directory_id, record.clone())]);
                ChangeMembers::Batch(vec![
                    ChangeMembers::RemoveNodes(instead_of.clone()),
                    ChangeMembers::AddNodes(added),
                ])
            }
            MembershipPlan::Promote { .. } | MembershipPlan::Remove { voter: true, .. } => voters(),
            MembershipPlan::Remove { id, voter: false, .. } => {
                ChangeMembers::RemoveNodes(BTreeSet::from([*id]))
            }
            MembershipPlan::Describe(record) => {
                ChangeMembers::SetNodes(BTreeMap::from([(record.directory_id, record.clone())]))
            }
        };
        self.propose(guard, &check.membership, change).await?;
        if let MembershipPlan::Add { record, .. } = plan
            && !record.is_unclaimed()
        {
            self.send_assignment(record.clone());
        }
        Ok(())
    }

    /// A leader that is to be removed hands over first; the next leader removes it.
    async fn hand_over(
        &self,
        view: &ClusterView,
        id: u64,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        match self.0.context.transfer.run_until(None, ElectionCause::Operator, deadline).await {
            Ok(_handed_over) => Err(MembershipError::NoLeader),
            Err(error) => {
                let name = view.name(id);
                Err(MembershipError::NotHandedOver { name, why: error.to_string() })
            }
        }
    }

    /// Completes a joint configuration that a former leader left behind.
    pub(crate) async fn complete(
        &self,
        guard: &MembershipChangeGuard<'_>,
    ) -> Result<(), MembershipError> {
        let membership = Arc::clone(&self.0.context.node.peers.membership.borrow());
        let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.propose(guard, &membership, nothing).await
    }

    async fn propose(
        &self,
        _guard: &MembershipChangeGuard<'_>,
        membership: &Arc<StoredMembership>,
        change: ChangeMembers<u64, MemberRecord>,
    ) -> Result<(), MembershipError> {
        let context = &self.0.context;
        let before = membership.entry;
        let unchanged_since = |last_membership_log_id| {
            [Precondition::<TypeConfig>::LastMembershipLogId { last_membership_log_id }]
        };
        let raft = context.node.raft.clone();
        let mut joint = joint_configuration(membership, &change);
        planted!(context.node.buggify, ChangeWithoutJoint, joint = None);
        // Runs on if the caller stops waiting, so that the leader completes the second step.
        let changing = world::spawn_critical_job("member-change", async move {
            let mut last = Convert::from_message(before);
            if let Some(joint) = joint {
                let first_step =
                    raft.append_membership(joint, EntryPayload::Blank, unchanged_since(last));
                last = Some(first_step.await?.log_id);
            }
            raft.change_membership_if(change, false, unchanged_since(last)).await
        });
        planted!(context.node.buggify, AnswerBeforeChange, return Ok(()));
        let Ok(Ok(outcome)) = world::timeout(CHANGE_DEADLINE, changing).await else {
            return Err(MembershipError::OutcomeUnknown);
        };
        let Err(error) = outcome else { return Ok(()) };
        warn!(%error, "a change of members failed");
        let is_untouched = context.node.peers.membership.borrow().entry == before;
        Err(match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) if is_untouched => {
                MembershipError::NoLeader
            }
            RaftError::APIError(
                ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            ) if is_untouched => MembershipError::Busy,
            RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => MembershipError::Busy,
            _ => MembershipError::OutcomeUnknown,
        })
    }

    /// Tells a new member which cluster it is in, until it has confirmed that.
    fn send_assignment(&self, record: MemberRecord) {
        let LocalIdentity { cluster_id, epoch, .. } = *self.0.context.local_identity;
        let (channel, _announced) =
            self.0.context.node.peers.links.channel_to(&record.peer_address);
        let founders = BTreeMap::from([(record.directory_id, record)]);
        let notice = ClusterAssignment { cluster_id, epoch, founders };
        #[expect(clippy::disallowed_methods, reason = "a task for one call")]
        world::spawn(async move {
            for _attempt in 0..ASSIGN_ATTEMPTS_MAX {
                let call = PeerRequest::ClusterAssignment(notice.clone());
                match channel.call(&call).await {
                    Ok(PeerResponse::Bootstrap(state)) if state.cluster_id == cluster_id => return,
                    Ok(_) | Err(_) => world::sleep(ASSIGN_INTERVAL).await,
                }
            }
        });
    }
}

/// The old and the new voters together, if `change` replaces them. openraft would leave that step
/// out for a single voter; with it, the old voters also commit every change (ADR 1).
fn joint_configuration(
    membership: &StoredMembership,
    change: &ChangeMembers<u64, MemberRecord>,
) -> Option<Membership> {
    let ChangeMembers::ReplaceAllVoters(new) = change else { return None };
    let voters = vec![membership.voter_ids().collect(), new.clone()];
    let records = membership.records().map(|(id, record)| (*id, record.clone()));
    // openraft refuses the change itself if the new voters are not valid.
    Membership::new(voters, records.collect::<BTreeMap<_, _>>()).ok()
}

/// Asks the node at `address` who it is.
async fn query_state(
    channel: &RpcChannel,
    address: &str,
) -> Result<BootstrapState, MembershipError> {
    let why = match channel.call(&PeerRequest::BootstrapQuery).await {
        Ok(PeerResponse::Bootstrap(state)) => return Ok(state),
        Ok(_other) => "it gave an answer of another kind".to_owned(),
        Err(RpcFailure::NotSent(why)) => why.to_string(),
        Err(error) => error.to_string(),
    };
    Err(MembershipError::Unreachable { address: address.to_owned(), why })
}
