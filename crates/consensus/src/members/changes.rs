//! Changes the members, on the leader, one change at a time.
//!
//! It collects the facts on which [`rules`](crate::members::rules) decide: it pings every member,
//! and asks a node that is to be added for its identity, so that the node's own answer is recorded.
//! The proposal is conditional on the membership that was checked: if that has changed meanwhile,
//! nothing is done.
//!
//! If the leader fails between the two steps of a joint change, its successor completes the change
//! (see `autopilot`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use mainstay_storage::Storage;
use mainstay_world::{self as world, Buggify, Instant};
use openraft::{
    ChangeMembers,
    errors::{ClientWriteError, RaftError},
    raft::Precondition,
};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard, watch};
use tracing::{info, warn};

use crate::{
    apply::{RaftHandle, SharedStore},
    leader::Leadership,
    leadership::transfer::HandOvers,
    members::{
        learner_readiness::Readiness,
        rules::{Candidate, ClusterView, Decision, MemberView, Plan, Wish, decide},
    },
    peer::{
        channel::CallError,
        handshake::Introduction,
        message::{
            Answer, BirthNotice, BirthState, Call, ElectionCause, MemberChange, MemberChangeKind,
            MemberRequest, MemberWish, MembershipError,
        },
        peers::Peers,
    },
    raft::type_config::{StoredMembership, TypeConfig},
    sabotage,
    status::MemberRecord,
};

/// The time limit for a member's answer to a ping.
const PING_DEADLINE: Duration = Duration::from_millis(300);

/// The time limit for the identity of a node that is to be added.
const INTERVIEW_DEADLINE: Duration = Duration::from_secs(2);

/// How long to wait for the outcome of a proposed change.
const CHANGE_DEADLINE: Duration = Duration::from_secs(30);

/// The interval and the number of attempts at which a new member is told its cluster.
const TELLING_INTERVAL: Duration = Duration::from_millis(250);
const TELLINGS_MAX: u32 = 40;

/// Changes the members of the cluster that this node leads.
#[derive(Clone)]
pub(crate) struct MemberChanges(Arc<Shared>);

/// The dependencies of a membership change.
pub(crate) struct ChangeContext {
    pub(crate) peers: Peers,
    pub(crate) raft: RaftHandle,
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) hand_overs: HandOvers,
    pub(crate) introduction: Arc<Introduction>,
    pub(crate) buggify: Buggify,
}

struct Shared {
    context: ChangeContext,
    turn: AsyncMutex<()>,
    origin: Instant,
    readiness: Mutex<Readiness>,
}

/// The exclusive right to change the members.
pub(crate) struct Turn<'a>(
    #[expect(dead_code, reason = "it is held, not read")] AsyncMutexGuard<'a, ()>,
);

/// The state of the cluster at a check, and the membership at that time.
pub(crate) struct Look {
    pub(crate) view: ClusterView,
    membership: Arc<StoredMembership>,
}

impl MemberChanges {
    pub(crate) fn new(context: ChangeContext) -> Self {
        Self(Arc::new(Shared {
            context,
            turn: AsyncMutex::default(),
            origin: Instant::now(),
            readiness: Mutex::default(),
        }))
    }

    /// The exclusive right to change the members, unless a change is in progress.
    pub(crate) fn turn(&self) -> Option<Turn<'_>> {
        self.0.turn.try_lock().ok().map(Turn)
    }

    /// Runs `work` on the state of the learners, with the time since this node's start.
    pub(crate) fn readiness<T>(&self, work: impl FnOnce(&mut Readiness, Duration) -> T) -> T {
        let mut readiness = self.0.readiness.lock().unwrap_or_else(PoisonError::into_inner);
        work(&mut readiness, self.0.origin.elapsed())
    }

    /// Why a learner cannot be promoted yet, as a clause.
    pub(crate) fn lacks(&self, id: u64) -> Option<String> {
        let stable_ms = self.0.context.store.read(|store| store.settings().learner_stable_ms);
        let stable = Duration::from_millis(stable_ms);
        let lacks = self.readiness(|readiness, now| readiness.lacks(id, now, stable));
        sabotage::lacks(&self.0.context.buggify, lacks)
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
        let turn = self.turn().ok_or(MembershipError::Busy)?;
        let started = Instant::now();
        let wish = self.understand(&request.wish).await?;
        let look = self.look().await?;
        let force = sabotage::force(&self.0.context.buggify, request.force);
        let decision = decide(&look.view, &wish, force)?;
        assert!(decision.after >= 0, "{decision:?} leaves no quorum");
        let mut change = self.describe(&look.view, &wish, &decision);
        change.dry_run = request.dry_run;
        if !request.dry_run {
            self.carry_out(&turn, &look, &decision.plan, deadline).await?;
        }
        change.took = started.elapsed();
        if !request.dry_run && change.kind != MemberChangeKind::Unchanged {
            info!(what = change.kind.as_str(), name = %change.name,
                node = change.id, replaces = ?change.replaces,
                tolerated_before = change.failures_tolerated_before,
                tolerated_after = change.failures_tolerated_after,
                "the members were changed");
        }
        Ok(change)
    }

    /// Resolves the request; a node that is to be added is asked for its identity.
    async fn understand(&self, wish: &MemberWish) -> Result<Wish, MembershipError> {
        Ok(match wish {
            MemberWish::Add { peer_address, id } => {
                Wish::Add(self.interview(peer_address, *id).await?)
            }
            MemberWish::Promote { id } => Wish::Promote(*id),
            MemberWish::Remove { id } => Wish::Remove(*id),
            MemberWish::Describe(record) => Wish::Describe(record.clone()),
        })
    }

    /// The identity of the node at `address`, which must have the id `wanted` if that is given.
    async fn interview(
        &self,
        address: &str,
        wanted: Option<u64>,
    ) -> Result<Candidate, MembershipError> {
        let found = match self.itself_at(address) {
            Some(itself) => itself,
            None => self.ask_stranger(address).await?,
        };
        let MemberRecord { folder_id, name, .. } = &found.record;
        match wanted.filter(|wanted| wanted != folder_id) {
            Some(wanted) => Err(MembershipError::OtherNode {
                address: address.to_owned(),
                wanted,
                found: *folder_id,
                name: name.clone(),
            }),
            None => Ok(found),
        }
    }

    /// This node, if the address is its own: it does not connect to itself.
    fn itself_at(&self, address: &str) -> Option<Candidate> {
        let introduction = &self.0.context.introduction;
        let membership = Arc::clone(&self.0.context.peers.membership.borrow());
        let record = membership.get_node(&self.0.context.peers.node_id)?;
        (record.peer_address == address).then(|| Candidate {
            record: record.clone(),
            cluster_id: introduction.cluster_id,
            formats: introduction.versions.formats,
        })
    }

    async fn ask_stranger(&self, address: &str) -> Result<Candidate, MembershipError> {
        let unreachable =
            |why: String| MembershipError::Unreachable { address: address.to_owned(), why };
        let (channel, announced) = self.0.context.peers.links.stranger(address);
        let answer = channel.call(&Call::BirthQuery, INTERVIEW_DEADLINE).await;
        if let Some(why) = announced.obstacle() {
            let address = address.to_owned();
            return Err(MembershipError::Protocol { address, why: why.to_string() });
        }
        let state: BirthState = match answer {
            Ok(Answer::Birth(state)) => state,
            Ok(_other) => return Err(unreachable("it gave an answer of another kind".to_owned())),
            Err(CallError::NotSent(why)) => return Err(unreachable(why.to_string())),
            Err(error) => return Err(unreachable(error.to_string())),
        };
        let BirthState { cluster_id, record, formats, .. } = state;
        Ok(Candidate { record, cluster_id, formats })
    }

    /// The present members, and which of them answer now.
    pub(crate) async fn look(&self) -> Result<Look, MembershipError> {
        let context = &self.0.context;
        let leadership = *context.leadership.borrow();
        // The ids of removed nodes are complete once an entry of this term is applied.
        if !leadership.leads || context.store.applied_term() != leadership.term {
            return Err(MembershipError::NoLeader);
        }
        let membership = Arc::clone(&context.peers.membership.borrow());
        let asked = membership.nodes().map(|(id, _record)| self.answers(*id));
        let answers: BTreeMap<u64, bool> = join_all(asked).await.into_iter().collect();
        let voters = membership.get_joint_config().clone();
        let is_voter = |id: u64| voters.iter().any(|set| set.contains(&id));
        let member = |(id, record): (&u64, &MemberRecord)| {
            let lacks = if is_voter(*id) { None } else { self.lacks(*id) };
            let answers = answers.get(id).copied().unwrap_or(false);
            (*id, MemberView { record: record.clone(), answers, lacks })
        };
        let members = membership.nodes().map(member).collect();
        let view = ClusterView {
            cluster_id: self.0.context.introduction.cluster_id,
            format: context.store.read(|store| store.settings().format),
            leader: context.peers.node_id,
            voters,
            members,
            removed: context.store.removed(),
        };
        Ok(Look { view, membership })
    }

    /// Whether a member answers now.
    async fn answers(&self, id: u64) -> (u64, bool) {
        let context = &self.0.context;
        if id == context.peers.node_id {
            return (id, context.storage.failure().borrow().is_none());
        }
        let Some(link) = context.peers.links.find(id) else { return (id, false) };
        let answer = link.control.call(&Call::Ping, PING_DEADLINE).await;
        (id, matches!(answer, Ok(Answer::Pong(_))))
    }

    fn describe(&self, view: &ClusterView, wish: &Wish, decision: &Decision) -> MemberChange {
        let (id, name) = match wish {
            Wish::Add(Candidate { record, .. }) | Wish::Describe(record) => {
                (record.folder_id, record.name.clone())
            }
            Wish::Promote(id) | Wish::Remove(id) => (*id, view.name(*id)),
        };
        let (kind, replaces) = match &decision.plan {
            Plan::Nothing => (MemberChangeKind::Unchanged, None),
            Plan::Add { replaces, .. } => (MemberChangeKind::Added, *replaces),
            Plan::Promote { replaces: None, .. } => (MemberChangeKind::Promoted, None),
            Plan::Promote { replaces, .. } => (MemberChangeKind::Replaced, *replaces),
            Plan::Remove { .. } => (MemberChangeKind::Removed, None),
            Plan::Describe(_) => (MemberChangeKind::Described, None),
        };
        MemberChange {
            kind,
            id,
            name,
            replaces,
            dry_run: false,
            failures_tolerated_before: decision.before,
            failures_tolerated_after: decision.after,
            cluster_id: self.0.context.introduction.cluster_id,
            epoch: self.0.context.introduction.epoch,
            took: Duration::ZERO,
        }
    }

    /// Executes `plan`, unless the membership has changed since it was made.
    pub(crate) async fn carry_out(
        &self,
        turn: &Turn<'_>,
        look: &Look,
        plan: &Plan,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let voters = || ChangeMembers::ReplaceAllVoters(look.view.voters_after(plan));
        let change = match plan {
            Plan::Nothing => return Ok(()),
            Plan::Remove { id, leads: true, .. } => {
                return self.hand_over(&look.view, *id, deadline).await;
            }
            Plan::Add { record, instead_of, .. } => {
                let added = BTreeMap::from([(record.folder_id, record.clone())]);
                ChangeMembers::Batch(vec![
                    ChangeMembers::RemoveNodes(instead_of.clone()),
                    ChangeMembers::AddNodes(added),
                ])
            }
            Plan::Promote { .. } | Plan::Remove { voter: true, .. } => voters(),
            Plan::Remove { id, voter: false, .. } => {
                ChangeMembers::RemoveNodes(BTreeSet::from([*id]))
            }
            Plan::Describe(record) => {
                ChangeMembers::SetNodes(BTreeMap::from([(record.folder_id, record.clone())]))
            }
        };
        let proposed = self.propose(turn, &look.membership, change);
        sabotage::acknowledge(&self.0.context.buggify, proposed).await?;
        if let Plan::Add { record, .. } = plan {
            self.tell(record.clone());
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
        match self.0.context.hand_overs.run(None, ElectionCause::Operator, deadline).await {
            Ok(_handed_over) => Err(MembershipError::NoLeader),
            Err(error) => {
                let name = view.name(id);
                Err(MembershipError::NotHandedOver { name, why: error.to_string() })
            }
        }
    }

    /// Completes a joint configuration that a former leader left behind.
    pub(crate) async fn complete(&self, turn: &Turn<'_>) -> Result<(), MembershipError> {
        let membership = Arc::clone(&self.0.context.peers.membership.borrow());
        let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.propose(turn, &membership, nothing).await
    }

    async fn propose(
        &self,
        _turn: &Turn<'_>,
        membership: &Arc<StoredMembership>,
        change: ChangeMembers<u64, MemberRecord>,
    ) -> Result<(), MembershipError> {
        let context = &self.0.context;
        let before = *membership.log_id();
        let unchanged =
            Precondition::<TypeConfig>::LastMembershipLogId { last_membership_log_id: before };
        let raft = context.raft.clone();
        sabotage::replace_voters(&context.buggify, &raft, membership, &change).await;
        // Runs on if the caller stops waiting, so that the leader completes the second step.
        let changing = world::spawn_critical_job("member-change", async move {
            raft.change_membership_if(change, false, [unchanged]).await
        });
        let Ok(Ok(outcome)) = world::timeout(CHANGE_DEADLINE, changing).await else {
            return Err(MembershipError::OutcomeUnknown);
        };
        let Err(error) = outcome else { return Ok(()) };
        warn!(%error, "a change of members failed");
        let is_untouched = *context.peers.membership.borrow().log_id() == before;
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
    fn tell(&self, record: MemberRecord) {
        let Introduction { cluster_id, epoch, .. } = *self.0.context.introduction;
        let (channel, _announced) = self.0.context.peers.links.stranger(&record.peer_address);
        let founders = BTreeMap::from([(record.folder_id, record)]);
        let notice = BirthNotice { cluster_id, epoch, founders };
        world::spawn(async move {
            for _attempt in 0..TELLINGS_MAX {
                let call = Call::BirthNotice(notice.clone());
                match channel.call(&call, INTERVIEW_DEADLINE).await {
                    Ok(Answer::Birth(state)) if state.cluster_id == cluster_id => return,
                    Ok(_) | Err(_) => world::sleep(TELLING_INTERVAL).await,
                }
            }
        });
    }
}
