//! Compares this node's state hash with those of the voters.
//!
//! Each member judges only itself. After it has applied entries, it notes its newest checkpoints,
//! gives the others a moment to reach them, and asks for their hashes there. It repeats that until
//! a majority has confirmed its newest state, and is silent from then on. The same messages tell
//! all members of damage and disputes. A voter whose store is known to be damaged gives no hash.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use mainstay_consensus::ReadOnlyReason;
use mainstay_peer::{
    message::{HashRequest, HashResponse, PeerRequest, PeerResponse},
    peers::Peers,
    quorum::has_quorum,
};
use mainstay_replica::{
    agreement::{Confirmation, MemberIntegrity},
    damage::Damage,
    hash_history::HashCheckpoint,
    shared_store::SharedStore,
    versions::COMPARISONS_SINCE,
};
use mainstay_storage::Storage;
use mainstay_world::{self as world, BoxFuture, Buggify, Instant, planted};
use tracing::{error, info};

use crate::running::verdict::{Verdict, decisive, judge};

/// The time that the others get to apply what this node has applied; it also bounds the rate.
const DELAY: Duration = Duration::from_millis(200);

/// The same while a snapshot or the archive waits for the result.
const HURRIED_DELAY: Duration = Duration::from_millis(10);

/// The pause while no majority has confirmed the newest state.
const UNCONFIRMED_PAUSE: Duration = Duration::from_millis(300);

/// The pause while a member has not been told of this node's damage, or of its end.
const UNTOLD_PAUSE: Duration = Duration::from_secs(5);

/// The least time for which voters may differ before writes stop, so that a missing one can decide.
const DISPUTE_AFTER: Duration = Duration::from_secs(1);

/// The checkpoints of one request.
const CHECKPOINTS_MAX: usize = 64;

/// The task and its state.
pub(crate) struct ComparisonTask {
    peers: Peers,
    store: SharedStore,
    storage: Storage,
    report_damage: ReportDamage,
    /// The checkpoint that the present voters last agreed on.
    agreed: Option<HashCheckpoint>,
    /// The positions of the voters that had not reached this node's in the last round.
    lagging: Vec<u64>,
    contested: Option<Contest>,
    /// What each member knows of this node's state.
    told: BTreeMap<u64, MemberIntegrity>,
}

/// See [`ClusterMember::report_damage`](mainstay_consensus::ClusterMember::report_damage).
type ReportDamage = Box<dyn Fn(Damage) -> BoxFuture<'static, ()> + Send + Sync>;

/// Voters differ without a majority.
struct Contest {
    since: Instant,
    index: u64,
    /// The voters that gave another hash than this node's. Their silence does not take that back.
    dissenters: BTreeSet<u64>,
}

/// The checkpoints of a round, newest first, and the generation of the store that they are of.
struct Question {
    checkpoints: Vec<HashCheckpoint>,
    generation: u64,
}

/// Responds to the request of `peer`.
pub(crate) fn respond(
    store: &SharedStore,
    buggify: &Buggify,
    peer: u64,
    request: HashRequest,
) -> HashResponse {
    store.agreement().note_member(peer, request.integrity);
    let integrity = store.agreement().own_integrity(store.damage());
    let history = store.hashes();
    let newest = history.newest();
    let hash_at = |index: &u64| {
        planted!(buggify, CompareUnequalSequences, return newest.map(|checkpoint| checkpoint.hash));
        history.hash_at(*index)
    };
    let hashes = request.indexes.iter().take(CHECKPOINTS_MAX).map(hash_at).collect();
    HashResponse { hashes, applied_index: newest.map_or(0, |newest| newest.index), integrity }
}

impl ComparisonTask {
    pub(crate) fn new(
        peers: Peers,
        store: SharedStore,
        storage: Storage,
        report_damage: ReportDamage,
    ) -> Self {
        Self {
            peers,
            store,
            storage,
            report_damage,
            agreed: None,
            lagging: Vec::new(),
            contested: None,
            told: BTreeMap::new(),
        }
    }

    /// Compares until the node stops.
    pub(crate) async fn run(mut self) {
        let store = self.store.clone();
        let mut applied = store.applied_index();
        let mut damage = store.damage().subscribe();
        let mut membership = self.peers.membership.clone();
        let hurry = &store.agreement().hurry;
        let mut is_hurried = false;
        loop {
            applied.mark_unchanged();
            damage.mark_unchanged();
            let question = self.question(is_hurried);
            tokio::select! {
                biased;
                () = hurry.notified(), if !is_hurried => {
                    is_hurried = true;
                    continue;
                }
                () = world::sleep_aligned(if is_hurried { HURRIED_DELAY } else { DELAY }) => {}
            }
            let pause = self.round(question).await;
            is_hurried = false;
            let retry = async {
                match pause {
                    Some(pause) => world::sleep(pause).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = membership.changed() => {
                    if changed.is_err() { return }
                    self.agreed = None;
                }
                () = hurry.notified() => is_hurried = true,
                _changed = applied.changed() => {}
                _changed = damage.changed() => {}
                () = retry => {}
            }
        }
    }

    /// What there is to ask; nothing if the newest state is settled and nobody waits.
    fn question(&self, is_hurried: bool) -> Question {
        let history = self.store.hashes();
        let mut checkpoints = Vec::new();
        if is_hurried || history.newest() != self.agreed {
            let positions = self.lagging.iter().chain(&[u64::MAX]);
            checkpoints.extend(positions.flat_map(|position| history.upto(*position)));
        }
        checkpoints.sort_unstable_by_key(|checkpoint| Reverse(checkpoint.index));
        checkpoints.dedup();
        checkpoints.truncate(CHECKPOINTS_MAX);
        Question { checkpoints, generation: history.generation() }
    }

    /// Asks and judges; returns the pause after which to do so again even if nothing changes.
    async fn round(&mut self, mut question: Question) -> Option<Duration> {
        let store = self.store.clone();
        let membership = Arc::clone(&self.peers.membership.borrow());
        let voters = membership.voter_sets();
        let versions = self.peers.links.peer_versions().all();
        let takes_part =
            |id| versions.get(&id).is_none_or(|peer| peer.protocol >= COMPARISONS_SINCE);
        let members = membership.records().map(|(id, _record)| *id);
        let others: BTreeSet<u64> =
            members.filter(|id| *id != self.peers.node_id && takes_part(*id)).collect();
        self.told.retain(|id, _integrity| others.contains(id));
        // Too many voters of an older version could never settle a dispute.
        let may_judge = has_quorum(voters, takes_part) && store.damage().of_store().is_none();
        if !may_judge {
            question.checkpoints.clear();
            self.end_dispute();
        }
        // The voter catches up, and may just have missed a round. Nobody waits for this change.
        store.agreement().state.send_if_modified(|state| {
            state.confirmation_time = 2 * self.peers.timeouts().catch_up() + UNCONFIRMED_PAUSE;
            false
        });
        let asked_at = Instant::now();
        let mut responses = self.ask(&others, voters, &question.checkpoints).await;
        responses
            .retain(|id, response| is_voter(voters, *id) && !response.integrity.is_store_damaged);
        let is_of_this_store = store.hashes().generation() == question.generation;
        if is_of_this_store {
            self.conclude(&question.checkpoints, &responses, voters).await;
        }
        // A voter that needs a snapshot itself cannot confirm one.
        let purged = self.storage.purged().map_or(0, |purged| purged.index);
        let has_confirmer = responses.values().any(|response| {
            let can_tell = self.lagging.contains(&response.applied_index)
                || response.hashes.iter().any(Option::is_some);
            can_tell && response.applied_index >= purged
        });
        let lacks_confirmer = !has_confirmer && (!may_judge || !question.checkpoints.is_empty());
        store.agreement().state.send_modify(|state| {
            state.no_confirmer_at = lacks_confirmer.then_some(asked_at);
            state.awaits_confirmation =
                lacks_confirmer && may_judge && others.iter().any(|id| is_voter(voters, *id));
            state.members.retain(|id, _integrity| others.contains(id));
        });
        let own = store.agreement().own_integrity(store.damage());
        if may_judge && store.hashes().newest() != self.agreed {
            Some(UNCONFIRMED_PAUSE)
        } else if self
            .told
            .iter()
            .any(|(id, told)| *told != own && self.peers.links.is_healthy(*id))
        {
            Some(Duration::ZERO)
        } else {
            others.iter().any(|id| self.told.get(id) != Some(&own)).then_some(UNTOLD_PAUSE)
        }
    }

    /// Asks the voters for their hashes, and tells every member what it does not know of this node.
    async fn ask(
        &mut self,
        others: &BTreeSet<u64>,
        voters: &[BTreeSet<u64>],
        checkpoints: &[HashCheckpoint],
    ) -> BTreeMap<u64, HashResponse> {
        let store = &self.store;
        let links = &self.peers.links;
        let integrity = store.agreement().own_integrity(store.damage());
        let indexes = checkpoints.iter().map(|checkpoint| checkpoint.index).collect();
        let request = &PeerRequest::Hashes(HashRequest { indexes, integrity: integrity.clone() });
        let due = others.iter().filter(|id| {
            !checkpoints.is_empty() && is_voter(voters, **id)
                || self.told.get(id) != Some(&integrity)
        });
        let due = due.filter_map(|id| links.find(*id)).filter(|link| {
            link.is_healthy() && links.peer_versions().speaks(link.node_id, COMPARISONS_SINCE)
        });
        let calls: Vec<_> = due
            .map(|link| async move { (link.node_id, link.control.call(request).await) })
            .collect();
        let mut responses = BTreeMap::new();
        for (id, response) in join_all(calls).await {
            if let Ok(PeerResponse::Hashes(response)) = response {
                store.agreement().note_member(id, response.integrity.clone());
                self.told.insert(id, integrity.clone());
                responses.insert(id, response);
            } else {
                self.told.remove(&id);
            }
        }
        responses
    }

    /// Acts on the `responses` of the sound voters.
    async fn conclude(
        &mut self,
        checkpoints: &[HashCheckpoint],
        responses: &BTreeMap<u64, HashResponse>,
        voters: &[BTreeSet<u64>],
    ) {
        let Some(newest) = checkpoints.first() else { return };
        let positions = responses.values().map(|response| response.applied_index);
        self.lagging = positions.filter(|position| *position < newest.index).collect();
        let mut verdicts = Vec::new();
        let mut seconded = None;
        let mut dissenters = BTreeSet::<u64>::new();
        for (at, checkpoint) in checkpoints.iter().enumerate() {
            let given = responses
                .iter()
                .filter_map(|(id, response)| Some((*id, (*response.hashes.get(at)?)?)));
            let mut hashes: BTreeMap<u64, u128> = given.collect();
            let is_seconded = hashes.values().any(|hash| *hash == checkpoint.hash);
            dissenters.extend(hashes.keys().filter(|id| hashes[*id] != checkpoint.hash));
            hashes.insert(self.peers.node_id, checkpoint.hash);
            let verdict = judge(checkpoint.hash, &hashes, voters);
            if is_seconded && matches!(verdict, Verdict::Agreed | Verdict::Open) {
                seconded = seconded.max(Some(checkpoint.index));
            }
            verdicts.push((*checkpoint, verdict));
        }
        let agreement = self.store.agreement().clone();
        let mut confirmed = None;
        match decisive(&verdicts) {
            Some((HashCheckpoint { sequence, .. }, Verdict::Diverged)) => {
                (self.report_damage)(Damage::Diverged { sequence }).await;
                self.end_dispute();
            }
            Some((at, Verdict::Disputed)) => self.contest(at, dissenters),
            Some((at, Verdict::Agreed))
                if self.contested.as_ref().is_none_or(|contest| contest.index <= at.index) =>
            {
                self.agreed = Some(at);
                self.end_dispute();
                // A sole voter agrees with itself, which confirms nothing.
                confirmed = Some(at.sequence).filter(|_sequence| seconded >= Some(at.index));
            }
            // Once writes have stopped, only a majority ends the dispute.
            _ if agreement.is_disputed() => {}
            _ => {
                let may_be_right =
                    |id: &u64| is_voter(voters, *id) && !agreement.is_damaged_at(*id);
                self.contested.take_if(|contest| !contest.dissenters.iter().any(may_be_right));
            }
        }
        agreement.state.send_modify(|state| {
            state.is_contested = self.contested.is_some();
            state.matching_index = state.matching_index.max(seconded);
            let wall_ms = world::wall_clock_ms();
            let confirmed = confirmed.map(|sequence| Confirmation { sequence, wall_ms });
            state.confirmed = confirmed.or(state.confirmed);
        });
    }

    /// Notes that voters differ `at` a checkpoint, and stops writes if that has lasted.
    fn contest(&mut self, at: HashCheckpoint, dissenters: BTreeSet<u64>) {
        self.agreed = None;
        let contest = self.contested.get_or_insert_with(|| Contest {
            since: Instant::now(),
            index: at.index,
            dissenters: BTreeSet::new(),
        });
        contest.dissenters.extend(dissenters);
        let agreement = self.store.agreement();
        if contest.since.elapsed() >= DISPUTE_AFTER.max(self.peers.timeouts().catch_up())
            && !agreement.is_disputed()
        {
            let why = ReadOnlyReason::Disputed.why();
            let remedy = ReadOnlyReason::Disputed.remedy();
            error!(sequence = at.sequence, "writes are refused: {why}; {remedy}");
            agreement.state.send_modify(|state| state.disputed_sequence = Some(at.sequence));
        }
    }

    fn end_dispute(&mut self) {
        if self.contested.take().is_none() {
            return;
        }
        self.store.agreement().state.send_modify(|state| {
            state.is_contested = false;
            if let Some(sequence) = state.disputed_sequence.take() {
                info!(sequence, "the dispute about the state is over");
            }
        });
    }
}

fn is_voter(voters: &[BTreeSet<u64>], id: u64) -> bool {
    voters.iter().any(|set| set.contains(&id))
}

#[cfg(test)]
mod tests {
    use mainstay_replica::write_gate::WriteGate;
    use mainstay_storage::{Identity, Storage, StorageOptions};
    use mainstay_world::{Disk, RealDisk, Scope};

    use super::*;

    const OWN: HashCheckpoint = HashCheckpoint { index: 9, sequence: 9, revision: 9, hash: 1 };

    /// Concludes a round in which these voters gave these hashes; returns whether a doubt remains.
    async fn is_contested_after(
        task: &mut ComparisonTask,
        voters: &[u64],
        hashes: &[(u64, u128)],
    ) -> bool {
        let response = |hash| HashResponse {
            hashes: vec![Some(hash)],
            applied_index: OWN.index,
            integrity: MemberIntegrity::default(),
        };
        let responses = hashes.iter().map(|(id, hash)| (*id, response(*hash))).collect();
        task.conclude(&[OWN], &responses, &[voters.iter().copied().collect()]).await;
        task.store.agreement().state.borrow().is_contested
    }

    /// The task of voter 1, after voter 2 has given another hash once and then none.
    async fn contradicted_by_a_silent_voter(storage: &Storage) -> ComparisonTask {
        let store = SharedStore::new(WriteGate::default());
        let peers = crate::running::peers_without_links(3);
        let report = Box::new(|damage| panic!("no majority differs, and yet: {damage}"));
        let mut task = ComparisonTask::new(peers, store, storage.clone(), report);
        assert!(is_contested_after(&mut task, &[1, 2, 3], &[(2, OWN.hash + 1)]).await);
        assert!(!task.store.agreement().is_disputed(), "writes have not stopped yet");
        assert!(is_contested_after(&mut task, &[1, 2, 3], &[]).await, "silence ends no doubt");
        task
    }

    #[tokio::test]
    async fn another_hash_counts_until_a_majority_agrees_or_its_voter_is_damaged_or_removed() {
        let directory = mainstay_test_support::temporary_directory();
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::start(directory.path(), "log").expect("a thread"));
        let identity = Identity { cluster_id: 7, node_id: 1, epoch: 1 };
        let options = StorageOptions::default();
        let opened = Storage::open(Arc::clone(&disk), disk, identity, options, Buggify::none());
        let (storage, _recovered) = Scope::production().run(opened).await.expect("it opens");
        tokio::time::pause();

        let mut task = contradicted_by_a_silent_voter(&storage).await;
        assert!(!is_contested_after(&mut task, &[1, 2, 3], &[(3, OWN.hash)]).await);

        let mut task = contradicted_by_a_silent_voter(&storage).await;
        let damaged = MemberIntegrity { is_store_damaged: true, ..MemberIntegrity::default() };
        task.store.agreement().note_member(2, damaged);
        assert!(!is_contested_after(&mut task, &[1, 2, 3], &[]).await);

        let mut task = contradicted_by_a_silent_voter(&storage).await;
        assert!(!is_contested_after(&mut task, &[1, 3], &[]).await);
    }
}
