//! Compares this node's state hash with those of the voters.
//!
//! Each member judges only itself. After it has applied entries, it notes its newest *checkpoints*
//! (a log index and the hash of the store there), gives the others a moment to reach them, and asks
//! for their hashes at those indexes. It repeats such *rounds* until a majority has confirmed its
//! newest state, and is silent from then on. A voter whose store is known to be damaged gives no
//! hash. The same messages tell all members of this node's damage and disputes.
//!
//! A round first asks only as many voters as form a majority with this member, because they nearly
//! always agree with it. If they do not, it asks all.
//!
//! A voter whose state is an unconfirmed copy of another one's says so, and confirms nothing. It
//! also asks about its oldest checkpoints: once any state since the copy is confirmed, the entries
//! that it has applied by itself make it a second opinion, even if the voters differ by now.
//!
//! If voters differ and no hash has a majority, the state is *contested*. If that lasts, it becomes
//! a *dispute*, which stops writes.
//!
//! A dispute can outlast its cause. If the voter that could break the tie needs a snapshot, it gets none,
//! and the dispute lasts until the wrong voter is restarted. A restart does not help if that voter has
//! already saved its state in a snapshot; an operator must then restore or recover the cluster.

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
    link::peers::Peers,
    membership::quorum::has_quorum,
    message::{HashRequest, HashResponse, PeerRequest, PeerResponse},
};
use mainstay_replica::{
    agreement::{Confirmation, MemberIntegrity},
    damage::Damage,
    hash_history::HashCheckpoint,
    shared_store::SharedStore,
};
use mainstay_storage::Storage;
use mainstay_world::{self as world, BoxFuture, Buggify, Instant, planted};
use tracing::{error, info};

use crate::running::verdict::{Verdict, decisive, judge};

/// The time that the others get to apply what this node has applied; it also bounds the rate.
const DELAY: Duration = Duration::from_millis(200);

/// Replaces [`DELAY`] while a snapshot or the archive waits for the result.
const HURRIED_DELAY: Duration = Duration::from_millis(10);

/// The pause while no majority has confirmed the newest state.
const UNCONFIRMED_PAUSE: Duration = Duration::from_millis(300);

/// The pause while a member has not been told of this node's damage, or of its end.
const REPORT_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The least time for which voters may differ before writes stop, so that a missing one can decide.
const DISPUTE_AFTER: Duration = Duration::from_secs(1);

/// Under this format, every member knows [`PeerResponse::HashesOfCopy`].
const COPIES_FORMAT: u64 = 8;

/// The checkpoints of one request.
const CHECKPOINTS_MAX: usize = 64;

/// The task that compares state hashes, and what it remembers between rounds.
pub(crate) struct ComparisonTask {
    peers: Peers,
    store: SharedStore,
    storage: Storage,
    report_damage: ReportDamage,
    /// The checkpoint that the present voters last agreed on.
    agreed: Option<HashCheckpoint>,
    /// The applied indexes of the voters that were behind this node in the last round.
    lagging_indexes: Vec<u64>,
    /// The members whose states were unconfirmed copies in the last round, possibly including this one.
    copies: BTreeSet<u64>,
    contested: Option<Contest>,
    /// What this node last told each member about its own damage and disputes.
    sent_reports: BTreeMap<u64, MemberIntegrity>,
}

/// See [`ClusterMember::report_damage`](mainstay_consensus::ClusterMember::report_damage).
type ReportDamage = Box<dyn Fn(Damage) -> BoxFuture<'static, ()> + Send + Sync>;

/// A period in which the voters' hashes differ, and none has a majority.
struct Contest {
    since: Instant,
    /// The log index at which they first differed.
    index: u64,
    /// The voters that gave another hash than this node's. Their silence does not take that back.
    dissenters: BTreeSet<u64>,
}

/// What one round asks the voters.
struct Question {
    /// Newest first.
    checkpoints: Vec<HashCheckpoint>,
    /// Changes when the store is replaced, which makes the checkpoints meaningless.
    generation: u64,
}

/// What the hashes of one round say.
#[derive(Default)]
struct Tally {
    /// One for each checkpoint, newest first.
    verdicts: Vec<(HashCheckpoint, Verdict)>,
    /// The newest index at which another voter has this node's hash, unless it is in doubt there.
    matching_index: Option<u64>,
    /// The voters that gave another hash than this node's at any checkpoint.
    dissenters: BTreeSet<u64>,
}

/// Gives `peer` this node's store hashes at the requested log indexes, as far as it still has them.
/// The request and the response also carry their sender's *integrity* report: its worst damage, and
/// whether it has stopped writes because the voters' hashes differ.
pub(crate) fn respond(
    store: &SharedStore,
    buggify: &Buggify,
    peer: u64,
    request: HashRequest,
) -> PeerResponse {
    store.agreement().note_member(peer, request.integrity);
    let integrity = store.agreement().own_integrity(store.damage());
    let history = store.hashes();
    let newest = history.newest();
    let hash_at = |index: &u64| {
        planted!(buggify, CompareUnequalSequences, return newest.map(|checkpoint| checkpoint.hash));
        history.hash_at(*index)
    };
    let hashes = request.indexes.iter().take(CHECKPOINTS_MAX).map(hash_at).collect();
    drop(history);
    let response =
        HashResponse { hashes, applied_index: newest.map_or(0, |newest| newest.index), integrity };
    let mut is_copy = store.agreement().copy.is_set();
    planted!(buggify, CopyCountsAsWitness, is_copy = false);
    if is_copy && store.read(|store| store.settings().format) >= COPIES_FORMAT {
        PeerResponse::HashesOfCopy(response)
    } else {
        PeerResponse::Hashes(response)
    }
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
            lagging_indexes: Vec::new(),
            copies: BTreeSet::new(),
            contested: None,
            sent_reports: BTreeMap::new(),
        }
    }

    /// Compares the hash of this node's store with those of the voters, in rounds, until the node
    /// stops. A round is due when entries were applied, the known damage or the membership has
    /// changed, or the last round asked for a retry. Code that needs the state confirmed, such as a
    /// snapshot or the archive, signals `hurry`, which shortens the delay before a round.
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
            // The log indexes to ask about are chosen before the delay, so that the other voters
            // have time to apply them.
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
                    // The new set of voters has not agreed on anything yet.
                    self.agreed = None;
                }
                () = hurry.notified() => is_hurried = true,
                _changed = applied.changed() => {}
                _changed = damage.changed() => {}
                () = retry => {}
            }
        }
    }

    /// Chooses the *checkpoints* (log indexes, each with the store's hash there) at which the next
    /// round compares hashes: this node's newest ones, those that each lagging voter has already
    /// reached, and the first ones of an unconfirmed copy. There are none if the voters have agreed
    /// on the newest state, unless `is_hurried` says that a caller waits for a confirmation.
    fn question(&self, is_hurried: bool) -> Question {
        let copied_at = self.store.agreement().copy.unconfirmed_since();
        let history = self.store.hashes();
        let mut checkpoints = Vec::new();
        if is_hurried || history.newest() != self.agreed {
            // `upto` yields only a few checkpoints: the newest ones at or before the given index.
            for &applied in &self.lagging_indexes {
                checkpoints.extend(history.upto(applied));
            }
            checkpoints.extend(history.upto(u64::MAX));
            checkpoints.extend(copied_at.into_iter().flat_map(|index| history.since(index)));
        }
        checkpoints.sort_unstable_by_key(|checkpoint| Reverse(checkpoint.index));
        checkpoints.dedup();
        checkpoints.truncate(CHECKPOINTS_MAX);
        Question { checkpoints, generation: history.generation() }
    }

    /// Runs one round of comparison: asks the voters for their store hashes at the log indexes in
    /// `question`, and acts on the responses. Snapshots and the archive wait until another voter
    /// confirms this node's hash, so the round also publishes whether any voter is able to.
    ///
    /// Returns the pause before the next round; `None` if no round is due until something changes.
    async fn round(&mut self, mut question: Question) -> Option<Duration> {
        let store = self.store.clone();
        let membership = Arc::clone(&self.peers.membership.borrow());
        let voters = membership.voter_sets();
        let members = membership.records().map(|(id, _record)| *id);
        let others: BTreeSet<u64> = members.filter(|id| *id != self.peers.node_id).collect();
        self.sent_reports.retain(|id, _integrity| others.contains(id));
        // A node that knows no voter yet, or whose store is damaged, only exchanges damage reports.
        let compares_hashes = !voters.is_empty() && store.damage().of_store().is_none();
        if !compares_hashes {
            question.checkpoints.clear();
            self.end_dispute();
        }
        let has_other_voters = others.iter().any(|id| is_voter(voters, *id));
        // Callers wait this long for a confirmation, since a voter may have to catch up and may
        // just have missed a round. Returning `false` avoids waking the subscribers.
        store.agreement().state.send_if_modified(|state| {
            state.confirmation_time = 2 * self.peers.timeouts().catch_up() + UNCONFIRMED_PAUSE;
            state.has_voters_to_compare = compares_hashes && has_other_voters;
            false
        });
        let asked_at = Instant::now();
        let responses = self.ask_until_agreed(&others, voters, &question.checkpoints).await;
        // If the store was replaced meanwhile, the hashes in `question` no longer describe it.
        let is_same_store = store.hashes().generation() == question.generation;
        if is_same_store {
            self.conclude(&question.checkpoints, &responses, voters).await;
        }
        // An empty question means here that the voters have already agreed on the newest state.
        let is_settled = compares_hashes && question.checkpoints.is_empty();
        let lacks_confirmer = !self.has_confirmer(&responses) && !is_settled;
        store.agreement().state.send_modify(|state| {
            state.no_confirmer_at = lacks_confirmer.then_some(asked_at);
            state.awaits_confirmation = lacks_confirmer && state.has_voters_to_compare;
            state.members.retain(|id, _integrity| others.contains(id));
        });
        // No majority has confirmed the newest state yet, so the voters are asked again soon.
        if compares_hashes && store.hashes().newest() != self.agreed {
            return Some(UNCONFIRMED_PAUSE);
        }
        self.pause_before_next_report(&others)
    }

    /// Whether one of the voters that sent `responses` can confirm this node's state, now or once
    /// it has caught up. A voter that is behind the purged log cannot, since it needs a snapshot
    /// itself, and neither can one whose state is a copy.
    fn has_confirmer(&self, responses: &BTreeMap<u64, HashResponse>) -> bool {
        let purged = self.storage.purged().map_or(0, |purged| purged.index);
        responses.iter().filter(|(id, _response)| !self.copies.contains(id)).any(
            |(_id, response)| {
                let is_catching_up = self.lagging_indexes.contains(&response.applied_index);
                let gave_hash = response.hashes.iter().any(Option::is_some);
                (is_catching_up || gave_hash) && response.applied_index >= purged
            },
        )
    }

    /// How long the next round can wait, given that each of the `others` must learn this node's
    /// current *integrity* report (its worst damage, and whether the voters' hashes are in
    /// dispute). `None` if all of them have that report.
    fn pause_before_next_report(&self, others: &BTreeSet<u64>) -> Option<Duration> {
        let own = self.store.agreement().own_integrity(self.store.damage());
        let links = &self.peers.links;
        let is_reachable_member_outdated =
            self.sent_reports.iter().any(|(id, sent)| *sent != own && links.is_healthy(*id));
        if is_reachable_member_outdated {
            return Some(Duration::ZERO);
        }
        let lacks_report = |id: &u64| self.sent_reports.get(id) != Some(&own);
        others.iter().any(lacks_report).then_some(REPORT_RETRY_PAUSE)
    }

    /// Asks the fewest voters that can confirm the newest of `checkpoints`, and all unless they do.
    async fn ask_until_agreed(
        &mut self,
        others: &BTreeSet<u64>,
        voters: &[BTreeSet<u64>],
        checkpoints: &[HashCheckpoint],
    ) -> BTreeMap<u64, HashResponse> {
        let Peers { node_id, links, .. } = &self.peers;
        let all: Vec<u64> = others
            .iter()
            .copied()
            .filter(|id| is_voter(voters, *id) && links.is_healthy(*id))
            .collect();
        let is_majority =
            |count: &usize| has_quorum(voters, |id| id == *node_id || all[..*count].contains(&id));
        let is_routine =
            self.contested.is_none() && self.copies.is_empty() && self.lagging_indexes.is_empty();
        if let Some(count) = (1..all.len()).find(is_majority).filter(|_count| is_routine) {
            let responses = self.ask(others, &all[..count], voters, checkpoints).await;
            let verdicts = self.tally(checkpoints, &responses, voters).verdicts;
            if verdicts.first().is_none_or(|(_newest, verdict)| *verdict == Verdict::Agreed) {
                return responses;
            }
        }
        self.ask(others, &all, voters, checkpoints).await
    }

    /// Asks the voters `asked` for their store hashes at the log indexes of `checkpoints`, and
    /// returns the responses of intact voters by member.
    ///
    /// The request also carries this node's *integrity* report: its worst damage, and whether the
    /// voters' hashes are in dispute. So the request also goes to each of the `others` that has not
    /// received the current report yet.
    async fn ask(
        &mut self,
        others: &BTreeSet<u64>,
        asked: &[u64],
        voters: &[BTreeSet<u64>],
        checkpoints: &[HashCheckpoint],
    ) -> BTreeMap<u64, HashResponse> {
        let store = &self.store;
        let links = &self.peers.links;
        let integrity = store.agreement().own_integrity(store.damage());
        let indexes = checkpoints.iter().map(|checkpoint| checkpoint.index).collect();
        let request = &PeerRequest::Hashes(HashRequest { indexes, integrity: integrity.clone() });
        let recipients = others.iter().filter(|id| {
            let is_asked = !checkpoints.is_empty() && asked.contains(id);
            is_asked || self.sent_reports.get(id) != Some(&integrity)
        });
        let reachable =
            recipients.filter_map(|id| links.find(*id)).filter(|link| link.is_healthy());
        let calls: Vec<_> = reachable
            .map(|link| async move { (link.node_id, link.control.call(request).await) })
            .collect();
        let mut responses = BTreeMap::new();
        let answers = join_all(calls).await;
        self.copies =
            store.agreement().copy.is_set().then_some(self.peers.node_id).into_iter().collect();
        for (id, response) in answers {
            if let Ok(PeerResponse::HashesOfCopy(_)) = response {
                self.copies.insert(id);
            }
            if let Ok(PeerResponse::Hashes(response) | PeerResponse::HashesOfCopy(response)) =
                response
            {
                store.agreement().note_member(id, response.integrity.clone());
                self.sent_reports.insert(id, integrity.clone());
                responses.insert(id, response);
            } else {
                // It is unknown whether the report has arrived, so a later round sends it again.
                self.sent_reports.remove(&id);
            }
        }
        responses
            .retain(|id, response| is_voter(voters, *id) && !response.integrity.is_store_damaged);
        responses
    }

    /// Acts on the store hashes that the intact voters gave at the log indexes of `checkpoints`
    /// (newest first), and publishes the result.
    ///
    /// - If a majority has this node's hash, the checkpoint is noted as agreed. Agreement at any
    ///   checkpoint since a copied snapshot confirms that copy, whatever the newer ones say.
    /// - If a majority has another hash, this node reports its own store as damaged.
    /// - If voters differ and no hash has a majority, a *contest* begins or continues. A contest
    ///   that lasts becomes a *dispute*, which stops writes. A majority for any hash ends both.
    async fn conclude(
        &mut self,
        checkpoints: &[HashCheckpoint],
        responses: &BTreeMap<u64, HashResponse>,
        voters: &[BTreeSet<u64>],
    ) {
        let Some(newest) = checkpoints.first() else { return };
        let applied = responses.values().map(|response| response.applied_index);
        self.lagging_indexes = applied.filter(|applied| *applied < newest.index).collect();
        let Tally { verdicts, matching_index, dissenters } =
            self.tally(checkpoints, responses, voters);
        let agreement = self.store.agreement().clone();
        if let Some((agreed, _verdict)) = verdicts.iter().find(|it| it.1 == Verdict::Agreed) {
            agreement.copy.confirm(agreed.index).await;
        }
        let mut confirmed_sequence = None;
        let contest_start = self.contested.as_ref().map(|contest| contest.index);
        let predates_contest = |index: u64| contest_start.is_some_and(|start| index < start);
        match decisive(&verdicts) {
            Some((HashCheckpoint { sequence, .. }, Verdict::Diverged)) => {
                (self.report_damage)(Damage::Diverged { sequence }).await;
                self.end_dispute();
            }
            Some((checkpoint, Verdict::Contested)) => self.contest(checkpoint, dissenters),
            // Agreement on a state from before the contest does not settle it.
            Some((checkpoint, Verdict::Agreed)) if !predates_contest(checkpoint.index) => {
                self.agreed = Some(checkpoint);
                self.end_dispute();
                // `matching_index` is the newest index at which another voter has the same hash. A
                // sole voter is a majority by itself, which confirms nothing.
                if matching_index >= Some(checkpoint.index) {
                    confirmed_sequence = Some(checkpoint.sequence);
                }
            }
            // This round has decided nothing. A dispute continues until a majority ends it. If the
            // voter that differed has lost its store, none ever will, but that store may have been
            // the right one. So only an operator ends such a dispute, by restarting this node.
            _ if agreement.is_disputed() => {}
            // A contest that is not a dispute yet also ends once every voter that gave another
            // hash has stopped being a voter, or has reported its own store as damaged.
            _ => {
                let may_be_right =
                    |id: &u64| is_voter(voters, *id) && !agreement.is_damaged_at(*id);
                if let Some(contest) = &self.contested
                    && !contest.dissenters.iter().any(may_be_right)
                {
                    self.contested = None;
                }
            }
        }
        agreement.state.send_modify(|state| {
            state.is_contested = self.contested.is_some();
            state.matching_index = state.matching_index.max(matching_index);
            if let Some(sequence) = confirmed_sequence {
                state.confirmed = Some(Confirmation { sequence, wall_ms: world::wall_clock_ms() });
            }
        });
    }

    /// Compares this node's store hash at each of `checkpoints` with the voters' hashes, which each
    /// response lists in the same order. Returns a verdict for each checkpoint, the voters that
    /// gave another hash anywhere, and the newest log index at which another voter confirms this
    /// node's hash.
    fn tally(
        &self,
        checkpoints: &[HashCheckpoint],
        responses: &BTreeMap<u64, HashResponse>,
        voters: &[BTreeSet<u64>],
    ) -> Tally {
        let mut tally = Tally::default();
        for (number, own) in checkpoints.iter().enumerate() {
            let mut hashes = BTreeMap::from([(self.peers.node_id, own.hash)]);
            let (mut another_voter_matches, mut is_match_independent) = (false, false);
            for (&id, response) in responses {
                let Some(&Some(hash)) = response.hashes.get(number) else { continue };
                hashes.insert(id, hash);
                if hash == own.hash {
                    another_voter_matches = true;
                    is_match_independent |= !self.copies.contains(&id);
                } else {
                    tally.dissenters.insert(id);
                }
            }
            let verdict = judge(own.hash, &hashes, &self.copies, voters);
            is_match_independent &= !self.copies.contains(&self.peers.node_id);
            // One matching voter suffices if a majority agrees, or if too few have responded for a
            // majority but none of them differs (`Undecided`), and neither state is a copy.
            if verdict == Verdict::Agreed && another_voter_matches
                || verdict == Verdict::Undecided && is_match_independent
            {
                tally.matching_index = tally.matching_index.max(Some(own.index));
            }
            tally.verdicts.push((*own, verdict));
        }
        tally
    }

    /// Notes that the voters differ at `checkpoint` without a majority. If that has lasted long
    /// enough for a missing voter to catch up and decide, it becomes a dispute, which stops writes.
    fn contest(&mut self, checkpoint: HashCheckpoint, dissenters: BTreeSet<u64>) {
        let HashCheckpoint { index, sequence, .. } = checkpoint;
        self.agreed = None;
        let contest = self.contested.get_or_insert_with(|| Contest {
            since: Instant::now(),
            index,
            dissenters: BTreeSet::new(),
        });
        contest.dissenters.extend(dissenters);
        let agreement = self.store.agreement();
        let has_lasted =
            contest.since.elapsed() >= DISPUTE_AFTER.max(self.peers.timeouts().catch_up());
        if has_lasted && !agreement.is_disputed() {
            let why = ReadOnlyReason::Disputed.why();
            let remedy = ReadOnlyReason::Disputed.remedy();
            error!(sequence, "writes are refused: {why}; {remedy}");
            agreement.state.send_modify(|state| state.disputed_sequence = Some(sequence));
        }
    }

    /// Forgets that the voters' hashes have differed, and allows writes again if that had stopped
    /// them.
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

/// Whether `id` is in any set of `voters`; a joint configuration has two.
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
        let directory = mainstay_world::test_support::temporary_directory();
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
