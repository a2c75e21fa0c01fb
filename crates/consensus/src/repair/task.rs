//! The task that repairs a running node: it waits for damage, and takes the steps that
//! [`policy`](super::policy) chooses, one at a time. After a restart it completes the repair.

use std::{future::pending, io, sync::Arc, time::Duration};

use mainstay_world::{self as world, Buggify, with_causes};
use tokio::sync::watch;

use crate::{
    damage::{Damage, FileDamage},
    peer::message::PermitKind,
    read::ReadQueue,
    repair::{
        events::RepairStep,
        files::FileRepair,
        known_peers,
        mode::RepairMode,
        permit::Permits,
        policy::{Facts, RUNBOOK, Step, next_step},
        rebuild::ensure_room,
        record::{Action, Pending, RepairRecord},
        state::{RepairPhase, RepairState, RepairStatus},
        values::fetch_damaged,
    },
};

/// The longest pause before a permit is asked for again. It is random, so that two members that
/// have stood in each other's way do not again.
const PERMIT_PAUSE_MS_MAX: u64 = 2_000;
const PERMIT_PAUSE_MS_MIN: u64 = 200;

/// The pause after a step that has failed.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(20);

/// The pause before a value that an entry needs is asked for again.
const NEEDED_VALUE_PAUSE: Duration = Duration::from_secs(1);

/// The pause between two attempts to catch up after a restart.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);

/// The dependencies of the task.
pub(crate) struct RepairTask {
    pub(crate) mode: RepairMode,
    pub(crate) files: FileRepair,
    pub(crate) permits: Permits,
    pub(crate) reads: ReadQueue,
    /// Set when the storage or Raft has ended.
    pub(crate) failure: watch::Receiver<Option<String>>,
    pub(crate) buggify: Buggify,
}

/// The task and what it has done.
struct RepairLoop {
    task: RepairTask,
    state: Arc<RepairState>,
    record: RepairRecord,
    /// The unrepaired damage that has its event, and the last word on it if no step follows.
    known: Vec<(Damage, Option<RepairStatus>)>,
    /// See [`Facts::is_value_compacted`].
    is_value_compacted: bool,
}

impl RepairTask {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        let state = Arc::clone(&self.permits.state);
        let peers =
            known_peers::keep_current(Arc::clone(&state.history), self.permits.peers.clone());
        let record = state.at_start.clone();
        let mut leaving = self.permits.leaving.clone();
        let repairs =
            RepairLoop { task: self, state, record, known: Vec::new(), is_value_compacted: false }
                .run();
        tokio::select! {
            biased;
            _stops = leaving.wait_for(|leaving| *leaving) => {}
            () = peers => {}
            () = Box::pin(repairs) => {}
        }
    }

    /// Returns when the store is found wrong, or the node has failed: no file can be repaired from
    /// memory then.
    async fn interrupted(&self) {
        let mut failure = self.failure.clone();
        tokio::select! {
            biased;
            _damage = self.files.store.damage().store_damaged() => {}
            _failed = failure.wait_for(Option::is_some) => {}
        }
    }

    /// Returns when this node has all that its cluster has committed, and no voter contradicts it.
    /// A `former` member must have been replaced.
    async fn caught_up(&self, former: Option<u64>) {
        let mut membership = self.permits.peers.membership.clone();
        let store = &self.files.store;
        loop {
            let has_caught_up = self.reads.catch_up(None).await.is_ok();
            let is_replaced =
                former.is_none_or(|id| membership.borrow_and_update().get_node(&id).is_none());
            let applied = *store.applied_index().borrow();
            if has_caught_up && is_replaced && store.confirm(applied).await.is_ok() {
                return;
            }
            if !has_caught_up || is_replaced || membership.changed().await.is_err() {
                world::sleep(CATCH_UP_PAUSE).await;
            }
        }
    }
}

impl RepairLoop {
    async fn run(mut self) {
        self.complete().await;
        self.task.permits.release();
        let mut reports = self.task.files.store.damage().subscribe();
        let mut failure = self.task.failure.clone();
        while self.task.mode != RepairMode::Off {
            let damage = reports.borrow_and_update().clone();
            let has_failed = failure.borrow_and_update().is_some();
            let pause = match self.choose(&damage) {
                Some(damage) => Some(self.step(&damage, has_failed).await),
                None => None,
            };
            let retry = async {
                match pause {
                    Some(pause) => world::sleep(pause).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = reports.changed() => if changed.is_err() { return },
                changed = failure.changed() => {
                    if changed.is_err() { return }
                    // A restart may be left where other steps were not.
                    self.known.iter_mut().for_each(|(_damage, last_word)| *last_word = None);
                }
                () = retry => {}
            }
        }
        self.state.set_status(RepairPhase::Idle, "");
        pending().await
    }

    /// Completes the repair for which the node has started again, unless it finds new damage.
    async fn complete(&mut self) {
        let former = match &self.record.pending {
            None => return,
            Some(Pending::Rejoin(former)) => Some(former.node_id),
            Some(_) => None,
        };
        let (doing, done) = if former.is_some() {
            ("this node has joined again, and waits for its vote", "has replaced its former self")
        } else {
            ("this node has started again, and catches up", "has started again and caught up")
        };
        self.state.set_status(RepairPhase::Running, doing);
        let mut reports = self.task.files.store.damage().subscribe();
        let is_repaired = tokio::select! {
            biased;
            _again = reports.wait_for(|reports| !reports.is_empty()) => false,
            () = self.task.caught_up(former) => true,
        };
        self.record.pending = None;
        // If it fails, the next start completes the repair once more.
        drop(self.record.save(&self.task.files.disk).await);
        if is_repaired {
            let damage = self.record.attempts.last().map_or("", |attempt| &attempt.damage);
            self.state.event(RepairStep::Repaired, &format!("this node {done} ({damage})"));
            self.task.buggify.note("repair.done", || []);
        }
    }

    /// The damage to repair next. A wrong store comes first, since files are repaired from it.
    fn choose(&mut self, reports: &[Damage]) -> Option<Damage> {
        self.known.retain(|(known, _last_word)| reports.contains(known));
        for damage in reports {
            if self.known.iter().all(|(known, _last_word)| known != damage) {
                self.state.event(RepairStep::Found, &damage.to_string());
                self.known.push((damage.clone(), None));
            }
        }
        let of_store = self.known.iter().find(|(damage, _last_word)| damage.affects_store());
        // A value may wait long for a copy, and must not hold up the other files.
        let open = self.known.iter().filter(|(_damage, last_word)| last_word.is_none());
        let open = open.min_by_key(|(damage, _last_word)| matches!(damage, Damage::Value(_)));
        match of_store.or(open).or(self.known.first()) {
            Some((damage, None)) => return Some(damage.clone()),
            Some((_damage, Some(status))) => self.state.set_status(status.phase, &status.text),
            None => self.state.set_status(RepairPhase::Idle, ""),
        };
        None
    }

    /// Takes the next step against `damage`; returns the pause before another.
    async fn step(&mut self, damage: &Damage, has_failed: bool) -> Duration {
        let files = &self.task.files;
        if !has_failed && files.is_gone(damage) {
            files.store.damage().resolve(damage);
            return Duration::ZERO;
        }
        let is_on = self.task.mode == RepairMode::On;
        let is_segment_needed = match damage {
            Damage::Log(FileDamage { file, .. }) if !has_failed => tokio::select! {
                biased;
                () = self.task.interrupted() => return Duration::ZERO,
                is_needed = files.is_segment_needed(file, is_on) => is_needed,
            },
            _ => false,
        };
        match next_step(damage, self.facts(has_failed, is_segment_needed)) {
            Step::GiveUp(tried) => {
                let serves = if damage.affects_store() { "serves nothing" } else { "runs on" };
                let text = format!("{damage}, and {tried}; it {serves}, see {RUNBOOK}");
                self.conclude(damage, RepairPhase::GaveUp, RepairStep::GaveUp, text)
            }
            Step::Do(action, _permit) if !is_on => {
                let text = format!("{damage}; with repair = on it would {}", action.description());
                self.conclude(damage, RepairPhase::Observing, RepairStep::Observed, text)
            }
            Step::Do(action, permit) => {
                self.attempt(damage, action, permit).await.unwrap_or_else(|error| {
                    self.task.permits.release();
                    let (what, why) = (action.description(), with_causes(&error));
                    let text = format!("{damage}, and this node cannot {what}: {why}");
                    self.state.enter(RepairPhase::Waiting, RepairStep::Failed, &text);
                    PAUSE_AFTER_FAILURE
                })
            }
        }
    }

    fn facts(&self, has_failed: bool, is_segment_needed: bool) -> Facts<'_> {
        let (files, peers) = (&self.task.files, &self.task.permits.peers);
        let snapshot = files.storage.snapshot().and_then(|info| info.last).map(|last| last.index);
        Facts {
            attempts: &self.record.attempts,
            now_ms: world::wall_clock_ms(),
            has_failed,
            other_voters: peers
                .membership
                .borrow()
                .voter_ids()
                .filter(|id| *id != peers.node_id)
                .count(),
            is_snapshot_confirmed: snapshot
                <= files.store.agreement().state.borrow().seconded_index,
            is_segment_needed,
            is_value_compacted: self.is_value_compacted,
        }
    }

    /// Ends the repair of `damage` without success.
    fn conclude(
        &mut self,
        damage: &Damage,
        phase: RepairPhase,
        step: RepairStep,
        text: String,
    ) -> Duration {
        self.state.enter(phase, step, &text);
        if let Some((_damage, last_word)) = self.known.iter_mut().find(|it| it.0 == *damage) {
            *last_word = Some(RepairStatus { phase, text });
        }
        Duration::ZERO
    }

    /// Lets applying go on. The same value is reported as [`Damage::Value`], too, whose repair
    /// takes the snapshot. Returns the pause before the next step.
    async fn fetch_needed_value(&mut self, damage: &Damage, file: &str) -> Duration {
        let store = &self.task.files.store;
        let fetched = Box::pin(fetch_damaged(store, &self.task.permits.peers, file)).await;
        self.is_value_compacted = fetched.is_err_and(|no_copy| no_copy.is_compacted);
        if let Err(no_copy) = fetched {
            let text = format!("{damage}, and {no_copy}; see {RUNBOOK}");
            self.state.enter(RepairPhase::Waiting, RepairStep::Waiting, &text);
            return NEEDED_VALUE_PAUSE;
        }
        store.damage().resolve(damage);
        Duration::ZERO
    }

    /// Does `action` if it is permitted; returns the pause before the next step.
    async fn attempt(
        &mut self,
        damage: &Damage,
        action: Action,
        permit: Option<PermitKind>,
    ) -> io::Result<Duration> {
        let files = &self.task.files;
        let what = action.description();
        if action == Action::ReplaceState {
            // The old value files stay until the new state is complete, and are not kept afterwards.
            let cold_bytes = files.store.read(mainstay_kv::Store::cold_value_bytes);
            let snapshot_bytes = files.storage.snapshot().map_or(0, |info| info.bytes);
            ensure_room(&files.disk, snapshot_bytes + cold_bytes / 2).await?;
        }
        if let Some(kind) = permit
            && let Err(why) = self.task.permits.acquire(kind, &files.directory.name).await
        {
            let text = format!("{damage}; this node waits for a permit to {what}: {why}");
            self.state.enter(RepairPhase::Waiting, RepairStep::Waiting, &text);
            let spread = world::random_u64() % (PERMIT_PAUSE_MS_MAX - PERMIT_PAUSE_MS_MIN);
            return Ok(Duration::from_millis(PERMIT_PAUSE_MS_MIN + spread));
        }
        if let Damage::Value(FileDamage { file, .. })
        | Damage::NeededValue(FileDamage { file, .. }) = damage
        {
            files.keep_value_file(file).await?;
        }
        // Fetching is no attempt that counts: it changes nothing unless it succeeds.
        match (action, damage) {
            (Action::FetchValues, Damage::NeededValue(place)) => {
                return Ok(self.fetch_needed_value(damage, &place.file).await);
            }
            (Action::FetchValues, Damage::Value(place)) => {
                let fetched = fetch_damaged(&files.store, &self.task.permits.peers, &place.file);
                Box::pin(fetched).await.map_err(io::Error::other)?;
            }
            _ => {}
        }
        let mut record = self.record.clone();
        record.add(action, &damage.to_string());
        record.pending = match action {
            Action::ReplaceState => Some(Pending::SetSnapshotAside),
            _ => action.stops_the_node().then_some(Pending::CatchUp),
        };
        record.save(&files.disk).await?;
        self.record = record;
        // Notes the action.
        self.task.buggify.note("repair.began", || [action as u64]);
        let text = format!("{damage}; this node is going to {what}");
        if action.stops_the_node() {
            self.state.enter(RepairPhase::Running, RepairStep::Restarting, &text);
            self.state.restart.send_replace(true);
            return pending().await;
        }
        self.state.set_status(RepairPhase::Running, &text);
        let done = tokio::select! {
            biased;
            () = self.task.interrupted() => return Ok(Duration::ZERO),
            done = Box::pin(files.repair(damage)) => done?,
        };
        files.store.damage().resolve(damage);
        self.state.event(RepairStep::Repaired, &done);
        self.task.buggify.note("repair.done", || []);
        Ok(Duration::ZERO)
    }
}
