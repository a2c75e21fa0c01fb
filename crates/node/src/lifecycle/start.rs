//! Starts consensus on the data directory. While that fails on damage, a remedy is applied and the
//! directory is opened again.

use std::{path::PathBuf, time::Duration};

use mainstay_consensus::{LocalNode, OpenedNode, Options, RepairInput, StartError};
use mainstay_kv::Store;
use mainstay_repair::{
    Remedy, Repairs, ScrubOptions, StartDamage, StartRepair, StartRepairOptions, Tried, remedy,
};
use mainstay_world::{SharedListener, World};
use tokio::sync::mpsc;

/// A node whose start has succeeded; cheap to clone.
#[derive(Clone)]
pub struct StartedNode {
    /// Its part in its cluster.
    pub consensus: LocalNode,
    /// Its repair.
    pub repairs: Repairs,
}

/// The node, and the queue through which it passes on its peers' calls about repairs.
type Started = (LocalNode, mpsc::Receiver<RepairInput>);

/// What a start needs.
pub(super) struct Start {
    /// For messages; the files are reached through `world`.
    pub(super) data_dir: PathBuf,
    pub(super) options: Options,
    pub(super) repair_options: StartRepairOptions,
    pub(super) scrub_options: ScrubOptions,
    /// How long the node waits for the leader's repair grant to give up its directory.
    pub(super) rebuild_patience: Duration,
    pub(super) world: World,
    pub(super) peer_listener: SharedListener,
    /// The content of the snapshot, if the conversion of etcd's files has just written it.
    pub(super) store: Option<Box<Store>>,
}

impl Start {
    pub(super) async fn run(mut self) -> Result<StartedNode, StartError> {
        let mut repair = StartRepair::new(
            self.options.clone(),
            self.repair_options.clone(),
            self.world.clone(),
            self.peer_listener.clone(),
        );
        match self.until_sound(&mut repair).await {
            Ok((consensus, inputs)) => {
                let repairs = Repairs::start(repair, &consensus, inputs, self.scrub_options);
                Ok(StartedNode { consensus, repairs })
            }
            Err(error) => Err(Box::pin(repair.explain(error, &self.data_dir)).await),
        }
    }

    async fn until_sound(&mut self, repair: &mut StartRepair) -> Result<Started, StartError> {
        let mut tried = Vec::new();
        loop {
            let error = match Box::pin(self.attempt(repair)).await {
                Ok(started) => return Ok(started),
                Err(error) => error,
            };
            let Some(damage) = StartDamage::of(&error) else { return Err(error) };
            let remedy = remedy(&damage, repair.facts(), &tried);
            let outcome = match &remedy {
                Remedy::RewriteRecord => Box::pin(repair.rewrite_record(&error)).await?,
                Remedy::FetchCopies { unusable_snapshot } => {
                    Box::pin(repair.fetch_copies(&error, unusable_snapshot.clone())).await?
                }
                Remedy::Rebuild => Box::pin(repair.rebuild(&error, self.rebuild_patience)).await,
                Remedy::Observe(remedy) => {
                    repair.observe(&error, remedy);
                    return Err(error);
                }
                Remedy::Refuse => return Err(error),
            };
            tried.push(Tried { damage, remedy, outcome });
        }
    }

    /// Opens the directory and starts consensus. On a sound directory that no repair has left work in,
    /// `repair` only reads its file `repairs`.
    async fn attempt(&mut self, repair: &mut StartRepair) -> Result<Started, StartError> {
        let options = repair.take_recorded_step().await?;
        let opened = OpenedNode::open(options, self.world.clone()).await?;
        // Writes that the cluster has lost keep this node out of service after a restart, too.
        if let Some(lost) = repair.recorded_loss() {
            opened.damage().report_loss(lost);
        }
        if repair.had_torn_tail(&opened) {
            repair.fetch_torn_tail(&opened).await?;
        }
        opened.start(Box::new(self.peer_listener.clone()), self.store.take()).await
    }
}
