//! Keeps a cluster's archive up to date.
//!
//! Every node runs it. The leader writes a segment a second, with the entries that were applied
//! since the last one. The other nodes poll the end of the chain every few seconds: they keep their
//! log from there on, and continue after it when they become leader.
//!
//! A segment is written with a create-only put. If its number is taken, by another node or by an
//! earlier put of this node whose response was lost, that segment is read and the next one continues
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
//!
//! ```text
//! state          the explicit states of the loop, and their transitions
//! find_tail      finds the end of the chain, and checks that it belongs to this node's log
//! store_change   notices another or an emptied store, and reports it to the witness first
//! write_segment  writes the next segment
//! ```

mod find_tail;
mod state;
mod store_change;
mod write_segment;

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{AppliedLogError, Cluster, Log, Replica, Role};
use mainstay_kv::Site;
use mainstay_replica::{agreement::UntrustedState, write_gate::WriteGateState};
use mainstay_resilience::Backoff;
use mainstay_storage::Identity;
use mainstay_world::{self as world, Instant, with_causes};
use tracing::{info, warn};

use self::state::{ArchiveStallTimer, BucketRegistration, ChainState};
use crate::{
    Archive, ArchiveError,
    archive::{point::RestorePoint, rules_record::RulesRecord, site_record::SiteRecord},
    archiver::{
        base_writer::BaseWriteError,
        chain_writer,
        maintenance::{ChainMaintenance, MaintenanceContext},
        segment_builder::StateHashCheckpoints,
        shared_state::{ArchiverInputs, ArchiverOptions, ArchiverShared, PublishedArchiverState},
        status::ArchiveStatus,
    },
    encryption::MissingKey,
};

/// The longest time between two steps, each of which checks for newly applied entries.
const STEP_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The shortest time between two steps, which bounds the number of segments.
const STEP_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// The first pause after a failure, and the pause while something else is under way.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The longest pause between attempts while the archive cannot be used.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time to archive the last entries when the node stops.
pub(crate) const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Why nothing was archived; the next attempt follows soon.
#[derive(Debug, thiserror::Error)]
enum ArchivingError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("no base can be archived")]
    Base(#[from] BaseWriteError),
    #[error("the log cannot be archived")]
    Log(#[source] AppliedLogError),
    #[error(transparent)]
    Untrusted(#[from] UntrustedState),
    #[error(transparent)]
    Key(#[from] MissingKey),
    #[error("segment {number} of the archive is not of this cluster's log")]
    Fork { number: u64 },
    #[error("another node is writing segment {number} at this moment")]
    Conflict { number: u64 },
    #[error(
        "the archive is new or has lost objects, and is not used before the witness knows that; \
         bring the witness back, or if it is lost, go back to the earlier archive and move the witness \
         first"
    )]
    Unreported,
    /// Not a fault of the archive, and not reported as one.
    #[error("the end of the archive cannot be compared with the log without a quorum")]
    NoQuorum,
}

/// The archiver's task.
pub(crate) struct ArchiverLoop {
    shared: Arc<ArchiverShared>,
    log: Log,
    replica: Replica,
    cluster: Cluster,
    checkpoints: StateHashCheckpoints,
    /// The site and the inputs as of the beginning of this step.
    site: Arc<Site>,
    inputs: ArchiverInputs,
    /// Whether this node led the site that writes the chain then.
    is_leader: bool,
    /// Whether the store is known to support create-only puts.
    is_store_checked: bool,
    /// The record to which the registration of the chain refers.
    record: Option<SiteRecord>,
    /// What this node has recorded of the rules in the present store.
    recorded_rules: Option<RulesRecord>,
    chain: TrackedChain,
}

/// What the task knows of one chain; replaced when the site gets another one.
struct TrackedChain {
    id: u64,
    state: ChainState,
    registration: BucketRegistration,
    stall: ArchiveStallTimer,
    /// When the end of the chain was last read; `None` if it has to be searched for.
    polled_at: Option<Instant>,
    /// The highest number that is known to have been used; never below that of the tail.
    number_used: u64,
    /// On a follower: a point that it had applied at that time, and has not seen archived yet.
    awaited: Option<(RestorePoint, Instant)>,
    maintenance: ChainMaintenance,
}

impl TrackedChain {
    fn new(shared: &Arc<ArchiverShared>, id: u64, base: Option<RestorePoint>) -> Self {
        Self {
            id,
            state: ChainState::NoTail { base },
            registration: BucketRegistration::Unchecked,
            stall: ArchiveStallTimer::Idle,
            polled_at: None,
            number_used: 0,
            awaited: None,
            maintenance: ChainMaintenance::new(Arc::clone(shared)),
        }
    }
}

impl ArchiverLoop {
    pub(crate) fn new(shared: Arc<ArchiverShared>) -> Self {
        let ArchiverOptions { log, replica, cluster, .. } = &shared.options;
        Self {
            checkpoints: StateHashCheckpoints::new(replica.follow()),
            log: log.clone(),
            replica: replica.clone(),
            cluster: cluster.clone(),
            site: Arc::default(),
            inputs: ArchiverInputs::default(),
            is_leader: false,
            is_store_checked: false,
            record: None,
            recorded_rules: None,
            chain: TrackedChain::new(&shared, 0, None),
            shared,
        }
    }

    /// Archives until it is told to stop.
    pub(crate) async fn run(mut self) {
        let (mut backoff, mut inputs) = (None, self.shared.inputs.subscribe());
        while !inputs.borrow_and_update().is_stopping {
            let (started, mut leader) = (Instant::now(), self.cluster.status_changes());
            let pause = match Box::pin(self.step()).await {
                Ok(pause) => {
                    backoff = None;
                    self.record_success();
                    let is_busy =
                        self.chain.state.tail().is_some() && self.chain.maintenance.is_busy();
                    pause.min(if is_busy { PAUSE_MIN } else { STEP_INTERVAL_MAX })
                }
                Err(ArchivingError::NoQuorum) => {
                    backoff.insert(Backoff::new(PAUSE_MIN, PAUSE_MAX)).wait(0)
                }
                Err(failure) => {
                    self.chain.stall = ArchiveStallTimer::Idle;
                    self.record_failure(&failure);
                    let backoff = backoff.get_or_insert_with(|| Backoff::new(PAUSE_MIN, PAUSE_MAX));
                    backoff.wait(world::random_u64())
                }
            };
            if !pause.is_zero() {
                tokio::select! {
                    biased;
                    _changed = inputs.changed() => {}
                    true = leader.changed() => {}
                    () = self.woken(), if backoff.is_none() => {}
                    () = world::sleep(pause) => {}
                }
            }
            if started.elapsed() < STEP_INTERVAL_MIN {
                world::sleep_until(started + STEP_INTERVAL_MIN).await;
            }
        }
        let last =
            async { while matches!(Box::pin(self.step()).await, Ok(pause) if pause.is_zero()) {} };
        // The remaining entries are archived by the next leader, or after the next start.
        let _complete = world::timeout(FINAL_FLUSH_TIMEOUT, last).await;
        self.publish(|state| state.has_stopped = true);
    }

    /// Returns when the role or the rules of the site have changed, or an acknowledgement waits for
    /// this node.
    async fn woken(&self) {
        let (mut site, mut gate) = (self.replica.site_changes(), self.replica.gate().changes());
        let mut rules = self.replica.gate().rule_changes();
        let can_write = self.is_leader
            && self.chain.registration.allows_writing()
            && rules.borrow().gate.obstacle.is_none();
        tokio::select! {
            biased;
            _changed = rules.changed() => {}
            _changed = site.wait_for(|site| site.changes != self.site.changes) => {}
            _awaited = gate.wait_for(WriteGateState::is_awaited), if can_write => {}
        }
    }

    /// Whether the chain is this site's, and not that of its primary or of one that it replaces.
    fn is_own_chain(&self) -> bool {
        (self.site.is_primary() || self.site.is_closed()) && self.site.takeover.is_none()
    }

    /// Collects the newly applied points, and resets the state if the site has another chain.
    /// Returns the identity to write into the chain's objects; `None` while there is no chain.
    fn refresh(&mut self) -> Option<Identity> {
        self.checkpoints.collect();
        // Read the site after the checkpoints, so that it reflects every site change that precedes a
        // checkpoint.
        self.site = self.replica.site();
        let awaits_chain =
            self.site.is_primary() && !self.replica.gate().rules().is_primary(&self.site);
        let identity = chain_writer(&self.cluster, &self.site).filter(|_own| !awaits_chain)?;
        let chain = identity.cluster_id;
        if self.chain.id != chain {
            self.chain =
                TrackedChain::new(&self.shared, chain, self.site.opened_at.map(RestorePoint::from));
            self.publish(|state| {
                let ArchiveStatus { failures, gaps, .. } = state.status;
                // After a restart of this task, the writes that wait have still waited.
                let is_same = state.status.chain == chain;
                let complete = state.complete.filter(|_at| is_same).or(Some((0, Instant::now())));
                let status = ArchiveStatus { chain, failures, gaps, ..ArchiveStatus::default() };
                *state = PublishedArchiverState {
                    status,
                    complete,
                    ..PublishedArchiverState::default()
                };
            });
        }
        // A standby's log is never archived, so none of it is kept for that.
        if let Some(newest) = self.checkpoints.newest().filter(|_newest| !self.is_own_chain()) {
            self.shared.options.floor.note_archived(newest.position.index);
        }
        // The record names the site, and says whether it is one of a pair; the rules change both.
        let record = Some(self.site_record());
        if std::mem::replace(&mut self.record, record) != record {
            self.chain.registration = BucketRegistration::Unchecked;
        }
        let is_leader = self.log.raft_position().role == Role::Leader && self.is_own_chain();
        let inputs = *self.shared.inputs.borrow();
        if is_leader != self.is_leader {
            // A new leader searches for the end of the chain, and a deposed one stops writing.
            self.force_search();
            self.chain.state.cancel_restart();
        } else if inputs.inventories != self.inputs.inventories {
            self.chain.maintenance.inventory_soon();
        }
        (self.is_leader, self.inputs) = (is_leader, inputs);
        self.publish(|state| state.status.archives = is_leader);
        Some(identity)
    }

    fn facts(&self) -> WriteGateState {
        self.replica.gate().facts(self.site.chain.epoch)
    }

    fn update_gate(&self, change: impl FnOnce(&mut WriteGateState)) {
        self.replica.gate().note(self.site.chain.epoch, change);
    }

    fn publish(&self, change: impl FnOnce(&mut PublishedArchiverState)) {
        self.shared.state.send_modify(change);
    }

    /// Does what is due; returns the time until the next step.
    async fn step(&mut self) -> Result<Duration, ArchivingError> {
        let (started, inventories) = (Instant::now(), self.inputs.inventories);
        let Some(identity) = self.refresh() else { return Ok(PAUSE_MIN) };
        self.update_gate(|facts| facts.stalled_since = facts.stalled_since.or(Some(started)));
        if self.replica.gate().rules().obstacle.is_some() {
            // This node's store or keys are not those in use, which its warnings say.
            self.force_search();
            return self.missing_key().map_or(Ok(STEP_INTERVAL_MAX), |missing| Err(missing.into()));
        }
        // A failed call is retried in the next step.
        let archive = self.shared.archive(identity.cluster_id).without_retries();
        if self.facts().is_forked && self.is_own_chain() && !self.has_ended() {
            return self.poll_for_end(&archive).await.map(|()| STEP_INTERVAL_MAX);
        }
        let is_inventory_requested = self.inputs.inventories != inventories;
        if is_inventory_requested && !self.is_writing() || self.is_poll_due() {
            self.poll_tail(&archive).await?;
            self.record_poll(started);
        } else if self.has_progress_without_writes() {
            self.publish_progress();
        }
        self.maintain(&archive, identity).await?;

        let was_standing_in = self.chain.stall.is_standing_in();
        if self.has_ended() || !self.is_own_chain() || !self.is_admitted() || !self.should_write() {
            return Ok(STEP_INTERVAL_MAX);
        }
        if !self.is_leader && !was_standing_in && !self.may_stand_in(&archive).await? {
            return Ok(PAUSE_MIN);
        }
        if self.checkpoints.newest().is_none_or(|newest| newest.sequence == 0) {
            // A new cluster has nothing to take a snapshot of before its settings are applied.
            return Ok(PAUSE_MIN);
        }
        if !self.is_store_checked {
            archive.check_create_only().await?;
            self.is_store_checked = true;
        }
        if !self.register(&archive).await? {
            return Ok(PAUSE_MIN);
        }
        self.record_rules(&archive).await?;
        self.archive_next(&archive, identity, started).await
    }

    /// Whether the cluster may write: only a first chain waits for the check of the site's name.
    fn is_admitted(&self) -> bool {
        self.site.chain.id != 0 || self.site.is_closed() || self.inputs.is_admitted
    }

    fn has_ended(&self) -> bool {
        matches!(self.chain.state, ChainState::Ended { .. })
    }

    /// Acts on the result of an inventory, and starts the maintenance that is due.
    async fn maintain(
        &mut self,
        archive: &Archive,
        written_by: Identity,
    ) -> Result<(), ArchivingError> {
        if let Some(inventory) = self.chain.maintenance.collect().await {
            if inventory.lacks_tail {
                self.chain.polled_at = None;
            }
            if !self.is_writing() {
                self.check_record(archive).await?;
            }
        }
        let may_write = self.is_leader
            && self.site.is_primary()
            && !self.has_ended()
            && self.chain.registration.allows_writing();
        if let Some(tail) = self.chain.state.tail() {
            let earlier_chains = &self.site.earlier_chains;
            self.chain.maintenance.start(&MaintenanceContext {
                written_by,
                may_write,
                tail,
                earlier_chains,
            });
        } else if let Some(at) = self.chain.polled_at {
            self.publish(|state| state.inventory_attempted_at = Some(at));
        }
        Ok(())
    }

    fn record_success(&self) {
        self.update_gate(|facts| facts.stalled_since = None);
        if self.shared.state.send_if_modified(|state| state.status.error.take().is_some()) {
            info!(archive = self.shared.options.store.location(), "the archive can be used again");
        }
    }

    /// The key in use, if this node lacks it.
    fn missing_key(&self) -> Option<MissingKey> {
        let gate = self.replica.gate();
        let in_use = gate.stored_pair()?.rules.key_in_use()?.to_owned();
        let is_known = gate.options().pair.archive_keys.iter().flatten().any(|id| *id == in_use);
        (!is_known).then_some(MissingKey(in_use))
    }

    fn record_failure(&self, failure: &ArchivingError) {
        let why = with_causes(failure);
        self.publish(|state| {
            if state.status.error.is_none() {
                warn!(%why, "the archive falls behind; the log is kept and archived later");
            }
            state.status.failures += 1;
            (state.status.error, state.has_polled) = (Some(why), true);
        });
    }
}
