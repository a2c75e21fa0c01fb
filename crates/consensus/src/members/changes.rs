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
    connection::handshake::LocalIdentity,
    link::channel::{RpcChannel, RpcFailure},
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
    planted_bugs,
    raft::{
        messages::Convert,
        type_config::{EntryPayload, Membership, TypeConfig},
    },
    task_context::NodeContext,
};

/// How long to wait for the outcome of a proposed change.
const CHANGE_DEADLINE: Duration = Duration::from_secs(30);

/// The interval and the number of attempts at which a new member is told its cluster.
const ASSIGN_INTERVAL: Duration = Duration::from_millis(250);
const ASSIGN_ATTEMPTS_MAX: u32 = 40;

/// Changes the members of the cluster that this node leads.
pub(crate) struct MembershipChanger {
    node: NodeContext,
    transfer: Arc<LeaderTransfer>,
    local_identity: Arc<LocalIdentity>,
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
    pub(crate) fn new(
        node: NodeContext,
        transfer: Arc<LeaderTransfer>,
        local_identity: Arc<LocalIdentity>,
    ) -> Arc<Self> {
        let (lock, readiness) = (AsyncMutex::default(), Mutex::default());
        Arc::new(Self { node, transfer, local_identity, lock, origin: Instant::now(), readiness })
    }

    /// The exclusive right to change the members, unless a change is in progress.
    pub(crate) fn try_lock(&self) -> Option<MembershipChangeGuard<'_>> {
        self.lock.try_lock().ok().map(MembershipChangeGuard)
    }

    /// Runs `work` on the learners' progress under its lock, passing it the time since this node's
    /// start.
    pub(crate) fn readiness<T>(
        &self,
        work: impl FnOnce(&mut LearnerReadiness, Duration) -> T,
    ) -> T {
        let mut readiness = self.readiness.lock();
        work(&mut readiness, self.origin.elapsed())
    }

    /// Why the learner `id` cannot be promoted yet, as a clause for a message; `None` if it can. It
    /// must have kept up with the log for the configured time. With `skips_learner_wait`, having
    /// caught up is enough.
    fn not_ready_reason(&self, id: u64, skips_learner_wait: bool) -> Option<String> {
        let stable_ms =
            if skips_learner_wait { 0 } else { self.node.store.settings().learner_stable_ms };
        let stable = Duration::from_millis(stable_ms);
        planted!(self.node.buggify, PromoteUnready, return None);
        self.readiness(|readiness, now| readiness.not_ready_reason(id, now, stable))
    }

    /// Checks that a requested membership change is valid and leaves a quorum, and makes it unless
    /// the request is a dry run. Returns what was, or would be, changed.
    ///
    /// If this leader is to be removed, it transfers leadership by `deadline` and returns
    /// [`MembershipError::NoLeader`]: the request has to be sent to the next leader.
    pub(crate) async fn run(
        &self,
        request: &MemberRequest,
        deadline: Instant,
    ) -> Result<MemberChange, MembershipError> {
        let started = Instant::now();
        // Resolving may wait for another node, so it is done before the lock is taken. Some
        // requests are not authenticated, and a bogus one must not block other changes.
        let requested = self.resolve(&request.operation).await?;
        let guard = self.try_lock().ok_or(MembershipError::Busy)?;
        // This operation promotes a learner as soon as it has caught up, without the usual wait.
        let skips_learner_wait =
            matches!(request.operation, MemberOperation::PromoteCaughtUp { .. });
        let mut check = self.ping_members(skips_learner_wait).await?;
        // `Describe` updates the record of the member with the id `directory_id`. That member may
        // be moving to an address that another member has left, but still has in its own record.
        if let ChangeRequest::Describe(record) = &requested {
            self.apply_moved_addresses(&mut check.view, record.directory_id);
        }
        let buggify = &self.node.buggify;
        let mut force = request.force;
        // Two deliberate bugs that tests can switch on. They are never active in production.
        planted!(buggify, AlwaysForce, force = true);
        planted!(
            buggify,
            ClaimTwice,
            if let ChangeRequest::Claim(_) = requested {
                planted_bugs::forget_claims(
                    check.view.members.values_mut().map(|member| &mut member.record),
                );
            }
        );
        let decision = decide(&check.view, &requested, force)?;
        // `after` is the number of failures that the cluster tolerates after the change.
        assert!(decision.after >= 0, "{decision:?} leaves no quorum");
        let mut change = self.response_for(&check.view, &requested, &decision);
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

    /// Updates `view` so that members other than `except` appear at the addresses to which an
    /// operator has moved them. Otherwise, of two members that have swapped addresses, each would
    /// find its new address taken by the other.
    fn apply_moved_addresses(&self, view: &mut ClusterView, except: u64) {
        let moved = &self.local_identity.moved;
        let others = view.members.iter_mut().filter(|(id, _member)| **id != except);
        for (id, MemberView { record, .. }) in others {
            if let Some(address) = moved.new_address(*id, &record.peer_address) {
                record.peer_address = address;
                record.peer_urls.clear();
            }
        }
    }

    /// Turns an operation into a [`ChangeRequest`], which has all that is needed to decide on it.
    /// Where that takes facts about another node, such as the identity of one that is to be added,
    /// the node is asked.
    async fn resolve(&self, requested: &MemberOperation) -> Result<ChangeRequest, MembershipError> {
        Ok(match requested {
            MemberOperation::Add { peer_address, id } => {
                ChangeRequest::Add(self.identify(peer_address, *id).await?)
            }
            MemberOperation::Promote { id } | MemberOperation::PromoteCaughtUp { id } => {
                ChangeRequest::Promote(*id)
            }
            MemberOperation::Remove { id } => ChangeRequest::Remove(*id),
            // Updates a member's record, which includes its address.
            MemberOperation::Describe(record) => {
                self.check_new_address(record).await?;
                ChangeRequest::Describe(record.clone())
            }
            // Sets a member id aside for a node that will run at this address.
            MemberOperation::Reserve { peer_address, peer_urls, is_learner } => {
                self.resolve_reservation(peer_address, peer_urls, *is_learner).await
            }
            // That node has started and asks for the id. `directory` is the random id of its new
            // data directory.
            MemberOperation::Claim { peer_address, directory } => {
                ChangeRequest::Claim(self.identify_claimant(peer_address, *directory).await?)
            }
            MemberOperation::Join { peer_address, directory, name } => {
                ChangeRequest::Add(self.identify_certified(peer_address, *directory, name).await?)
            }
            MemberOperation::SetPeerUrls { id, peer_address, peer_urls } => {
                let peer_address = peer_address.clone();
                ChangeRequest::SetPeerUrls { id: *id, peer_address, peer_urls: peer_urls.clone() }
            }
        })
    }

    /// If a member's `updated` record has a new peer address, checks that the member responds
    /// there. With a wrong address on record, a node that restarts could not reach the member.
    ///
    /// The check is skipped for an unknown member and for the only member of a cluster. It is also
    /// skipped if an operator has supplied the address, with `mainstay recover --new-addresses`.
    async fn check_new_address(&self, updated: &MemberRecord) -> Result<(), MembershipError> {
        let Self { node, local_identity, .. } = self;
        let MemberRecord { directory_id: id, peer_address: address, .. } = updated;
        let membership = node.membership();
        let Some(known) = membership.record(*id) else { return Ok(()) };
        let is_new = known.updated_by(updated).peer_address != known.peer_address;
        let is_from_operator =
            local_identity.moved.new_address(*id, &known.peer_address).as_ref() == Some(address);
        if !is_new || is_from_operator || membership.records().count() == 1 {
            return Ok(());
        }
        let channel = node.peers.links.anonymous_channel_to(address);
        if query_state(&channel, address).await?.record.directory_id == *id {
            return Ok(());
        }
        let why = "another node responds there".to_owned();
        Err(MembershipError::Unreachable { address: address.clone(), why })
    }

    /// Resolves a request to add a member by its address alone, as etcd's API does. If a node
    /// without a cluster already waits at `address`, that node is added. Otherwise a random id is
    /// reserved, which the node claims when it starts.
    async fn resolve_reservation(
        &self,
        address: &str,
        urls: &[String],
        is_learner: bool,
    ) -> ChangeRequest {
        // Usually nothing runs at the address yet, so the wait is bounded. A node that is too slow
        // to respond here asks for the reserved id later.
        let timeouts = self.node.peers.timeouts();
        let found =
            world::timeout(timeouts.dial() + timeouts.silence(), self.identify(address, None));
        let found = found.await.ok().and_then(Result::ok);
        // A cluster id of 0 means that the node is in no cluster.
        let Some(mut node) = found.filter(|node| node.cluster_id == 0) else {
            let id = world::random_u64().max(1);
            return ChangeRequest::Reserve(reserved(id, address, urls, is_learner));
        };
        // The node keeps its own id, and needs no reserved one. It still gets a `Reservation`,
        // marked as claimed, because that is where `is_learner` is stored. Unless `is_learner` is
        // set, the node is promoted as soon as it has caught up.
        let claimed_by = Some(node.record.directory_id);
        node.record.reservation = Some(Reservation { is_learner, claimed_by });
        if node.record.peer_address == address {
            node.record.peer_urls = urls.to_vec();
        }
        ChangeRequest::Add(node)
    }

    /// Identifies a new node that asks for ("claims") the member id which an operator has reserved
    /// for `address`. `directory_id` is the random id of that node's data directory.
    ///
    /// The request is not authenticated, so the node at `address` is asked. It must have that
    /// `directory_id`, advertise `address` as its own, and be in no cluster.
    async fn identify_claimant(
        &self,
        address: &str,
        directory_id: u64,
    ) -> Result<JoiningNode, MembershipError> {
        self.check_claim(address, directory_id)?;
        let node = self.identify(address, Some(directory_id)).await?;
        if node.record.peer_address != address || node.cluster_id != 0 {
            return Err(MembershipError::NoReservation { address: address.to_owned() });
        }
        Ok(node)
    }

    /// Checks that a member id is reserved for `address`, and that the new node which asks for it
    /// may take it. `directory_id` is the random id of that node's data directory. This check comes
    /// before dialling, so that such a request cannot make the leader connect to an arbitrary
    /// address.
    fn check_claim(&self, address: &str, directory_id: u64) -> Result<(), MembershipError> {
        let membership = self.node.membership();
        let mut records: Vec<_> =
            membership.records().map(|(_id, record)| record.clone()).collect();
        planted!(self.node.buggify, ClaimTwice, planted_bugs::forget_claims(records.iter_mut()));
        claimable(records.iter(), |id| membership.is_voter(id), address, directory_id).map(drop)
    }

    /// Identifies a node whose peer certificate has `name`. It must go by that name, and must not give
    /// the id of a member with another one, whose record it would then replace.
    async fn identify_certified(
        &self,
        address: &str,
        directory_id: u64,
        name: &str,
    ) -> Result<JoiningNode, MembershipError> {
        let node = self.identify(address, Some(directory_id)).await?;
        let membership = self.node.membership();
        for record in [&node.record].into_iter().chain(membership.record(directory_id)) {
            if record.name != name {
                return Err(MembershipError::NameTaken {
                    name: record.name.clone(),
                    id: directory_id,
                });
            }
        }
        Ok(node)
    }

    /// The identity of the node at `address`, which must have the id `wanted` if that is given.
    async fn identify(
        &self,
        address: &str,
        wanted: Option<u64>,
    ) -> Result<JoiningNode, MembershipError> {
        let found = match self.own_identity_if_at(address) {
            Some(itself) => itself,
            None => self.query_node(address).await?,
        };
        let MemberRecord { directory_id, name, .. } = &found.record;
        match wanted {
            Some(wanted) if wanted != *directory_id => Err(MembershipError::OtherNode {
                address: address.to_owned(),
                wanted,
                found: *directory_id,
                name: name.clone(),
            }),
            Some(_) | None => Ok(found),
        }
    }

    /// This node's identity if `address` is its own peer address, else `None`. Callers use it in
    /// place of a query, because a node does not connect to itself.
    fn own_identity_if_at(&self, address: &str) -> Option<JoiningNode> {
        let local_identity = &self.local_identity;
        let membership = self.node.membership();
        let record = membership.record(self.node.peers.node_id)?;
        (record.peer_address == address).then(|| JoiningNode {
            record: record.clone(),
            cluster_id: local_identity.cluster_id,
            formats: local_identity.versions.formats,
        })
    }

    /// Asks the node at `address` for its identity. Fails if it cannot be reached, or shares no
    /// protocol version with this node.
    async fn query_node(&self, address: &str) -> Result<JoiningNode, MembershipError> {
        let (channel, peer_versions) = self.node.peers.links.channel_to(address);
        let state = query_state(&channel, address).await;
        if let Some(why) = peer_versions.incompatibility() {
            let address = address.to_owned();
            return Err(MembershipError::Protocol { address, why: why.to_string() });
        }
        let BootstrapState { cluster_id, record, formats, .. } = state?;
        Ok(JoiningNode { record, cluster_id, formats })
    }

    /// Pings all members, and returns the view of the cluster on which a membership change is
    /// decided. Fails unless this node leads and has applied an entry of its term.
    ///
    /// A learner is normally ready for promotion only after it has kept up for a while. That wait
    /// is skipped with `skips_learner_wait`, and for one added as a voter through etcd's API.
    pub(crate) async fn ping_members(
        &self,
        skips_learner_wait: bool,
    ) -> Result<MembershipPrecheck, MembershipError> {
        let node = &self.node;
        let leadership = *node.leadership.borrow();
        // The view includes the store's list of removed node ids, which may be incomplete until an
        // entry of this term is applied.
        if !leadership.leads || node.store.applied_term() != leadership.term {
            return Err(MembershipError::NoLeader);
        }
        let membership = node.membership();
        let responses =
            join_all(membership.records().map(|(id, _record)| self.responds(*id))).await;
        let mut members = BTreeMap::new();
        for ((id, record), responds) in membership.records().zip(responses) {
            let not_ready_reason = if membership.is_voter(*id) {
                None
            } else {
                self.not_ready_reason(*id, skips_learner_wait || record.is_added_as_voter())
            };
            members.insert(*id, MemberView { record: record.clone(), responds, not_ready_reason });
        }
        let view = ClusterView {
            cluster_id: self.local_identity.cluster_id,
            format: node.store.read(|store| store.settings().format),
            leader: node.peers.node_id,
            voters: membership.voter_sets().to_vec(),
            members,
            removed: node.store.removed(),
        };
        Ok(MembershipPrecheck { view, membership })
    }

    /// Whether the member `id` responds to a ping. This node counts as responding unless its
    /// storage has failed.
    async fn responds(&self, id: u64) -> bool {
        if id == self.node.peers.node_id {
            return !self.node.has_failed_storage();
        }
        let Some(link) = self.node.peers.links.find(id) else { return false };
        matches!(link.control.call(&PeerRequest::Ping).await, Ok(PeerResponse::Heartbeat(_)))
    }

    /// The response to a request: which member the `decision` concerns, what kind of change it is,
    /// and how many failures are tolerated before and after. The caller fills in `dry_run` and
    /// `took`.
    fn response_for(
        &self,
        view: &ClusterView,
        requested: &ChangeRequest,
        decision: &MembershipDecision,
    ) -> MemberChange {
        // The id and name come from the updated record if the plan has one, else from the record in
        // the request. A request that has only an id takes the name from `view`.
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
            cluster_id: self.local_identity.cluster_id,
            epoch: self.local_identity.epoch,
            took: Duration::ZERO,
        }
    }

    /// Proposes the membership change that `plan` describes, unless the membership has changed
    /// since `check`. A node that was added is then told its cluster. If the plan removes this
    /// leader, leadership is transferred instead, by `deadline`.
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
            // `instead_of` are unresponsive learners of the same name, which the new one replaces.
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
            // Only updates the member's record, such as its address.
            MembershipPlan::Describe(record) => {
                ChangeMembers::SetNodes(BTreeMap::from([(record.directory_id, record.clone())]))
            }
        };
        self.propose(guard, &check.membership, change).await?;
        // An unclaimed record only reserves an id for a node that is yet to start, so there is
        // nobody to tell.
        if let MembershipPlan::Add { record, .. } = plan
            && !record.is_unclaimed()
        {
            self.send_assignment(record.clone());
        }
        Ok(())
    }

    /// Transfers leadership because this leader, the member `id`, is to be removed. It always
    /// returns an error: after a successful transfer, `NoLeader` makes the caller send the request
    /// to the next leader.
    async fn hand_over(
        &self,
        view: &ClusterView,
        id: u64,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        match self.transfer.run_until(None, ElectionCause::Operator, deadline).await {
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
        let membership = self.node.membership();
        // With any change, even an empty one, openraft leaves the joint configuration.
        let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.propose(guard, &membership, nothing).await
    }

    /// Commits `change` through openraft, provided that `membership` is still the current one. A
    /// change of voters takes two entries: the joint configuration, then the new voters alone. The
    /// error says whether the request can be retried, or its outcome is unknown.
    async fn propose(
        &self,
        _guard: &MembershipChangeGuard<'_>,
        membership: &Arc<StoredMembership>,
        change: ChangeMembers<u64, MemberRecord>,
    ) -> Result<(), MembershipError> {
        let node = &self.node;
        let initial_entry = membership.entry;
        let unchanged_since = |last_membership_log_id| {
            [Precondition::<TypeConfig>::LastMembershipLogId { last_membership_log_id }]
        };
        let raft = node.raft.clone();
        let mut joint = joint_configuration(membership, &change);
        planted!(node.buggify, ChangeWithoutJoint, joint = None);
        // Runs on if the caller stops waiting, so that the leader completes the second step.
        let changing = world::spawn_critical_job("member-change", async move {
            let mut expected_entry = Convert::from_message(initial_entry);
            if let Some(joint) = joint {
                let first_step = raft.append_membership(
                    joint,
                    EntryPayload::Blank,
                    unchanged_since(expected_entry),
                );
                expected_entry = Some(first_step.await?.log_id);
            }
            let keeps_removed_as_learners = false;
            raft.change_membership_if(
                change,
                keeps_removed_as_learners,
                unchanged_since(expected_entry),
            )
            .await
        });
        planted!(node.buggify, AnswerBeforeChange, return Ok(()));
        let Ok(Ok(outcome)) = world::timeout(CHANGE_DEADLINE, changing).await else {
            return Err(MembershipError::OutcomeUnknown);
        };
        let Err(error) = outcome else { return Ok(()) };
        warn!(%error, "a change of members failed");
        // `NoLeader` and `Busy` invite a retry. They are returned if the membership is unchanged,
        // or if another change came first. Otherwise this change may still take effect.
        let is_membership_unchanged = node.peers.membership.borrow().entry == initial_entry;
        Err(match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_))
                if is_membership_unchanged =>
            {
                MembershipError::NoLeader
            }
            RaftError::APIError(
                ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            ) if is_membership_unchanged => MembershipError::Busy,
            RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => MembershipError::Busy,
            _ => MembershipError::OutcomeUnknown,
        })
    }

    /// Tells a newly added member which cluster it is in. A background task retries until the
    /// member confirms that, at most [`ASSIGN_ATTEMPTS_MAX`] times.
    fn send_assignment(&self, record: MemberRecord) {
        let LocalIdentity { cluster_id, epoch, .. } = *self.local_identity;
        let (channel, _announced) = self.node.peers.links.channel_to(&record.peer_address);
        // The same message announces a new cluster to its founding members. A node accepts it only
        // if it is listed in `founders`, so the added member is listed there.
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

/// The joint configuration of the old and the new voters, if `change` replaces the voters. openraft
/// would skip the joint step when only one voter changes. Building it here ensures that every
/// change of voters is also committed by a quorum of the old voters.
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
