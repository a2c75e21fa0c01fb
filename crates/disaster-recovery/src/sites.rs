//! A primary and a standby site: following, failover, switchover and failback.
//!
//! Each site is an ordinary cluster. They never talk to each other, only to the archive and the
//! witness. A site's role and any transition in progress are stored in its replicated [`Site`]; its
//! leader derives the next step from that, so any step can be interrupted and is resumed by the
//! next leader.
//!
//! ```text
//! commands             the changes of roles that operators request, and when they are refused
//! reconciler           the leader's next step in each role
//! witness              what the sites keep at the witness; `witness_client` calls it
//! primary_lease        every node renews the permit, or watches it
//! fencing              a new cluster checks whether its site's name is taken
//! seeding              a standby loads a base
//! replication          it applies the chain
//! shared_store_proof   it shows that it uses the primary's store
//! failover             it ends the chain and becomes the primary
//! primary_replacement  a fenced cluster does so by force
//! lost_writes          a former primary reports what the chain lacks
//! ```

mod commands;
mod failover;
mod fencing;
mod lost_writes;
mod primary_lease;
mod primary_replacement;
mod reconciler;
mod replication;
mod seeding;
mod shared_store_proof;
mod witness;
mod witness_client;

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{AppliedLogError, Consensus, ProposeError, Role, UnsupportedFormat};
use mainstay_kv::{
    Chain, Command, Proposal, Refusal, RestoreError, Site, SiteCommand, SiteEvent, SiteEventKind,
    SiteRole, Store,
};
use mainstay_storage::Identity;
use mainstay_world::{self as world, BoxFuture, Buggify, Instant};
use tokio::sync::{Notify, watch};

use crate::{
    Archive, ArchiveError, Archiver,
    archive::{lineage::chain_of, site_record::fingerprint},
    archiver::writer_identity::identity,
};

pub use self::commands::{RoleChange, RoleChangeError, RoleChangePlan};
pub use witness::{
    PERMIT_TTL_DEFAULT, PrimaryPermit, PrimaryPermitChange, SiteReport, Witness, WitnessError,
    WitnessState,
};
pub use witness_client::WitnessClient;

/// How long a command of this module may take to be applied.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// What a standby does when the primary's permit has expired.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FailoverMode {
    /// Nothing.
    Off,
    /// It records that it would take over.
    #[default]
    Observe,
    /// It takes over.
    On,
}

/// The dependencies and settings of a site's tasks.
pub struct SitesOptions {
    /// The node's consensus handle.
    pub consensus: Consensus,
    /// The archive that both sites use.
    pub archiver: Archiver,
    /// The witness, if there is one.
    pub witness: Option<Arc<dyn Witness>>,
    /// Whether a standby takes over by itself.
    pub failover: FailoverMode,
    /// The time to live of a permit that this node takes.
    pub permit_ttl: Duration,
    /// The chain that a new standby follows; `None` for the only one that has not ended.
    pub first_chain: Option<u64>,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// A node's latest observations of the sites.
#[derive(Debug, Clone, Default)]
pub struct SiteObservations {
    /// The last response of the witness.
    pub witness: WitnessState,
    /// Why the last call to the witness failed.
    pub witness_error: Option<String>,
    /// On the leader, and on every node of a fenced cluster: why the last step failed.
    pub error: Option<String>,
    /// The pair in which another cluster holds the name of this site.
    pub fenced_by: Option<u64>,
    /// At a standby: it has not reached a segment that the primary reported seconds ago.
    pub lags_report: bool,
    /// On a standby's leader: a reported segment was missing, and no newer proof was read.
    pub doubts_store: bool,
    /// On a standby's leader: the token of its newest proof, and when it last read the chain.
    proof: Option<u64>,
    followed_at: Option<Instant>,
}

/// A node's handle to its pair of sites; cheap to clone.
#[derive(Clone)]
pub struct Sites {
    options: Arc<SitesOptions>,
    observations: Arc<watch::Sender<SiteObservations>>,
    /// Signals news of the witness to the reconciler.
    wake_reconciler: Arc<Notify>,
}

/// A node and its site at one moment.
struct SiteView {
    identity: Identity,
    site: Arc<Site>,
    /// The chain of `site`, also if it is the first one.
    chain: Chain,
    is_leader: bool,
    term: u64,
}

/// Why a step failed; it is tried again.
#[derive(Debug, thiserror::Error)]
enum SiteStepError {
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
    #[error(
        "this cluster is fenced and takes no writes: another one holds its site's name in the pair \
         of sites {home}. To make it the standby, start it with --standby-of in place of --archive, \
         and empty data directories. To make it the primary with the state that it has, run \
         mainstay dr failover --force with its endpoints only. A cluster that has nothing to do \
         with that pair needs another --site. See docs/runbook/fenced-site.md"
    )]
    Fenced { home: u64 },
    #[error("a new cluster takes no writes until it knows that its site's name is free")]
    Unchecked(#[source] Box<Self>),
    /// The step cannot proceed; the message names the remedy.
    #[error("{0}")]
    Blocked(String),
}

impl Sites {
    /// Starts the tasks. Call inside the node's [`world::Scope`].
    #[must_use]
    pub fn start(options: SitesOptions) -> Self {
        let sites = Self {
            options: Arc::new(options),
            observations: Arc::default(),
            wake_reconciler: Arc::default(),
        };
        // A cluster without a witness or a name is hardly a site, and does not wait for the check.
        sites.fence(
            sites.options.witness.is_some() || !sites.consensus().own_record().site.is_empty(),
        );
        let for_task = sites.clone();
        world::spawn_restarted("site", move || reconciler::run(for_task.clone()));
        if let Some(witness) = sites.options.witness.clone() {
            let sites = sites.clone();
            world::spawn_restarted("permit", move || {
                primary_lease::run(sites.clone(), Arc::clone(&witness))
            });
        }
        sites
    }

    /// This node's latest observations.
    #[must_use]
    pub fn observations(&self) -> SiteObservations {
        self.observations.borrow().clone()
    }

    /// The longest time span of acknowledged writes that a failover would lose now, in milliseconds;
    /// `None` unless there is a standby for which that was checked.
    #[must_use]
    pub fn loss_ms_max(&self) -> Option<u64> {
        let (view, observations) = (self.view()?, self.observations.borrow());
        let last =
            observations.witness.primary.as_ref().filter(|last| last.epoch == view.chain.epoch)?;
        let is_checked = if view.site.is_primary() {
            observations.witness.shares_store() == Some(true)
        } else {
            view.site.role == SiteRole::Standby
                && last.has_read(view.identity.cluster_id, Some(self.store()))
                && observations.error.is_none()
                && !observations.lags_report
                && !observations.doubts_store
        };
        last.loss_ms_max.filter(|_bound| is_checked && observations.witness_error.is_none())
    }

    /// Whether a standby takes over by itself.
    #[must_use]
    pub fn failover_mode(&self) -> FailoverMode {
        self.options.failover
    }

    /// The node's consensus handle.
    #[must_use]
    pub fn consensus(&self) -> &Consensus {
        &self.options.consensus
    }

    /// The archive that both sites use.
    #[must_use]
    pub fn archiver(&self) -> &Archiver {
        &self.options.archiver
    }

    /// An event of this moment, without measurements.
    #[must_use]
    pub fn event(&self, kind: SiteEventKind, detail: String) -> SiteEvent {
        SiteEvent {
            wall_ms: world::wall_clock_ms(),
            kind,
            epoch: self.view().map_or(0, |view| view.chain.epoch),
            revision: self.consensus().read(Store::revision),
            rto_ms: None,
            rpo_ms: None,
            detail,
        }
    }

    /// Adds an event to the history; returns whether that is known to have succeeded.
    pub fn record(&self, event: SiteEvent) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.run(SiteCommand::Note(event)).await.is_ok() })
    }

    /// `None` before the node is in a cluster.
    fn view(&self) -> Option<SiteView> {
        let identity = identity(self.consensus())?;
        let (site, standing) = (self.consensus().site(), self.consensus().raft_position());
        let chain = chain_of(&site, identity);
        Some(SiteView {
            identity,
            site,
            chain,
            is_leader: standing.role == Role::Leader,
            term: standing.term,
        })
    }

    /// Waits for `pause`, or until the leader or the role of the site differs from that at `since`,
    /// or until the task is `woken`.
    async fn wait(
        &self,
        since: Option<&SiteView>,
        pause: Duration,
        woken: impl Future<Output = ()>,
    ) {
        let (mut leader, mut site) =
            (self.consensus().status_changes(), self.consensus().site_changes());
        let has_changed =
            |site: &Arc<Site>| since.is_some_and(|was| was.site.changes != site.changes);
        tokio::select! {
            biased;
            true = leader.changed() => {}
            true = async { site.wait_for(has_changed).await.is_ok() } => {}
            () = woken => {}
            () = world::sleep(pause) => {}
        }
    }

    /// The archive of a chain, without retries: a failed call is retried in the next step.
    fn archive(&self, chain_id: u64) -> Archive {
        self.options.archiver.shared.archive(chain_id).without_retries()
    }

    /// The fingerprint of the archive's URL.
    fn store(&self) -> u64 {
        fingerprint(self.options.archiver.location())
    }

    async fn run(&self, command: SiteCommand) -> Result<(), SiteStepError> {
        self.propose(Command::Site(Box::new(command))).await
    }

    async fn propose(&self, command: Command) -> Result<(), SiteStepError> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        self.consensus().propose(&Proposal::by_system(command), deadline).await?.result?;
        Ok(())
    }

    /// This site's report for the other site.
    fn report(&self, view: &SiteView) -> SiteReport {
        let (reached, status) =
            (self.consensus().read(Store::high_water_marks), self.consensus().own_record());
        SiteReport {
            cluster_id: view.identity.cluster_id,
            site: status.site,
            endpoint: status.client_urls.into_iter().next().unwrap_or_default(),
            epoch: view.chain.epoch,
            term: view.term,
            revision: reached.revision,
            wall_ms: world::wall_clock_ms(),
            store: Some(self.store()),
            chain: Some(view.chain.id),
            ..SiteReport::default()
        }
    }
}
