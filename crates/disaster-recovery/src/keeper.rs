//! Keeps a cluster's archive up to date.
//!
//! Every node runs it. The leader writes a segment a second, with the entries that were applied
//! since the last one. The other nodes poll the end of the chain every few seconds: they keep their
//! log from there on, and continue after it when they become leader.
//!
//! A segment is written with a create-only put. If its number is taken, by another node or by an
//! earlier put of this node whose answer was lost, that segment is read and the next one continues
//! after it. So the chain is correct even if a deposed leader still writes; whatever it writes is
//! committed.
//!
//! Between two segments nothing may be missing. The leader may lack the next entries, because it
//! was sent a snapshot instead, so a follower writes them when the chain stalls. If no node has
//! them, a new base closes the gap.
//!
//! The write gate learns from here what the chain holds, and that it has no END. While an
//! acknowledgement waits for that, segments follow each other at once. At a standby, all nodes only
//! read the chain.

mod writing;

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{AppliedLogError, ArchiveFloor, Consensus, GateFacts, Role};
use mainstay_kv::{Site, SiteRole};
use mainstay_resilience::Backoff;
use mainstay_storage::{Identity, LogPosition};
use mainstay_world::{self as world, Buggify, Instant, JoinHandle, ObjectStore, with_causes};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{
    Archive, ArchiveError,
    base_writer::{BaseError, BaseWriter},
    digest::Digest,
    housekeeping::{Bases, Housekeeping},
    marks::Marks,
    point::Point,
    retention::RetentionRule,
    segment::Segment,
    status::ArchiveStatus,
    tail::Tail,
    writer::writer,
};

/// The time between two segments, and between two checks for newly applied entries.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often a node polls the end of the chain, unless the write gate depends on it.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

/// The time between two rounds of housekeeping.
const HOUSE_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// The time until the next round after a failed one: a standby may be waiting for the first base.
const HOUSE_RETRY: Duration = Duration::from_secs(10);

/// The shortest time between two turns, which bounds the number of segments.
const TURN_MIN: Duration = Duration::from_millis(5);

/// The first pause after a failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The longest pause between attempts while the archive cannot be used.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time to archive the last entries when the node stops.
pub(crate) const LAST_DEADLINE: Duration = Duration::from_secs(5);

/// The dependencies and settings of an archiver.
pub struct ArchiverTask {
    /// The node's consensus handle.
    pub consensus: Consensus,
    /// Where the archive is.
    pub store: Arc<dyn ObjectStore>,
    /// The floor that `consensus` was started with.
    pub floor: ArchiveFloor,
    /// How long archived objects are kept.
    pub retention: RetentionRule,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// What the task publishes.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) status: ArchiveStatus,
    pub(crate) tail: Option<Tail>,
}

/// Why nothing was archived; the next attempt follows soon.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("no base can be archived")]
    Base(#[from] BaseError),
    #[error("the log cannot be archived")]
    Log(#[source] AppliedLogError),
    #[error(
        "the archive holds another history: its segment {number} ends with {theirs}, where this \
         node's log has {ours}. Two clusters with the same id are running; stop one of them, or \
         give this one another archive"
    )]
    OtherHistory { number: u64, theirs: LogPosition, ours: LogPosition },
    #[error("segment {number} of the archive does not follow the one before it")]
    BrokenChain { number: u64 },
    #[error("another node is writing segment {number} at this moment")]
    Conflict { number: u64 },
}

/// The state of the task.
pub(crate) struct Keeper {
    consensus: Consensus,
    store: Arc<dyn ObjectStore>,
    floor: ArchiveFloor,
    retention: RetentionRule,
    buggify: Buggify,
    marks: Marks,
    bases: BaseWriter,
    publish: watch::Sender<State>,
    /// The site as of the beginning of this turn.
    site: Arc<Site>,
    /// The end of the chain, as far as it is known.
    tail: Option<Tail>,
    /// When the end of the chain was last read, and whether this node was the leader then.
    looked_at: Option<(Instant, bool)>,
    /// Whether the store is known to support create-only puts.
    is_checked: bool,
    /// The base from which the next segment continues, if it cannot continue from the tail.
    base: Option<Point>,
    /// The number of the newest segment, and since when the chain has stalled there with writes
    /// waiting.
    stalled: Option<(u64, Instant)>,
    /// Whether this node archives in place of the leader, until the chain has caught up.
    stands_in: bool,
    /// When this node last wrote a segment.
    written_at: Option<Instant>,
    house: Option<JoinHandle<Result<Bases, BaseError>>>,
    /// When the next round is due; `None` if it is due immediately.
    house_at: Option<Instant>,
}

impl Keeper {
    pub(crate) fn new(
        task: ArchiverTask,
        bases: BaseWriter,
        publish: watch::Sender<State>,
    ) -> Self {
        let ArchiverTask { consensus, store, floor, retention, buggify } = task;
        Self {
            marks: Marks::new(consensus.follow()),
            consensus,
            store,
            floor,
            retention,
            buggify,
            bases,
            publish,
            site: Arc::default(),
            tail: None,
            looked_at: None,
            is_checked: false,
            base: None,
            stalled: None,
            stands_in: false,
            written_at: None,
            house: None,
            house_at: None,
        }
    }

    /// Archives until it is told to stop.
    pub(crate) async fn run(mut self, mut stopping: watch::Receiver<bool>) {
        let mut backoff = None;
        while !*stopping.borrow() {
            let (started, mut leader) = (Instant::now(), self.consensus.status_changes());
            let pause = match self.turn().await {
                Ok(pause) => {
                    backoff = None;
                    self.note_success();
                    pause
                }
                Err(failure) => {
                    (self.stalled, self.stands_in) = (None, false);
                    self.note_failure(&failure);
                    let backoff = backoff.get_or_insert_with(|| Backoff::new(PAUSE_MIN, PAUSE_MAX));
                    backoff.wait(world::random_u64())
                }
            };
            if !pause.is_zero() {
                tokio::select! {
                    biased;
                    _stopping = stopping.changed() => {}
                    true = leader.changed() => {}
                    () = self.wanted(), if backoff.is_none() => {}
                    () = world::sleep(pause) => {}
                }
                if started.elapsed() < TURN_MIN {
                    world::sleep_until(started + TURN_MIN).await;
                }
            }
        }
        let last = async { while matches!(self.turn().await, Ok(pause) if pause.is_zero()) {} };
        // The remaining entries are archived by the next leader, or after the next start.
        let _complete = world::timeout(LAST_DEADLINE, last).await;
    }

    /// Returns when the role of the site has changed, or an acknowledgement waits for this node.
    async fn wanted(&self) {
        let (mut site, mut gate) = (self.consensus.site_changes(), self.consensus.gate().changes());
        let archives = self.publish.borrow().status.archives;
        tokio::select! {
            biased;
            _changed = site.wait_for(|site| site.changes != self.site.changes) => {}
            _awaited = gate.wait_for(GateFacts::is_awaited), if archives => {}
        }
    }

    /// Whether the chain is this site's, and not that of its primary.
    fn is_own_chain(&self) -> bool {
        matches!(self.site.role, SiteRole::Primary | SiteRole::Closed(_))
    }

    /// Collects the newly applied points, and resets the state if the site has another chain.
    /// Returns the identity to write into the chain's objects; `None` while there is no chain.
    fn catch_up(&mut self) -> Option<Identity> {
        self.marks.collect();
        // Read the site after the marks, so that it reflects every site change that precedes a
        // mark.
        self.site = self.consensus.site();
        let awaits_chain =
            self.site.is_primary() && !self.consensus.gate().rules().is_primary(&self.site);
        let identity = writer(&self.consensus, &self.site).filter(|_own| !awaits_chain)?;
        let chain = identity.cluster_id;
        if self.publish.borrow().status.chain != chain {
            (self.tail, self.looked_at, self.written_at) = (None, None, None);
            (self.house, self.house_at, self.stalled) = (None, None, None);
            self.base = self.site.opened_at.map(Point::from);
            self.publish.send_modify(|state| {
                let ArchiveStatus { failures, gaps, .. } = state.status;
                let status = ArchiveStatus { chain, failures, gaps, ..ArchiveStatus::default() };
                *state = State { status, tail: None };
            });
        }
        if let Some(newest) = self.marks.newest().filter(|_newest| !self.is_own_chain()) {
            self.floor.note_archived(newest.position.index);
        }
        Some(identity)
    }

    fn tell_gate(&self, change: impl FnOnce(&mut GateFacts)) {
        self.consensus.gate().note(self.site.chain.epoch, change);
    }

    /// Notes that the end of the chain was read by a call that began `at`.
    fn note_look(&mut self, at: Instant) {
        self.looked_at = Some((at, self.publish.borrow().status.archives));
        self.tell_gate(|facts| facts.contact_at = Some(at));
    }

    /// Does what is due; returns the time until the next turn.
    async fn turn(&mut self) -> Result<Duration, Failure> {
        let started = Instant::now();
        let Some(identity) = self.catch_up() else { return Ok(INTERVAL) };
        let archive = Archive::new(Arc::clone(&self.store), identity.cluster_id);
        // A failed call is retried in the next turn.
        let archive = archive.without_patience();
        let leads = self.consensus.standing().role == Role::Leader && self.is_own_chain();
        let is_needed =
            self.is_own_chain() && self.consensus.gate().needs_contact(self.site.chain.epoch);
        let enough = if is_needed { INTERVAL } else { FOLLOW_INTERVAL };
        self.publish.send_modify(|state| {
            state.status.archives = leads;
            state.status.waiting_since.take_if(|_since| !leads);
        });
        if self.looked_at.is_some_and(|(_at, led)| led != leads) {
            // A new leader reads the end of the chain at once, and a deposed one stops writing.
            (self.looked_at, self.house_at) = (None, None);
        }
        let is_known = self.looked_at.is_some_and(|(at, _led)| at.elapsed() < enough);
        if !is_known {
            self.look(&archive).await?;
            self.note_look(started);
        }
        self.keep_house(identity, leads && self.site.is_primary() && !self.has_ended()).await?;
        if self.has_ended() || !self.is_own_chain() || !self.has_turn_to_write(leads) {
            return Ok(INTERVAL);
        }
        if self.marks.newest().is_none_or(|newest| newest.sequence == 0) {
            // A new cluster has nothing to take a snapshot of before its settings are applied.
            return Ok(PAUSE_MIN);
        }
        if !self.is_checked {
            archive.check_create_only().await?;
            self.is_checked = true;
        }
        self.archive_next(&archive, identity, started).await
    }

    /// Reads the end of the chain.
    async fn look(&mut self, archive: &Archive) -> Result<(), Failure> {
        let known = self.tail.as_ref().map_or(0, |tail| tail.number);
        if let Some(newest) = archive.newest_segment(known).await?
            && let Some((segment, digest)) = archive.segment(newest).await?
        {
            self.adopt(&segment, digest)?;
        }
        Ok(())
    }

    /// Adopts a segment as the end of the chain.
    fn adopt(&mut self, segment: &Segment, digest: Digest) -> Result<(), Failure> {
        let (number, theirs) = (segment.number, segment.to.position);
        let follows = self
            .tail
            .as_ref()
            .is_none_or(|tail| tail.number + 1 != number || tail.digest == segment.previous);
        if !follows {
            return Err(Failure::BrokenChain { number });
        }
        // Entries that this node has not applied may still be replaced by what is archived.
        let is_applied = self.is_own_chain()
            && segment.end().is_none()
            && self.consensus.standing().applied >= Some(theirs.index);
        let storage = self.consensus.storage().filter(|_storage| is_applied);
        if let Some(ours) = storage.and_then(|storage| storage.position_at(theirs.index))
            && ours != theirs
        {
            return Err(Failure::OtherHistory { number, theirs, ours });
        }
        let tail = Tail::of(segment, digest);
        if self.is_own_chain() {
            self.floor.note_archived(theirs.index);
            self.tell_gate(|facts| {
                facts.archived = facts.archived.max(tail.to.sequence);
                facts.has_ended = tail.end.is_some();
            });
        }
        self.base = None;
        self.tail = Some(tail.clone());
        self.publish.send_modify(|state| {
            state.status.newest_segment = tail.number;
            state.status.newest = Some(tail.to);
            state.status.end = tail.end.clone();
            state.tail = Some(tail);
        });
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.tail.as_ref().is_some_and(|tail| tail.end.is_some())
    }

    /// Starts a round of housekeeping when it is due, and collects the result of the last one.
    async fn keep_house(&mut self, identity: Identity, may_write: bool) -> Result<(), Failure> {
        if let Some(house) = self.house.take_if(|house| house.is_finished()) {
            match house.await {
                Ok(Ok(bases)) => self.publish.send_modify(|state| {
                    state.status.oldest = bases.oldest;
                    state.status.newest_base = bases.newest;
                }),
                Ok(Err(error)) => {
                    self.house_at = self.house_at.map(|_due| Instant::now() + HOUSE_RETRY);
                    return Err(error.into());
                }
                // The node is stopping.
                Err(_cancelled) => {}
            }
        }
        let is_due = self.house_at.is_none_or(|due| Instant::now() >= due);
        if let Some(tail) = self.tail.clone().filter(|_tail| is_due && self.house.is_none()) {
            self.house_at = Some(Instant::now() + HOUSE_INTERVAL);
            let round = Housekeeping {
                archive: Archive::new(Arc::clone(&self.store), identity.cluster_id),
                written_by: identity,
                may_write,
                earlier_chains: self.site.earlier_chains.clone(),
                tail,
                bases: self.bases.clone(),
                rule: self.retention,
                buggify: self.buggify.clone(),
            };
            self.house = Some(world::spawn(round.run()));
        }
        Ok(())
    }

    fn note_success(&self) {
        let is_over = self.publish.send_if_modified(|state| state.status.trouble.take().is_some());
        if is_over {
            info!(archive = self.store.place(), "the archive can be used again");
        }
    }

    fn note_failure(&self, failure: &Failure) {
        let why = with_causes(failure);
        self.publish.send_modify(|state| {
            if state.status.trouble.is_none() {
                warn!(%why, "the archive falls behind; the log is kept and archived later");
            }
            state.status.failures += 1;
            state.status.trouble = Some(why);
            if state.status.archives {
                state.status.waiting_since.get_or_insert_with(Instant::now);
            }
        });
    }
}
