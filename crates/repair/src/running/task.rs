//! The task that repairs a running node: it waits for damage, and takes the steps that
//! [`policy`](super::policy) chooses, one at a time. After a restart it completes the repair.

use std::{future::pending, io, sync::Arc, time::Duration};

use mainstay_peer::message::RepairGrantKind;
use mainstay_replica::damage::{Damage, FileDamage};
use mainstay_world::{self as world, Instant, NodeEvent, with_causes};

use crate::{
    events::RepairStep,
    known_peers,
    limit::RUNBOOK,
    mode::RepairMode,
    record::{Action, Pending, RepairRecord},
    running::{
        RunningNode,
        lost_writes::LeaderLog,
        only_copy::another_voter_has_the_state,
        policy::{Facts, Step, next_step},
        values::fetch_damaged,
    },
    start::rebuild::ensure_room,
    state::RepairPhase,
};

/// The bounds of the pause before a grant is asked for again. The pause is random, so that two
/// members that have blocked each other do not do so again.
const GRANT_PAUSE_MS_MAX: u64 = 2_000;
const GRANT_PAUSE_MS_MIN: u64 = 200;

/// The pause after a step that has failed.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(20);

/// The pause before damage that was given up is looked at again.
const PAUSE_AFTER_GIVING_UP: Duration = Duration::from_secs(5 * 60);

/// The pause before a value that an entry needs is asked for again.
const NEEDED_VALUE_PAUSE: Duration = Duration::from_secs(1);

/// The pause before the policy is asked again, after it has chosen to wait.
const WAIT_PAUSE: Duration = Duration::from_millis(250);

/// The pause between two attempts to catch up after a restart.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);

/// Repairs the damage of one node, one step at a time.
struct RepairLoop<'a> {
    node: &'a RunningNode,
    /// The content of the file `repairs`.
    record: RepairRecord,
    /// The damage that has been reported and is not repaired yet.
    items: Vec<Item>,
    /// See [`Facts::is_value_compacted`].
    is_value_compacted: bool,
}

/// One report of damage, and how far its repair is.
struct Item {
    damage: Damage,
    progress: Progress,
}

/// How far the repair of one item of damage is.
enum Progress {
    /// A step is due at this time.
    Open { due: Instant },
    /// The option is `observe`; the text says what would be done.
    Observed { what: String },
    /// The policy allows no step now.
    GaveUp { why: String, retry_at: Instant },
}

impl Progress {
    /// The next step is due after `pause`.
    fn due_in(pause: Duration) -> Self {
        Self::Open { due: Instant::now() + pause }
    }

    /// When the next step is due; `None` if there will be none.
    const fn due(&self) -> Option<Instant> {
        match *self {
            Self::Open { due } | Self::GaveUp { retry_at: due, .. } => Some(due),
            Self::Observed { .. } => None,
        }
    }
}

/// Repairs the damage that is reported on `node`, until the node stops. Beside that, it keeps the
/// known peer addresses and the count of set-aside files up to date. Once the node is found to hold
/// writes that its cluster has lost, all repairs end for good.
pub(crate) async fn run(node: RunningNode) {
    let track_peers =
        known_peers::keep_current(Arc::clone(&node.state.history), node.peers.clone());
    let mut leaving = node.member.leaving.clone();
    let mut reports = node.store.damage().subscribe();
    let repairs = async {
        // A loss of writes is always the first item in the list of damage.
        let is_loss =
            |reports: &Vec<Damage>| matches!(reports.first(), Some(Damage::LostWrites(_)));
        // Repairs run until a loss is reported, which also cancels the one in progress.
        tokio::select! {
            biased;
            () = async { drop(reports.wait_for(is_loss).await) } => {}
            () = RepairLoop::new(&node).run() => {}
        }
        keep_lost_writes(&node).await;
    };
    tokio::select! {
        biased;
        _stops = leaving.wait_for(|leaving| *leaving) => {}
        () = track_peers => {}
        () = node.count_kept_files() => {}
        () = Box::pin(repairs) => {}
    }
}

/// Stores in the file `repairs` that this node holds writes which its cluster has lost, so that no
/// later start gives up its files. Updates that record whenever more is known about the loss.
async fn keep_lost_writes(RunningNode { store, state, disk, .. }: &RunningNode) {
    state.release_grant();
    let mut record = state.at_start.clone();
    let mut reports = store.damage().subscribe();
    while let Some(lost) = store.damage().loss() {
        let text = format!(
            "{}; it serves nothing and keeps its files, see docs/runbook/lost-writes.md",
            Damage::LostWrites(lost)
        );
        state.enter(RepairPhase::LostWrites, RepairStep::GaveUp, &text);
        let is_new = record.loss() != Some(lost);
        record.pending = Some(Pending::KeepLostWrites(lost));
        while is_new && let Err(error) = record.save(disk).await {
            let text = format!("the loss cannot be recorded, so do not restart this node: {error}");
            state.event(RepairStep::Failed, &text);
            world::sleep(PAUSE_AFTER_FAILURE).await;
        }
        if reports.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until the store in memory is found to be wrong, or the node fails. From then on, no file
/// may be repaired from memory.
async fn memory_unusable(node: &RunningNode) {
    let mut failure = node.member.failure.clone();
    tokio::select! {
        biased;
        _damage = node.store.damage().store_damaged() => {}
        _failed = failure.wait_for(Option::is_some) => {}
    }
}

/// Waits until this node has applied all that its cluster has committed, and no voter contradicts
/// its state. If it has rejoined under a new id, its `former_id` must also have left the
/// membership.
async fn wait_until_caught_up(node: &RunningNode, former_id: Option<u64>) {
    let mut members = node.peers.membership.clone();
    loop {
        let has_caught_up = node.member.catch_up().await.is_ok();
        let is_replaced =
            former_id.is_none_or(|id| members.borrow_and_update().record(id).is_none());
        let applied = *node.store.applied_index().borrow();
        if has_caught_up && is_replaced && node.store.confirm(applied).await.is_ok() {
            return;
        }
        let awaits_only_membership = has_caught_up && !is_replaced;
        let have_members_changed = awaits_only_membership && members.changed().await.is_ok();
        if !have_members_changed {
            world::sleep(CATCH_UP_PAUSE).await;
        }
    }
}

impl<'a> RepairLoop<'a> {
    fn new(node: &'a RunningNode) -> Self {
        let record = node.state.at_start.clone();
        Self { node, record, items: Vec::new(), is_value_compacted: false }
    }

    /// Finishes the repair that was in progress before a restart. Then keeps one *item* for each
    /// report of damage, takes the next repair step for an item when that is due, and sleeps in
    /// between. With `repair = "off"` it takes no steps.
    async fn run(mut self) {
        self.finish_after_restart().await;
        // A node that has restarted for a repair still holds its *grant*: the permission to be
        // away, which only one member has at a time. Giving it up lets other members be repaired.
        self.node.release_grant();
        let mut reports = self.node.store.damage().subscribe();
        let mut failure = self.node.member.failure.clone();
        while self.node.mode != RepairMode::Off {
            self.update_items(&reports.borrow_and_update().clone());
            let has_failed = failure.borrow_and_update().is_some();
            let next = self.next_item();
            let due = next.and_then(|index| self.items[index].progress.due());
            if let Some(index) = next
                && due.is_some_and(|due| due <= Instant::now())
            {
                let damage = self.items[index].damage.clone();
                self.items[index].progress = self.step(&damage, has_failed).await;
                // If the storage or Raft has stopped during the step, all items become due, since
                // other actions apply to a failed node.
                self.reconsider_after_failure(has_failed);
                tokio::task::yield_now().await;
                continue;
            }
            self.show_status_between_steps();
            let step_is_due = async {
                match due {
                    Some(due) => world::sleep_until(due).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = reports.changed() => if changed.is_err() { return },
                changed = failure.changed() => {
                    if changed.is_err() { return }
                    self.reconsider_after_failure(has_failed);
                }
                () = step_is_due => {}
            }
        }
        // This is reached only with `repair = "off"`.
        self.node.state.set_status(RepairPhase::Idle, "");
        pending().await
    }

    /// If the node has restarted for a repair, waits until it has caught up, and records the repair
    /// as done. New damage ends the wait early, and the repair then does not count as done. Either
    /// way, the pending step is cleared from the stored repair record.
    async fn finish_after_restart(&mut self) {
        let former_id = match &self.record.pending {
            None => return,
            Some(Pending::Rejoin(former)) => Some(former.node_id),
            Some(_) => None,
        };
        let status = match former_id {
            Some(_) => "this node has joined again, and waits for its vote",
            None => "this node has started again, and catches up",
        };
        self.node.state.set_status(RepairPhase::Running, status);
        let mut reports = self.node.store.damage().subscribe();
        let is_repaired = tokio::select! {
            biased;
            _new_damage = reports.wait_for(|reports| !reports.is_empty()) => false,
            () = wait_until_caught_up(self.node, former_id) => true,
        };
        self.record.pending = None;
        // If this fails, the next start finishes the repair once more.
        drop(self.record.save(&self.node.disk).await);
        if is_repaired {
            self.node.trim_kept_files().await;
            let done = match former_id {
                Some(_) => "has replaced its former self",
                None => "has started again and caught up",
            };
            let damage = self.record.attempts.last().map_or("", |attempt| &attempt.damage);
            self.node.state.event(RepairStep::Repaired, &format!("this node {done} ({damage})"));
            self.node.buggify.note(|| NodeEvent::RepairDone);
        }
    }

    /// Makes the items match the current `reports` of damage. New damage gets an event, and its
    /// first step is due immediately.
    fn update_items(&mut self, reports: &[Damage]) {
        self.items.retain(|item| reports.contains(&item.damage));
        for damage in reports {
            if self.items.iter().all(|item| item.damage != *damage) {
                self.node.state.event(RepairStep::Found, &damage.to_string());
                let progress = Progress::due_in(Duration::ZERO);
                self.items.push(Item { damage: damage.clone(), progress });
            }
        }
    }

    /// Makes all items due immediately if the node has failed just now, and `had_failed` not
    /// before. A failed node may be allowed to restart where other steps were given up.
    fn reconsider_after_failure(&mut self, had_failed: bool) {
        if !had_failed && self.node.member.failure.borrow().is_some() {
            self.items.iter_mut().for_each(|item| item.progress = Progress::due_in(Duration::ZERO));
        }
    }

    /// The index of the item to work on next: the one that is due first. But damage to the store in
    /// memory holds up all others, since files are repaired from that store.
    fn next_item(&self) -> Option<usize> {
        if let Some(index) = self.items.iter().position(|item| item.damage.affects_store()) {
            return Some(index);
        }
        let due = |index: &usize| self.items[*index].progress.due();
        (0..self.items.len()).filter(|index| due(index).is_some()).min_by_key(due)
    }

    /// Sets the node's repair status while no step runs. It shows the most important item of
    /// damage: one that affects the store, or else one whose repair is under way, or else the
    /// first.
    fn show_status_between_steps(&self) {
        let store_item = self.items.iter().find(|item| item.damage.affects_store());
        let open = self.items.iter().find(|item| matches!(item.progress, Progress::Open { .. }));
        let state = &self.node.state;
        match store_item.or(open).or(self.items.first()).map(|item| &item.progress) {
            // Its last step has set the status already.
            Some(Progress::Open { .. }) => return,
            Some(Progress::Observed { what }) => state.set_status(RepairPhase::Observing, what),
            Some(Progress::GaveUp { why, .. }) => state.set_status(RepairPhase::GaveUp, why),
            None => state.set_status(RepairPhase::Idle, ""),
        };
    }

    /// Gathers the facts about `damage`, lets the policy choose the next step, and takes it.
    /// `has_failed` says whether the node's storage or Raft has stopped. Returns when to look at
    /// this damage again.
    async fn step(&mut self, damage: &Damage, has_failed: bool) -> Progress {
        let node = self.node;
        if !has_failed && node.is_file_gone(damage) {
            node.store.damage().resolve(damage);
            return Progress::due_in(Duration::ZERO);
        }
        // Checking a log segment closes (*seals*) it to further entries. That changes the node's
        // files, which only `repair = "on"` allows.
        let may_seal = node.mode == RepairMode::On;
        let is_segment_needed = match damage {
            Damage::Log(FileDamage { file, .. }) if !has_failed => tokio::select! {
                biased;
                () = memory_unusable(node) => return Progress::due_in(Duration::ZERO),
                is_needed = node.is_segment_needed(file, may_seal) => is_needed,
            },
            _ => false,
        };
        if matches!(damage, Damage::Diverged { .. })
            && let Some(leader) = node.member.leader()
        {
            // This store differs from the majority's. But the majority may be the side that has
            // lost committed writes, so this node's log is first compared with the leader's. If
            // they have forked, the fork is reported as separate damage, and this state must not be
            // replaced.
            Box::pin(LeaderLog { node, leader }.examine()).await;
            if node.store.damage().is_forked() {
                return Progress::due_in(WAIT_PAUSE);
            }
        }
        let may_be_only_copy = has_failed && !Box::pin(another_voter_has_the_state(node)).await;
        let facts = Facts { has_failed, may_be_only_copy, is_segment_needed, ..self.facts() };
        let step = next_step(damage, facts);
        self.take(step, damage, may_be_only_copy).await
    }

    /// Collects the facts from which the policy chooses the next repair step. `has_failed`,
    /// `may_be_only_copy` and `is_segment_needed` are left false, for the caller to fill in.
    fn facts(&self) -> Facts<'_> {
        let RunningNode { storage, store, peers, .. } = self.node;
        let snapshot_index = storage.snapshot().and_then(|info| info.last).map(|last| last.index);
        let matching_index = store.agreement().state.borrow().matching_index;
        let other_voters =
            peers.membership.borrow().voter_ids().filter(|id| *id != peers.node_id).count();
        Facts {
            attempts: &self.record.attempts,
            now_ms: world::wall_clock_ms(),
            has_failed: false,
            may_be_only_copy: false,
            other_voters,
            // Another voter had this node's hash at the snapshot's index or a later one.
            is_snapshot_confirmed: snapshot_index <= matching_index,
            is_segment_needed: false,
            is_value_compacted: self.is_value_compacted,
        }
    }

    /// Takes the `step` that the policy has chosen against `damage`, and shows it in the node's
    /// status. With `repair = "observe"`, an action is only reported. Returns when to look at this
    /// damage again.
    async fn take(&mut self, step: Step, damage: &Damage, may_be_only_copy: bool) -> Progress {
        let state = &self.node.state;
        match step {
            Step::Wait => {
                // The policy waits either because a restart could destroy the only copy of the
                // store, or because a forked log has yet to be compared with the leader's.
                let awaited =
                    if may_be_only_copy { "another voter with its state" } else { "the leader" };
                let text = format!("{damage}; this node waits for {awaited}");
                state.set_status(RepairPhase::Waiting, &text);
                Progress::due_in(WAIT_PAUSE)
            }
            Step::GiveUp(tried) => {
                let serves = if damage.affects_store() { "serves nothing" } else { "runs on" };
                let why = format!("{damage}, and {tried}; it {serves}, see {RUNBOOK}");
                state.enter(RepairPhase::GaveUp, RepairStep::GaveUp, &why);
                Progress::GaveUp { why, retry_at: Instant::now() + PAUSE_AFTER_GIVING_UP }
            }
            Step::Do(action, _grant) if self.node.mode != RepairMode::On => {
                let what = format!("{damage}; with repair = on it would {}", action.description());
                state.enter(RepairPhase::Observing, RepairStep::Observed, &what);
                Progress::Observed { what }
            }
            Step::Do(action, grant) => match self.attempt(damage, action, grant).await {
                Ok(pause) => Progress::due_in(pause),
                Err(error) => {
                    self.node.release_grant();
                    let what = action.description();
                    let why = with_causes(&error);
                    let text = format!("{damage}, and this node cannot {what}: {why}");
                    state.enter(RepairPhase::Waiting, RepairStep::Failed, &text);
                    Progress::due_in(PAUSE_AFTER_FAILURE)
                }
            },
        }
    }

    /// Prepares `action` against `damage`, and then carries it out. If a `grant` is named, the node
    /// must first get that permission to leave its cluster for the repair; a denial only postpones
    /// the action. Returns the pause before the next step.
    async fn attempt(
        &mut self,
        damage: &Damage,
        action: Action,
        grant: Option<RepairGrantKind>,
    ) -> io::Result<Duration> {
        let node = self.node;
        if action == Action::ReplaceState {
            // The new state needs room for two snapshots, and for one copy of the value files.
            // `ensure_room` doubles its argument, so the size of the value files is halved.
            let value_bytes = node.storage.value_files().live_bytes();
            let snapshot_bytes = node.storage.snapshot().map_or(0, |info| info.content_bytes);
            ensure_room(&node.disk, snapshot_bytes + value_bytes / 2).await?;
        }
        if let Some(kind) = grant
            && let Err(why) = node.acquire_grant(kind).await
        {
            let what = action.description();
            let text = format!("{damage}; this node waits for a grant to {what}: {why}");
            node.state.enter(RepairPhase::Waiting, RepairStep::Waiting, &text);
            // The pause is random, so that two members that have blocked each other do not do so
            // again.
            let jitter_ms = world::random_u64() % (GRANT_PAUSE_MS_MAX - GRANT_PAUSE_MS_MIN);
            return Ok(Duration::from_millis(GRANT_PAUSE_MS_MIN + jitter_ms));
        }
        if let Damage::Value(place) | Damage::NeededValue(place) = damage {
            // A copy of the damaged file is kept as evidence.
            node.keep_value_file(&place.file).await?;
            // Fetching values from peers changes nothing unless it succeeds, so it comes before
            // `record_attempt` and does not count towards the limit of attempts.
            if action == Action::FetchValues {
                if matches!(damage, Damage::NeededValue(_)) {
                    return Ok(self.fetch_needed_value(damage, &place.file).await);
                }
                Box::pin(fetch_damaged(node, &place.file)).await.map_err(io::Error::other)?;
            }
        }
        self.record_attempt(damage, action).await?;
        self.carry_out(damage, action).await?;
        Ok(Duration::ZERO)
    }

    /// Fetches the damaged values of `file` from peers, because a committed entry cannot be applied
    /// without one of them. If that fails, it notes whether a peer has compacted the value away,
    /// which decides the next step. The file itself is repaired later, since it is also reported as
    /// [`Damage::Value`]. Returns the pause before the next step.
    async fn fetch_needed_value(&mut self, damage: &Damage, file: &str) -> Duration {
        let fetched = Box::pin(fetch_damaged(self.node, file)).await;
        self.is_value_compacted = fetched.as_ref().is_err_and(|no_copy| no_copy.is_compacted);
        if let Err(no_copy) = fetched {
            let text = format!("{damage}, and {no_copy}; see {RUNBOOK}");
            self.node.state.enter(RepairPhase::Waiting, RepairStep::Waiting, &text);
            return NEEDED_VALUE_PAUSE;
        }
        self.node.store.damage().resolve(damage);
        Duration::ZERO
    }

    /// Stores on disk that `action` is about to begin, so that it counts towards the limit of
    /// attempts even after a crash. If it needs a restart, this also stores what the next start has
    /// to do.
    async fn record_attempt(&mut self, damage: &Damage, action: Action) -> io::Result<()> {
        assert!(
            self.record.pending.is_none(),
            "a repair begins only after the one before is complete"
        );
        assert_eq!(self.node.mode, RepairMode::On, "no other mode changes the node's files");
        let mut record = self.record.clone();
        record.add(action, &damage.to_string());
        record.pending = match action {
            Action::ReplaceState => Some(Pending::SetSnapshotAside),
            // If this node has seen two leaders in its current term, it cannot follow the second
            // one, and must move on to the next term when it starts.
            Action::ReplaceLog => Some(Pending::SetLogAside {
                leaves_term: self.node.member.append_guard.has_second_leader(),
            }),
            _ => action.stops_the_node().then_some(Pending::CatchUp),
        };
        record.save(&self.node.disk).await?;
        self.record = record;
        Ok(())
    }

    /// Carries out the recorded `action`. If it needs a restart, this asks for one and never
    /// returns. Otherwise it repairs the file from memory, unless the memory becomes unusable
    /// meanwhile.
    async fn carry_out(&mut self, damage: &Damage, action: Action) -> io::Result<()> {
        let node = self.node;
        let what = action.description();
        node.buggify.note(|| NodeEvent::RepairBegan { what });
        let text = format!("{damage}; this node is going to {what}");
        if action.stops_the_node() {
            assert!(self.record.pending.is_some(), "the next start knows how to go on");
            node.state.enter(RepairPhase::Running, RepairStep::Restarting, &text);
            node.state.restart.send_replace(true);
            return pending().await;
        }
        node.state.set_status(RepairPhase::Running, &text);
        let done = tokio::select! {
            biased;
            () = memory_unusable(node) => return Ok(()),
            done = Box::pin(node.repair_file(damage)) => done?,
        };
        // Only failed repairs of files count towards the limit of attempts, so this one is removed
        // from the record. If saving fails, it merely counts again after a restart.
        self.record.attempts.pop();
        drop(self.record.save(&node.disk).await);
        node.trim_kept_files().await;
        node.store.damage().resolve(damage);
        node.state.event(RepairStep::Repaired, &done);
        node.buggify.note(|| NodeEvent::RepairDone);
        Ok(())
    }
}
