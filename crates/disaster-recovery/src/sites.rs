//! A primary and a standby site: following, failover, switchover and failback.
//!
//! Each site is an ordinary cluster. They never talk to each other, only to the archive and the
//! witness. [`mainstay_site_roles`] decides every step from the replicated [`Site`] and from facts; this
//! module gathers the facts and performs the step. So any step can be interrupted, and is resumed by
//! the next leader.
//!
//! ```text
//! reconciler          the leader's task
//! decision            gathers the facts of one decision
//! effects             stores a change with its event, claims the permit, creates END
//! deadline            when a change is overdue
//! commands            stores an operator's order, and waits for its outcome
//! plan                describes what an order would do
//! succession          whether an order is meant for this site, and whether it has been replaced
//! pause               pauses automatic failover
//! primary_lease       every node's task: it renews the permit, or watches it
//! observations        what a node knows of the witness and of the other site
//! witness_client      the calls to the witness
//! witness_voters      every node's task: it asks the witness which of its voters are up
//! fencing             whether the name of a new cluster's site is taken
//! claim               a restored cluster takes the place of the old one, and inherits its rules
//! seeding             a standby finds its chain, and loads a base
//! replication         it applies the chain
//! shared_store_proof  it shows that it uses the primary's store
//! lost_writes         a former primary reports what the chain lacks
//! pair                the stored rules of the archive and of the two sites
//! ```

mod claim;
mod commands;
mod deadline;
mod decision;
mod effects;
mod fencing;
mod lost_writes;
mod observations;
pub(crate) mod pair;
mod pause;
mod plan;
mod primary_lease;
mod reconciler;
mod replication;
mod seeding;
mod shared_store_proof;
mod succession;
mod witness_client;
mod witness_voters;

use std::{sync::Arc, time::Duration};

use mainstay_client::Credentials;
use mainstay_consensus::{AppliedLogError, Cluster, Log, ProposeError, Replica, Role};
use mainstay_kv::{
    Chain, Command, Pair, Proposal, Refusal, RestoreError, Site, SiteChange, SiteCommand,
    SiteEvent, SiteEventKind, Store,
};
use mainstay_replica::{versions::UnsupportedFormat, write_gate::RulesInForce};
use mainstay_site_roles::{Obstacle, Phase, SiteReport, WitnessState};
use mainstay_storage::Identity;
use mainstay_world::{self as world, BoxFuture, Buggify, Instant, Net};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::info;

use crate::{
    Archive, ArchiveError, Archiver,
    archive::{lineage::chain_of, site_record::fingerprint},
    archiver::identity,
};

pub(crate) use self::witness_client::{ENDPOINTS_MAX, ProbedWitness, WitnessClient};
pub use self::{
    commands::CheckedOrder, observations::SiteObservations, plan::RoleChangePlan,
    witness_client::WitnessError,
};

/// How long a command of this module may take to be applied, with fast links and disks.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The dependencies and settings of a site's tasks.
pub struct SitesOptions {
    /// The archive that both sites use.
    pub archiver: Archiver,
    /// The network on which the witness is called.
    pub net: Arc<dyn Net>,
    /// The user at the witness, if it needs one.
    pub witness_user: Option<Credentials>,
    /// A cluster of the time line that a new standby follows; `None` for the only time line.
    pub first_chain: Option<u64>,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// A node's handle to its pair of sites; cheap to clone.
#[derive(Clone)]
pub struct Sites {
    options: Arc<SitesOptions>,
    observations: Arc<watch::Sender<SiteObservations>>,
    /// Signals news of the witness to the reconciler.
    wake_reconciler: Arc<Notify>,
    /// The client of the witness that the rules named last.
    witness: Arc<Mutex<Option<Arc<WitnessClient>>>>,
}

/// A node and its site at one moment.
#[derive(Clone)]
struct SiteView {
    identity: Identity,
    site: Arc<Site>,
    phase: Phase,
    /// The chain of `site`, also if it is the first one.
    chain: Chain,
    /// The rules in force, which are at least as new as `site`. A fenced cluster has the witness that
    /// its pair has recorded.
    pair: Arc<Pair>,
    /// The witness that they name.
    witness: Option<Arc<WitnessClient>>,
    is_leader: bool,
    term: u64,
    /// Whether `site` has every change of the terms before `term`.
    is_caught_up: bool,
}

impl SiteView {
    /// The time to live of the primary's permit, according to the rules in force.
    fn permit_ttl(&self) -> Duration {
        Duration::from_millis(self.pair.rules.permit_ttl_ms)
    }

    /// The epoch under which the write gate keeps its facts about this site. Unlike `chain.epoch`, it
    /// is 0 until the site's role has changed for the first time.
    fn gate_epoch(&self) -> u64 {
        self.site.chain.epoch
    }

    /// The primary's report at the witness, if this site has made it in its current epoch.
    fn own_report<'a>(&self, witness: &'a WitnessState) -> Option<&'a SiteReport> {
        witness.report_of(self.identity.cluster_id, self.chain.epoch)
    }

    /// Whether a switchover drill has made this site the primary, and the site has yet to switch back.
    /// It no longer has to once its history records that the attempt was missed or abandoned.
    fn owes_switch_back(&self) -> bool {
        use SiteEventKind::{DrillMissed, SwitchoverAbandoned, SwitchoverDrill};

        let last_drill_event = self.site.history.iter().rfind(|event| {
            event.epoch == self.chain.epoch
                && matches!(event.kind, SwitchoverDrill | DrillMissed | SwitchoverAbandoned)
        });
        self.phase == Phase::Primary
            && last_drill_event.is_some_and(|event| event.kind == SwitchoverDrill)
    }
}

/// Why a step failed; it is tried again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SiteStepError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Witness(#[from] WitnessError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Log(#[from] AppliedLogError),
    #[error("the newest base cannot be used")]
    Base(#[from] RestoreError),
    #[error(
        "the primary follows format {}, which this program does not know; upgrade the standby", .0.format
    )]
    Newer(#[from] UnsupportedFormat),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    /// The step cannot proceed; the message names the remedy.
    #[error("{0}")]
    Blocked(String),
}

impl Sites {
    /// Starts the node's tasks for its site: one changes the site's role, and two talk to the
    /// witness. Call inside the node's [`world::Scope`].
    #[must_use]
    pub fn start(options: SitesOptions) -> Self {
        let sites = Self {
            options: Arc::new(options),
            observations: Arc::default(),
            wake_reconciler: Arc::default(),
            witness: Arc::default(),
        };
        // A new cluster takes no writes until it has checked that no other one holds its site name.
        // Only a cluster with neither a paired site nor a site name does not wait for that check,
        // unless it was restored and has yet to claim its place.
        let must_check_name = sites.replica().gate().rules().is_paired
            || !sites.cluster().own_record().site.is_empty();
        sites.set_fenced(must_check_name || sites.unclaimed_origin().is_some());
        let for_task = sites.clone();
        world::spawn_restarted("site", move || reconciler::run(for_task.clone()));
        let for_task = sites.clone();
        world::spawn_restarted("permit", move || primary_lease::run(for_task.clone()));
        let for_task = sites.clone();
        world::spawn_restarted("witness", move || witness_voters::run(for_task.clone()));
        sites
    }

    /// The name of this site; may be empty.
    #[must_use]
    pub fn name(&self) -> String {
        self.options.archiver.shared.site_name(self.cluster().status().cluster_id)
    }

    /// The replicated log.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.options.archiver.shared.options.log
    }

    /// This node's store.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.options.archiver.shared.options.replica
    }

    /// The members and the leader.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.options.archiver.shared.options.cluster
    }

    /// The planted bugs; none in production.
    #[must_use]
    pub fn buggify(&self) -> &Buggify {
        &self.options.buggify
    }

    /// The archive that both sites use.
    #[must_use]
    pub fn archiver(&self) -> &Archiver {
        &self.options.archiver
    }

    /// A new event for the site's history, with the current time, epoch and revision, and without
    /// an RTO or RPO.
    #[must_use]
    pub fn event(&self, kind: SiteEventKind, detail: String) -> SiteEvent {
        SiteEvent {
            wall_ms: world::wall_clock_ms(),
            kind,
            epoch: self.view().map_or(0, |view| view.chain.epoch),
            revision: self.replica().read(Store::revision),
            rto_ms: None,
            rpo_ms: None,
            detail,
        }
    }

    /// Adds an event to the site's replicated history; returns whether that is known to have succeeded.
    pub fn record(&self, event: SiteEvent) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.propose_to_site(SiteCommand::Note(event)).await.is_ok() })
    }

    /// The phase of this site.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase_of(&self.replica().site())
    }

    /// The phase of `site`. A cluster whose role has never changed has no stored phase. It is
    /// `Joining` if it was started as a standby. Otherwise it is `Fenced`, and becomes `Primary`
    /// once it is admitted, that is, once it has found that no other cluster has its site name.
    fn phase_of(&self, site: &Site) -> Phase {
        let is_admitted = self.options.archiver.shared.inputs.borrow().is_admitted;
        let when_new = if !self.replica().gate().rules().is_primary(site) {
            Phase::Joining
        } else if is_admitted {
            Phase::Primary
        } else {
            Phase::Fenced
        };
        Phase::of(site, when_new)
    }

    /// A snapshot of what this node knows about itself and its site; `None` before the node is in a
    /// cluster.
    fn view(&self) -> Option<SiteView> {
        let identity = identity(self.cluster())?;
        let raft = self.log().raft_position();
        let is_caught_up = self.replica().has_applied_term(raft.term);
        let site = self.replica().site();
        let phase = self.phase_of(&site);
        let mut pair = self.replica().gate().pair();
        // A new cluster has no replicated settings (rules) yet. If an existing pair of sites uses
        // its site name, it borrows the witness from the rules that the pair has archived.
        let has_stored_rules = pair.version != 0;
        if !has_stored_rules
            && phase != Phase::Primary
            && let Some(recorded) = self.observations.borrow().recorded_rules.clone()
        {
            let rules = &mut Arc::make_mut(&mut pair).rules;
            rules.witness = recorded.witness;
            rules.has_left = recorded.has_left;
        }
        Some(SiteView {
            identity,
            phase,
            chain: chain_of(&site, identity),
            site,
            witness: pair.rules.witness.as_ref().map(|named| self.witness_in_use(&named.endpoints)),
            pair,
            is_leader: raft.role == Role::Leader,
            term: raft.term,
            is_caught_up,
        })
    }

    /// A view of the site that includes every committed change; fails without a quorum.
    async fn current_view(&self) -> Result<SiteView, RoleChangeError> {
        let view = if self.catch_up().await { self.view() } else { None };
        view.ok_or_else(RoleChangeError::no_quorum)
    }

    /// Waits until this node has applied all that is committed (a Raft read index); returns whether
    /// that has succeeded in time.
    async fn catch_up(&self) -> bool {
        self.log().read_index(Instant::now() + PROPOSAL_TIMEOUT).await.is_ok()
    }

    /// The shared client of the witness at `endpoints`. It is replaced when the endpoints change.
    fn witness_in_use(&self, endpoints: &[String]) -> Arc<WitnessClient> {
        let mut client = self.witness.lock();
        client.take_if(|client| client.endpoints() != endpoints);
        Arc::clone(client.get_or_insert_with(|| Arc::new(self.witness_at(endpoints))))
    }

    /// A new client for the witness at `endpoints`, which may differ from the configured witness.
    pub(crate) fn witness_at(&self, endpoints: &[String]) -> WitnessClient {
        let SitesOptions { net, witness_user, .. } = &*self.options;
        WitnessClient::new(
            Arc::clone(net),
            endpoints,
            witness_user.clone(),
            self.replica().clone(),
            self.cluster().clone(),
        )
    }

    /// A time limit for work that makes `calls` calls to the object store: `fast`, which suffices if
    /// they take no time, plus the measured latency for each of them.
    fn with_store_calls(&self, fast: Duration, calls: u32) -> Duration {
        fast + calls * self.options.archiver.shared.latency.upper_bound()
    }

    /// Sleeps for `pause` between two steps of a task. Returns early if the node's Raft status changes,
    /// if the site or its rules differ from those in the view `since`, or if `woken` completes.
    async fn wait(
        &self,
        since: Option<&SiteView>,
        pause: Duration,
        woken: impl Future<Output = ()>,
    ) {
        let mut raft_status = self.cluster().status_changes();
        let mut site = self.replica().site_changes();
        let site_differs =
            |site: &Arc<Site>| since.is_some_and(|was| was.site.changes != site.changes);
        let mut rules = self.replica().gate().rule_changes();
        let rules_differ =
            |rules: &RulesInForce| since.is_some_and(|was| was.pair.version != rules.pair.version);
        // A closed channel yields `false`, which disables its branch instead of ending the sleep.
        tokio::select! {
            biased;
            true = raft_status.changed() => {}
            true = async { rules.wait_for(rules_differ).await.is_ok() } => {}
            true = async { site.wait_for(site_differs).await.is_ok() } => {}
            () = woken => {}
            () = world::sleep(pause) => {}
        }
    }

    /// An error message if the archive has forked, that is, holds entries that this cluster lacks. A
    /// restore would then not yield this cluster's state.
    pub(crate) fn fork_error(&self) -> Option<String> {
        self.replica().gate().facts(self.replica().site().chain.epoch).is_forked.then(|| {
            "the archive holds another history than this cluster's; see mainstay backup status"
                .to_owned()
        })
    }

    /// The archive of a chain, without retries: a failed call is retried in the next step.
    pub(crate) fn archive(&self, chain_id: u64) -> Archive {
        self.options.archiver.shared.archive(chain_id).without_retries()
    }

    /// The fingerprint of the URL by which this site reaches the archive.
    fn store_fingerprint(&self) -> u64 {
        fingerprint(self.options.archiver.location())
    }

    /// Commits a change of the site's role or chain, and logs the event that comes with it.
    async fn change(&self, change: SiteChange) -> Result<(), SiteStepError> {
        let event = change.event.clone();
        self.propose_to_site(SiteCommand::Change(change)).await?;
        if let Some(SiteEvent { kind, epoch, revision, detail, .. }) = event {
            info!(event = kind.as_str(), epoch, revision, detail, "the site has changed");
        }
        Ok(())
    }

    /// Proposes a command that concerns the site's own state, and waits until it is applied.
    pub(crate) async fn propose_to_site(&self, command: SiteCommand) -> Result<(), SiteStepError> {
        self.propose(Command::Site(Box::new(command))).await
    }

    /// Proposes a command to this cluster's Raft log, and waits until it is applied. Fails also if
    /// the state machine rejects it.
    async fn propose(&self, command: Command) -> Result<(), SiteStepError> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT + self.log().commit_time();
        self.log().propose(&Proposal::by_system(command), deadline).await?.result?;
        Ok(())
    }

    /// The part of this site's report to the witness that is the same for a primary and a standby.
    fn basic_report(&self, view: &SiteView) -> SiteReport {
        let reached = self.replica().read(Store::high_water_marks);
        let (member, members) = (self.cluster().own_record(), self.cluster().status().members);
        let urls = members.values().filter_map(|member| member.record.client_urls.first());
        SiteReport {
            endpoints: urls.take(ENDPOINTS_MAX).cloned().collect(),
            other_endpoints: self.observations.borrow().other_endpoints.clone(),
            is_open: Some(self.cluster().site_takes_writes()),
            cluster_id: view.identity.cluster_id,
            site: self.name(),
            endpoint: member.client_urls.into_iter().next().unwrap_or_default(),
            epoch: view.chain.epoch,
            term: view.term,
            revision: reached.revision,
            wall_ms: world::wall_clock_ms(),
            store: Some(self.store_fingerprint()),
            chain: Some(view.chain.id),
            rules_version: view.pair.gate_version,
            ..SiteReport::default()
        }
    }
}

/// An order that has not led to the state that it asked for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RoleChangeError {
    /// Nothing was changed, for this reason.
    #[error("{0}")]
    Refused(String),
    /// It was begun and given up, for this reason; the roles are as before.
    #[error("the change was given up, and {0}")]
    Undone(String),
    /// It was stored, or may have been, and has not ended as asked; this says how things stand.
    #[error("{0}")]
    Unfinished(String),
}

impl From<Obstacle> for RoleChangeError {
    /// An obstacle rejects the order, with the obstacle's message and advice.
    fn from(obstacle: Obstacle) -> Self {
        Self::Refused(obstacle.to_string())
    }
}

impl RoleChangeError {
    /// Rejects an order because this site cannot commit anything.
    fn no_quorum() -> Self {
        Self::Refused("this site has no leader with a quorum; see mainstay status".to_owned())
    }
}
