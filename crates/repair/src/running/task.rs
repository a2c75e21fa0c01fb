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
        files::FileRepair,
        lost_writes::LeaderLog,
        only_copy::another_voter_has_the_state,
        policy::{Facts, Step, next_step},
        values::fetch_damaged,
    },
    start::rebuild::ensure_room,
    state::{RepairPhase, RepairState},
};

/// The longest pause before a grant is asked for again. It is random, so that two members that
/// have stood in each other's way do not again.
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

/// The node that is repaired.
pub(crate) struct RepairTask {
    node: RunningNode,
}

/// The task and what it has done.
struct RepairLoop {
    task: RepairTask,
    state: Arc<RepairState>,
    record: RepairRecord,
    /// The unrepaired damage that has its event.
    known: Vec<(Damage, Progress)>,
    /// See [`Facts::is_value_compacted`].
    is_value_compacted: bool,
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
    fn due_in(pause: Duration) -> Self {
        Self::Open { due: Instant::now() + pause }
    }

    const fn due(&self) -> Option<Instant> {
        match *self {
            Self::Open { due } | Self::GaveUp { retry_at: due, .. } => Some(due),
            Self::Observed { .. } => None,
        }
    }
}

impl RepairTask {
    pub(crate) const fn new(node: RunningNode) -> Self {
        Self { node }
    }

    const fn files(&self) -> FileRepair<'_> {
        FileRepair { node: &self.node }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        let state = Arc::clone(&self.node.state);
        let peers = known_peers::keep_current(Arc::clone(&state.history), self.node.peers.clone());
        let record = state.at_start.clone();
        let mut leaving = self.node.member.leaving.clone();
        let node = self.node.clone();
        let mut reports = self.node.store.damage().subscribe();
        let files = FileRepair { node: &node };
        let repairs =
            RepairLoop { task: self, state, record, known: Vec::new(), is_value_compacted: false };
        let repairs = async {
            // A loss ends the repair that is in progress, too.
            tokio::select! {
                biased;
                () = async { drop(reports.wait_for(|reports| matches!(reports.first(), Some(Damage::LostWrites(_)))).await) } => {}
                () = repairs.run() => {}
            }
            keep_lost_writes(&node).await;
        };
        tokio::select! {
            biased;
            _stops = leaving.wait_for(|leaving| *leaving) => {}
            () = peers => {}
            () = files.count_kept_files() => {}
            () = Box::pin(repairs) => {}
        }
    }

    /// Returns when the store is found wrong, or the node has failed: no file can be repaired from
    /// memory then.
    async fn interrupted(&self) {
        let mut failure = self.node.member.failure.clone();
        tokio::select! {
            biased;
            _damage = self.node.store.damage().store_damaged() => {}
            _failed = failure.wait_for(Option::is_some) => {}
        }
    }

    /// Returns when this node has all that its cluster has committed, and no voter contradicts it.
    /// A `former` member must have been replaced.
    async fn caught_up(&self, former: Option<u64>) {
        let mut members = self.node.peers.membership.clone();
        let store = &self.node.store;
        loop {
            let has_caught_up = self.node.member.catch_up().await.is_ok();
            let is_replaced =
                former.is_none_or(|id| members.borrow_and_update().record(id).is_none());
            let applied = *store.applied_index().borrow();
            if has_caught_up && is_replaced && store.confirm(applied).await.is_ok() {
                return;
            }
            if !has_caught_up || is_replaced || members.changed().await.is_err() {
                world::sleep(CATCH_UP_PAUSE).await;
            }
        }
    }
}

/// Records the loss that this node has proven, so that no later start gives up its files.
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

impl RepairLoop {
    async fn run(mut self) {
        self.complete().await;
        self.task.node.grants().release();
        let mut reports = self.task.node.store.damage().subscribe();
        let mut failure = self.task.node.member.failure.clone();
        while self.task.node.mode != RepairMode::Off {
            self.follow(&reports.borrow_and_update().clone());
            let has_failed = failure.borrow_and_update().is_some();
            let next = self.next();
            if let Some((at, _due)) = next.filter(|(_at, due)| *due <= Instant::now()) {
                let damage = self.known[at].0.clone();
                self.known[at].1 = self.step(&damage, has_failed).await;
                self.note_failure(has_failed);
                tokio::task::yield_now().await;
                continue;
            }
            self.show_rest();
            let retry = async {
                match next {
                    Some((_at, due)) => world::sleep_until(due).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = reports.changed() => if changed.is_err() { return },
                changed = failure.changed() => {
                    if changed.is_err() { return }
                    self.note_failure(has_failed);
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
        let mut reports = self.task.node.store.damage().subscribe();
        let is_repaired = tokio::select! {
            biased;
            _again = reports.wait_for(|reports| !reports.is_empty()) => false,
            () = self.task.caught_up(former) => true,
        };
        self.record.pending = None;
        // If it fails, the next start completes the repair once more.
        drop(self.record.save(&self.task.node.disk).await);
        if is_repaired {
            self.task.files().trim_kept_files().await;
            let damage = self.record.attempts.last().map_or("", |attempt| &attempt.damage);
            self.state.event(RepairStep::Repaired, &format!("this node {done} ({damage})"));
            self.task.node.buggify.note(|| NodeEvent::RepairDone);
        }
    }

    /// Brings the list up to date with the `reports`.
    fn follow(&mut self, reports: &[Damage]) {
        self.known.retain(|(known, _progress)| reports.contains(known));
        for damage in reports {
            if self.known.iter().all(|(known, _progress)| known != damage) {
                self.state.event(RepairStep::Found, &damage.to_string());
                self.known.push((damage.clone(), Progress::due_in(Duration::ZERO)));
            }
        }
    }

    /// Once the node has failed, a restart may be left where other steps were not.
    fn note_failure(&mut self, had_failed: bool) {
        if !had_failed && self.task.node.member.failure.borrow().is_some() {
            self.known.iter_mut().for_each(|item| item.1 = Progress::due_in(Duration::ZERO));
        }
    }

    /// The item whose step is next, and when it is due. A wrong store excludes all others, since
    /// files are repaired from it.
    fn next(&self) -> Option<(usize, Instant)> {
        let of_store = self.known.iter().position(|(damage, _progress)| damage.affects_store());
        let items = self.known.iter().enumerate();
        let items = items.filter(|(at, _item)| of_store.is_none_or(|only| only == *at));
        items.filter_map(|(at, item)| Some((at, item.1.due()?))).min_by_key(|(_at, due)| *due)
    }

    /// Sets the status while no step runs. An item that waits has set it already.
    fn show_rest(&self) {
        let of_store = self.known.iter().find(|(damage, _progress)| damage.affects_store());
        let open = self.known.iter().find(|item| matches!(item.1, Progress::Open { .. }));
        match of_store.or(open).or(self.known.first()).map(|(_damage, progress)| progress) {
            Some(Progress::Open { .. }) => false,
            Some(Progress::Observed { what }) => {
                self.state.set_status(RepairPhase::Observing, what)
            }
            Some(Progress::GaveUp { why, .. }) => self.state.set_status(RepairPhase::GaveUp, why),
            None => self.state.set_status(RepairPhase::Idle, ""),
        };
    }

    /// Takes the next step against `damage`.
    async fn step(&mut self, damage: &Damage, has_failed: bool) -> Progress {
        let files = self.task.files();
        if !has_failed && files.is_gone(damage) {
            files.node.store.damage().resolve(damage);
            return Progress::due_in(Duration::ZERO);
        }
        let is_on = self.task.node.mode == RepairMode::On;
        let is_segment_needed = match damage {
            Damage::Log(FileDamage { file, .. }) if !has_failed => tokio::select! {
                biased;
                () = self.task.interrupted() => return Progress::due_in(Duration::ZERO),
                is_needed = files.is_segment_needed(file, is_on) => is_needed,
            },
            _ => false,
        };
        let leader = self.task.node.member.leader();
        if let (Damage::Diverged { .. }, Some(leader)) = (damage, leader) {
            // The majority may be the side that has lost writes.
            Box::pin(LeaderLog { node: &self.task.node, leader }.examine()).await;
            if self.task.node.store.damage().is_forked() {
                return Progress::due_in(WAIT_PAUSE);
            }
        }
        let may_be_only_copy =
            has_failed && !Box::pin(another_voter_has_the_state(&self.task.node)).await;
        match next_step(
            damage,
            Facts { has_failed, may_be_only_copy, is_segment_needed, ..self.facts() },
        ) {
            Step::Wait => {
                let awaited =
                    if may_be_only_copy { "another voter with its state" } else { "the leader" };
                self.state.set_status(
                    RepairPhase::Waiting,
                    &format!("{damage}; this node waits for {awaited}"),
                );
                Progress::due_in(WAIT_PAUSE)
            }
            Step::GiveUp(tried) => {
                let serves = if damage.affects_store() { "serves nothing" } else { "runs on" };
                let why = format!("{damage}, and {tried}; it {serves}, see {RUNBOOK}");
                self.state.enter(RepairPhase::GaveUp, RepairStep::GaveUp, &why);
                Progress::GaveUp { why, retry_at: Instant::now() + PAUSE_AFTER_GIVING_UP }
            }
            Step::Do(action, _grant) if !is_on => {
                let what = format!("{damage}; with repair = on it would {}", action.description());
                self.state.enter(RepairPhase::Observing, RepairStep::Observed, &what);
                Progress::Observed { what }
            }
            Step::Do(action, grant) => {
                let attempt = self.attempt(damage, action, grant).await;
                Progress::due_in(attempt.unwrap_or_else(|error| {
                    self.task.node.grants().release();
                    let what = action.description();
                    let why = with_causes(&error);
                    let text = format!("{damage}, and this node cannot {what}: {why}");
                    self.state.enter(RepairPhase::Waiting, RepairStep::Failed, &text);
                    PAUSE_AFTER_FAILURE
                }))
            }
        }
    }

    /// The facts that are known without waiting, for a node that has not failed.
    fn facts(&self) -> Facts<'_> {
        let files = self.task.files();
        let snapshot =
            files.node.storage.snapshot().and_then(|info| info.last).map(|last| last.index);
        let peers = &self.task.node.peers;
        Facts {
            attempts: &self.record.attempts,
            now_ms: world::wall_clock_ms(),
            has_failed: false,
            may_be_only_copy: false,
            other_voters: peers
                .membership
                .borrow()
                .voter_ids()
                .filter(|id| *id != peers.node_id)
                .count(),
            is_snapshot_confirmed: snapshot
                <= files.node.store.agreement().state.borrow().matching_index,
            is_segment_needed: false,
            is_value_compacted: self.is_value_compacted,
        }
    }

    /// Lets applying go on. The same value is reported as [`Damage::Value`], too, whose repair
    /// takes the snapshot. Returns the pause before the next step.
    async fn fetch_needed_value(&mut self, damage: &Damage, file: &str) -> Duration {
        let store = &self.task.node.store;
        let fetched = Box::pin(fetch_damaged(&self.task.node, file)).await;
        self.is_value_compacted = fetched.as_ref().is_err_and(|no_copy| no_copy.is_compacted);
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
        grant: Option<RepairGrantKind>,
    ) -> io::Result<Duration> {
        let files = self.task.files();
        let what = action.description();
        if action == Action::ReplaceState {
            // The old value files stay until the new state is complete, and are not kept afterwards.
            let cold_bytes = files.node.storage.value_files().live_bytes();
            let snapshot_bytes = files.node.storage.snapshot().map_or(0, |info| info.content_bytes);
            ensure_room(&files.node.disk, snapshot_bytes + cold_bytes / 2).await?;
        }
        if let Some(kind) = grant
            && let Err(why) = self.task.node.grants().acquire(kind).await
        {
            let text = format!("{damage}; this node waits for a grant to {what}: {why}");
            self.state.enter(RepairPhase::Waiting, RepairStep::Waiting, &text);
            let spread = world::random_u64() % (GRANT_PAUSE_MS_MAX - GRANT_PAUSE_MS_MIN);
            return Ok(Duration::from_millis(GRANT_PAUSE_MS_MIN + spread));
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
                let fetched = fetch_damaged(files.node, &place.file);
                Box::pin(fetched).await.map_err(io::Error::other)?;
            }
            _ => {}
        }
        assert!(self.record.loss().is_none(), "files with lost writes are never repaired");
        assert!(
            self.record.pending.is_none(),
            "a repair begins only after the one before is complete"
        );
        let mut record = self.record.clone();
        record.add(action, &damage.to_string());
        record.pending = match action {
            Action::ReplaceState => Some(Pending::SetSnapshotAside),
            Action::ReplaceLog => Some(Pending::SetLogAside {
                leaves_term: files.node.member.append_guard.has_second_leader(),
            }),
            _ => action.stops_the_node().then_some(Pending::CatchUp),
        };
        record.save(&files.node.disk).await?;
        self.record = record;
        self.task.node.buggify.note(|| NodeEvent::RepairBegan { what });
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
        self.record.attempts.pop();
        // If it fails, this attempt counts as a failure after a restart.
        drop(self.record.save(&files.node.disk).await);
        files.trim_kept_files().await;
        files.node.store.damage().resolve(damage);
        self.state.event(RepairStep::Repaired, &done);
        self.task.node.buggify.note(|| NodeEvent::RepairDone);
        Ok(Duration::ZERO)
    }
}
