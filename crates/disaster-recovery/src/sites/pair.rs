//! The rules of the archive and of the pair of sites, as a replicated setting.
//!
//! Options only propose them. The leader of the primary stores what the options of its voters ask
//! for, and changes a rule when all of them propose the same new value. The standby gets the rules
//! through the chain. Every node has this handle, since one without an archive may have to lead.
//!
//! ```text
//! decision    the rules that follow from the stored ones and the voters' options
//! updater     the leader's task, which gathers those facts and stores the result
//! other_site  what the archive says of the standby, and of the formats that it can follow
//! token_keys  lets each site accept the tokens of the other
//! commands    the changes that operators request
//! ```

mod commands;
mod decision;
mod other_site;
mod token_keys;
mod updater;

use std::time::Duration;

use mainstay_consensus::{Cluster, Log, ProposeError, Replica};
use mainstay_kv::{Command, Pair, PairRules, Proposal, SiteCommand, Store};
use mainstay_world::{self as world, Instant};

pub use self::{
    commands::{PairChange, PairChangeError},
    decision::unmet_protections,
};
use crate::Sites;

/// How long a change may take to be applied, or to be archived.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's handle to the rules; cheap to clone.
#[derive(Clone)]
pub struct PairHandle {
    log: Log,
    replica: Replica,
    cluster: Cluster,
    /// `None` on a node without an archive.
    sites: Option<Sites>,
}

impl PairHandle {
    /// Starts the task. Call inside the node's [`world::Scope`].
    #[must_use]
    pub fn start(log: Log, replica: Replica, cluster: Cluster, sites: Option<Sites>) -> Self {
        let pair = Self { log, replica, cluster, sites };
        let for_task = pair.clone();
        world::spawn_restarted("pair", move || updater::run(for_task.clone()));
        pair
    }

    /// Stores `rules` if those in force are still `stored`; returns whether they were.
    async fn replace(
        &self,
        stored: Option<&Pair>,
        rules: Option<PairRules>,
    ) -> Result<bool, ProposeError> {
        let replaces = stored.map_or(0, |pair| pair.version);
        let command = Command::Site(Box::new(SiteCommand::ChangePair { replaces, rules }));
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        Ok(self.log.propose(&Proposal::by_system(command), deadline).await?.result.is_ok())
    }

    /// Whether the archive has everything that was applied so far, if writes ever wait for it.
    async fn is_archived(&self) -> bool {
        let Ok(epoch) = self.replica.primary_epoch() else { return false };
        let (gate, sequence) = (self.replica.gate(), self.replica.read(Store::sequence));
        if self.log.barrier(epoch, Instant::now() + CHANGE_TIMEOUT).await.is_err() {
            return false;
        }
        // A barrier also passes while the standby is ineligible, so the chain itself has to show it.
        let is_shown = || !gate.rules().has_witness || gate.facts(epoch).archived >= sequence;
        if let Some(sites) = self.sites.as_ref().filter(|_sites| !is_shown()) {
            sites.archiver().take_inventory().await;
        }
        is_shown()
    }
}
