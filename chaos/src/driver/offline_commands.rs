//! Runs `mainstay restore` and `mainstay recover` between two steps of a simulation, with the product's own
//! sequence.

use std::{error::Error, sync::Arc};

use mainstay_consensus::{ClusterSeed, NewCluster};
use mainstay_disaster_recovery::{
    Archive, ClusterName, Loss, NewClusterPlan, OwnArchive, ProgressReporter, RestoreTarget,
    Sources, TimeLines, ValueScratch, Wanted, quorum_loss::QuorumRecovery,
};
use mainstay_kv::{KeyRange, RangeQuery};
use mainstay_storage::OfflineReader;
use mainstay_world::{NodeClock, Scope, with_causes};

use crate::{
    cluster::{storage_options, task_ids},
    driver::ScenarioDriver,
    simulated::{
        addresses::host_name,
        buggify_hook::buggify_with_bug,
        disk::{DiskImage, SimulatedDisk},
        trace::Trace,
    },
};

/// A restore or a recovery.
#[derive(Default)]
pub(crate) struct OfflineCommand<'a> {
    /// Any chain of the cluster's archive, if it has one.
    pub(crate) archive: Option<&'a Archive>,
    /// The value of `--cluster`.
    pub(crate) cluster: Option<ClusterName>,
    /// The point of a restore; `None` for a recovery.
    pub(crate) target: Option<RestoreTarget>,
    /// The data directory that the command reads, if there is one.
    pub(crate) disk: Option<&'a DiskImage>,
}

/// The first node of a restored or recovered cluster.
pub(crate) struct NewClusterImage {
    pub(crate) disk: DiskImage,
    /// The revision of the state that it was made of.
    pub(crate) restored_revision: u64,
    /// The keys of that state.
    pub(crate) keys: Vec<bytes::Bytes>,
    /// The revision at which it begins.
    pub(crate) first_revision: u64,
    /// What the command gives up only with `--accept-loss`.
    pub(crate) losses: Vec<Loss>,
}

impl<'a> OfflineCommand<'a> {
    /// A restore with `--cluster`, which names `archive`.
    pub(crate) fn restore(archive: &'a Archive, target: RestoreTarget) -> Self {
        let cluster = Some(archive.cluster_id().into());
        Self { archive: Some(archive), cluster, target: Some(target), disk: None }
    }

    /// The disk that the command writes for `node` now, or why it fails.
    pub(crate) fn run(
        &self,
        driver: &ScenarioDriver,
        node: u32,
        seed: u64,
    ) -> Result<NewClusterImage, String> {
        with_a_disk(seed, driver, async |disk| {
            // It stays readable, because the cold values are copied from there.
            let old_disk = SimulatedDisk::new(seed, 0, Trace::default());
            let progress: Arc<dyn ProgressReporter> = Arc::new(NoProgress);
            let sources = self.sources(driver, &old_disk, &progress).await?;
            let plan = NewClusterPlan::choose(sources, ValueScratch::none(), &progress).await;
            let plan = plan.map_err(describe)?;
            let losses = plan.losses.clone();
            let write = async |seed: ClusterSeed| {
                let pairs = seed.store.stored_range(&RangeQuery::new(KeyRange::all()));
                let keys = pairs
                    .map_err(describe)?
                    .pairs
                    .into_iter()
                    .map(|it| it.without_value.key)
                    .collect();
                let (restored_revision, spec) = (seed.store.revision(), driver.spec());
                let (options, buggify) = (storage_options(spec), buggify_with_bug(spec.planted));
                let new =
                    NewCluster::write(&disk.handle(), seed, options, buggify, &|_bytes| {}).await;
                let first_revision = new.map_err(describe)?.revision;
                Ok(NewClusterImage {
                    disk: disk.image(),
                    restored_revision,
                    keys,
                    first_revision,
                    losses,
                })
            };
            plan.with_seed(host_name(node), write).await
        })
    }

    async fn sources(
        &self,
        driver: &ScenarioDriver,
        old_disk: &SimulatedDisk,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Result<Sources, String> {
        let mut directories = Err("there is no data directory".to_owned());
        if let Some(image) = self.disk {
            old_disk.put_back(image);
            let reading = async {
                let reader = OfflineReader::open(old_disk.handle()).await.map_err(describe)?;
                QuorumRecovery::of_reader("disk".into(), reader, progress).await.map_err(describe)
            };
            directories = reading.await;
        }
        let mut lines = None;
        if let Some(archive) = self.archive {
            let archive = archive.clone().with_buggify(buggify_with_bug(driver.spec().planted));
            lines = Some(TimeLines::read(&archive).await.map_err(describe)?);
        }
        let (wanted, directories) = match (self.target, lines.clone()) {
            (None, _) => (Wanted::Recovery, Some(directories?)),
            (Some(target), Some(lines)) => {
                (Wanted::Archive { lines, cluster: self.cluster, target }, directories.ok())
            }
            (Some(_target), None) => return Err("there is no archive".to_owned()),
        };
        let archive = lines.map_or(OwnArchive::None, OwnArchive::Read);
        let site = driver.spec().sites.is_none().then(String::new);
        Ok(Sources { wanted, directories, archive, replaced_cluster: None, site })
    }
}

/// Runs a command with an empty disk between two steps of a simulation.
pub(super) fn with_a_disk<T>(
    seed: u64,
    driver: &ScenarioDriver,
    command: impl AsyncFnOnce(&SimulatedDisk) -> T,
) -> T {
    let disk = SimulatedDisk::new(seed, 0, Trace::default());
    let result = block_on(async {
        let clock = Arc::new(NodeClock::simulated(driver.wall_ms(), 1.0));
        Scope::simulated(seed, clock).run(Box::pin(command(&disk))).await
    });
    // The number of tasks that the storage has started must not influence the rest of the run.
    task_ids::align();
    result
}

struct NoProgress;

impl ProgressReporter for NoProgress {
    fn begin(&self, _what: String, _bytes: u64) {}

    fn begin_steps(&self, _what: String, _steps: u64) {}

    fn advance(&self, _bytes: u64) {}

    fn end(&self) {}
}

/// Reads an archive between two steps of a simulation.
pub(crate) fn block_on<T>(reading: impl Future<Output = T>) -> T {
    // The objects are in memory, so nothing blocks; the runtime only provides timers for timeouts.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O needs nothing that could fail").block_on(reading)
}

pub(super) fn describe(error: impl Error) -> String {
    with_causes(&error)
}
