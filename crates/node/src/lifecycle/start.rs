//! Starts consensus on the data directory. While that fails on damage, a remedy is applied and the
//! directory is opened again.

use std::time::Duration;

use mainstay_consensus::{Consensus, OpenedNode, Options, RepairInput, StartError};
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
    pub consensus: Consensus,
    /// Its repair.
    pub repairs: Repairs,
}

/// What a start needs.
pub(super) struct Start {
    pub(super) options: Options,
    pub(super) repair_options: StartRepairOptions,
    pub(super) scrub_options: ScrubOptions,
    /// How long the node waits for a grant to give up its directory.
    pub(super) rebuild_patience: Duration,
    pub(super) world: World,
    pub(super) peer_listener: SharedListener,
    /// The content of the snapshot, if that has just been written.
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
        let mut tried = Vec::new();
        loop {
            let error = match Box::pin(self.attempt(&mut repair)).await {
                Ok((consensus, inputs)) => {
                    let repairs = Repairs::start(repair, &consensus, inputs, self.scrub_options);
                    return Ok(StartedNode { consensus, repairs });
                }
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

    /// The whole of a sound start.
    async fn attempt(
        &mut self,
        repair: &mut StartRepair,
    ) -> Result<(Consensus, mpsc::Receiver<RepairInput>), StartError> {
        let options = repair.resume().await?;
        let opened = OpenedNode::open(options, self.world.clone()).await?;
        if let Some(lost) = repair.recorded_loss() {
            opened.damage().report_loss(lost);
        }
        repair.fetch_torn_tail(&opened).await?;
        opened.start(Box::new(self.peer_listener.clone()), self.store.take()).await
    }
}
