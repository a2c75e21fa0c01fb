//! A primary and a standby site: following, failover, switchover and failback.
//!
//! Each site is an ordinary cluster. They never talk to each other, only to the archive and the
//! witness. A site's role and any transition in progress are stored in its replicated [`Site`]; its
//! leader derives the next step from that, so any step can be interrupted and is resumed by the
//! next leader.
//!
//! ```text
//! witness       what the sites keep at the witness
//! permit        every node renews the permit, or watches it
//! driver        the leader's next step in each role
//! following     a standby applies the chain
//! filling       a standby gets a base
//! takeover      a standby ends the chain and becomes the primary
//! lost_writes   a former primary reports what the chain lacks
//! orders        what operators ask for, and when that is refused
//! ```

mod driver;
mod filling;
mod following;
mod lost_writes;
mod orders;
mod permit;
mod takeover;
mod witness;

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{AppliedLogError, Consensus, ProposeError, Role, UnknownRules};
use mainstay_kv::{
    Chain, Command, Proposal, Refusal, RestoreError, Site, SiteCommand, SiteEvent, SiteEventKind,
    Store,
};
use mainstay_storage::Identity;
use mainstay_world::{self as world, BoxFuture, Buggify, Instant};
use tokio::sync::watch;

use crate::{Archive, ArchiveError, Archiver, lineage::chain_of, writer::identity};

pub use orders::{Order, OrderError, Plan};
pub use witness::{PERMIT_TTL, Permit, SiteReport, Witness, WitnessError, WitnessState};

/// How long a command of this module may take to be applied.
const PROPOSAL_DEADLINE: Duration = Duration::from_secs(5);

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
pub struct SitesTask {
    /// The node's consensus handle.
    pub consensus: Consensus,
    /// The archive that both sites use.
    pub archiver: Archiver,
    /// The witness, if there is one.
    pub witness: Option<Arc<dyn Witness>>,
    /// Whether a standby takes over by itself.
    pub failover: FailoverMode,
    /// The chain that a new standby follows; `None` for the only one that has not ended.
    pub first_chain: Option<u64>,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// A node's latest observations of the sites.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The last answer of the witness.
    pub witness: WitnessState,
    /// Why the last call to the witness failed.
    pub witness_trouble: Option<String>,
    /// On the leader: why the last step failed.
    pub trouble: Option<String>,
}

/// A node's handle to its pair of sites; cheap to clone.
#[derive(Clone)]
pub struct Sites {
    task: Arc<SitesTask>,
    findings: Arc<watch::Sender<Findings>>,
}

/// A node and its site at one moment.
struct Moment {
    identity: Identity,
    site: Arc<Site>,
    /// The chain of `site`, also if it is the first one.
    chain: Chain,
    leads: bool,
    term: u64,
}

/// Why a step failed; it is tried again.
#[derive(Debug, thiserror::Error)]
enum StepError {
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
    Newer(#[from] UnknownRules),
    /// The step cannot proceed; the message names the remedy.
    #[error("{0}")]
    Blocked(String),
}

impl Sites {
    /// Starts the tasks. Call inside the node's [`world::Scope`].
    #[must_use]
    pub fn start(task: SitesTask) -> Self {
        let sites = Self { task: Arc::new(task), findings: Arc::default() };
        world::spawn(driver::run(sites.clone()));
        if let Some(witness) = sites.task.witness.clone() {
            world::spawn(permit::run(sites.clone(), witness));
        }
        sites
    }

    /// This node's latest observations.
    #[must_use]
    pub fn findings(&self) -> Findings {
        self.findings.borrow().clone()
    }

    /// Whether a standby takes over by itself.
    #[must_use]
    pub fn failover_mode(&self) -> FailoverMode {
        self.task.failover
    }

    /// The node's consensus handle.
    #[must_use]
    pub fn consensus(&self) -> &Consensus {
        &self.task.consensus
    }

    /// The archive that both sites use.
    #[must_use]
    pub fn archiver(&self) -> &Archiver {
        &self.task.archiver
    }

    /// An event of this moment, without measurements.
    #[must_use]
    pub fn event(&self, kind: SiteEventKind, detail: String) -> SiteEvent {
        SiteEvent {
            wall_ms: world::wall_clock_ms(),
            kind,
            epoch: self.moment().map_or(0, |now| now.chain.epoch),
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
    fn moment(&self) -> Option<Moment> {
        let identity = identity(self.consensus())?;
        let (site, standing) = (self.consensus().site(), self.consensus().standing());
        let chain = chain_of(&site, identity);
        Some(Moment {
            identity,
            site,
            chain,
            leads: standing.role == Role::Leader,
            term: standing.term,
        })
    }

    /// Waits for `pause`, or until the leader or the role of the site differs from that at `since`.
    async fn rest(&self, since: Option<&Moment>, pause: Duration) {
        let (mut leader, mut site) =
            (self.consensus().status_changes(), self.consensus().site_changes());
        let has_changed =
            |site: &Arc<Site>| since.is_some_and(|was| was.site.changes != site.changes);
        tokio::select! {
            biased;
            true = leader.changed() => {}
            true = async { site.wait_for(has_changed).await.is_ok() } => {}
            () = world::sleep(pause) => {}
        }
    }

    /// The archive of a chain, without retries: a failed call is retried in the next step.
    fn archive(&self, chain_id: u64) -> Archive {
        Archive::new(self.task.archiver.store(), chain_id).without_patience()
    }

    async fn run(&self, command: SiteCommand) -> Result<(), StepError> {
        self.propose(Command::Site(Box::new(command))).await
    }

    async fn propose(&self, command: Command) -> Result<(), StepError> {
        let deadline = Instant::now() + PROPOSAL_DEADLINE;
        self.consensus().propose(&Proposal::by_system(command), deadline).await?.result?;
        Ok(())
    }

    /// This site's report for the other site.
    fn report(&self, now: &Moment) -> SiteReport {
        let (reached, status) =
            (self.consensus().read(Store::reached), self.consensus().own_record());
        SiteReport {
            cluster_id: now.identity.cluster_id,
            site: status.site,
            endpoint: status.client_urls.into_iter().next().unwrap_or_default(),
            epoch: now.chain.epoch,
            term: now.term,
            revision: reached.revision,
            wall_ms: world::wall_clock_ms(),
            loss_ms_max: None,
        }
    }
}
