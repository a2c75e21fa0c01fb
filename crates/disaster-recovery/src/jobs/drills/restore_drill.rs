//! Restore drills: regularly restores the archive into a scratch directory, and records the result.
//!
//! Each drill restores the newest point and a random one. The restore is a process of its own, the
//! same `mainstay restore` that an operator would run. So a drill tests exactly that, its memory is
//! returned when it ends, a crash does not affect the node, and it gets only otherwise idle CPU
//! time. It does not start if memory or disk could become scarce for the node.
//!
//! Of the nodes of a cluster, one that does not lead does the drill. Which one is decided by each
//! node on its own; if they disagree for a moment, two drills or none take place.
//!
//! At a standby, the restore of the newest point also counts as its promotion drill, and the result
//! is recorded in the history of the site.

use std::{path::PathBuf, sync::Arc};

use mainstay_api::{Drill, DrillPoint};
use mainstay_consensus::Status;
use mainstay_kv::{SiteEvent, SiteEventKind, SiteRole};
use mainstay_world::{BoxFuture, random_u64, wall_clock_ms, whole_ms};
use tracing::{info, warn};

use super::{restore_process::RestoreProcess, schedule::next_time};
use crate::{Sites, jobs::restore_obstacle};

/// What restore drills need of the node's monitoring.
pub trait DrillMonitor: Send + Sync {
    /// Returns when an operator has requested a drill.
    fn requested(&self) -> BoxFuture<'_, ()>;
    /// Publishes whether a drill is running.
    fn set_running(&self, is_running: bool);
    /// Stores the result of a drill.
    fn record(&self, drill: &Drill);
    /// The memory that this process uses, if that is known.
    fn resident_bytes(&self) -> Option<u64>;
}

/// The restore drills of a node.
pub struct RestoreDrills {
    /// The program, which has the command `restore`.
    pub program: PathBuf,
    /// Where the archive is, as for `restore --from`.
    pub from: String,
    /// The keys of the archive, if it is encrypted.
    pub key_file: Option<PathBuf>,
    /// When to do drills, in cron's syntax; `None` for only on request.
    pub schedule: Option<String>,
    /// The directory for the restored state; removed after each drill.
    pub scratch: PathBuf,
    /// The node's site, with its archiver.
    pub sites: Sites,
    /// Where requests come from, and results go.
    pub monitor: Box<dyn DrillMonitor>,
}

impl RestoreDrills {
    /// Starts the task. Call inside the node's [`Scope`](mainstay_world::Scope).
    pub fn start(self) {
        let drills = Arc::new(self);
        mainstay_world::spawn_restarted("restore-drills", move || {
            let drills = Arc::clone(&drills);
            async move { drills.run().await }
        });
    }

    /// Does drills on schedule and on request.
    async fn run(&self) -> ! {
        // A killed node or a panic may have interrupted a drill.
        self.monitor.set_running(false);
        self.clean_up();
        loop {
            let due = tokio::select! {
                biased;
                () = self.monitor.requested() => true,
                () = next_time(self.schedule.as_deref()) => is_drill_node(&self.sites.cluster().status()),
            };
            if due {
                self.drill().await;
            }
        }
    }

    /// Restores the newest point and a random one.
    async fn drill(&self) {
        self.monitor.set_running(true);
        self.sites.archiver().take_inventory().await;
        for (point, revision) in
            [(DrillPoint::Newest, None), (DrillPoint::Random, self.random_revision())]
        {
            if point == DrillPoint::Random && revision.is_none() {
                continue;
            }
            let lag_ms = self.standby_lag_ms();
            let started_ms = wall_clock_ms();
            let drill = Drill { started_ms, point: point.to_string(), ..Drill::default() };
            let resident_bytes = self.monitor.resident_bytes();
            let drill = match restore_obstacle(&self.sites, resident_bytes, &self.scratch) {
                Some(why) => Drill { error: Some(why), ..drill },
                None => self.restore(drill, revision).await,
            };
            match &drill.error {
                None => info!(
                    point = point.as_str(),
                    revision = drill.revision,
                    restore_ms = drill.restore_ms,
                    lost_ms = drill.lost_ms,
                    "a restore drill succeeded"
                ),
                Some(error) => warn!(point = point.as_str(), %error, "a restore drill failed"),
            }
            self.monitor.record(&drill);
            if revision.is_none() {
                record_promotion(&self.sites, &drill, lag_ms).await;
            }
            self.clean_up();
        }
        self.monitor.set_running(false);
    }

    /// How far this site is behind its primary; `None` at the primary itself.
    fn standby_lag_ms(&self) -> Option<u64> {
        let is_primary =
            self.sites.replica().gate().rules().is_primary(&self.sites.replica().site());
        self.sites.log().staleness_across_sites().filter(|_lag| !is_primary).map(whole_ms)
    }

    async fn restore(&self, drill: Drill, revision: Option<u64>) -> Drill {
        let written = self.sites.replica().read(|store| (store.revision(), store.wall_ms()));
        let process = RestoreProcess {
            program: &self.program,
            from: &self.from,
            key_file: self.key_file.as_deref(),
            cluster_id: self.sites.archiver().status().chain,
            revision,
            scratch: &self.scratch,
        };
        process.run(drill, written).await
    }

    /// A revision that the archive can restore, before the newest; `None` if there is none, or this
    /// node does not know it yet.
    fn random_revision(&self) -> Option<u64> {
        let status = self.sites.archiver().status();
        let (from, to) = (status.oldest?.revision()?, status.newest?.revision()?);
        let span = to.checked_sub(from).filter(|span| *span > 0)?;
        Some(from + random_u64() % span)
    }

    fn clean_up(&self) {
        if let Err(error) = std::fs::remove_dir_all(&self.scratch)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            warn!(%error, directory = %self.scratch.display(),
                "the scratch directory of a drill cannot be removed");
        }
    }
}

/// Records a restore of the newest point as a promotion drill, if this is a standby. `lag_ms` is its
/// lag when the drill began.
async fn record_promotion(sites: &Sites, drill: &Drill, lag_ms: Option<u64>) {
    if sites.replica().site().role != SiteRole::Standby {
        return;
    }
    let event = match &drill.error {
        Some(error) => sites.event(SiteEventKind::DrillMissed, error.clone()),
        None => SiteEvent {
            revision: drill.revision,
            rto_ms: Some(drill.restore_ms),
            rpo_ms: lag_ms,
            ..sites.event(
                SiteEventKind::PromotionDrill,
                "made a cluster of an isolated copy".to_owned(),
            )
        },
    };
    sites.record(event).await;
}

/// Whether this node is the one that does the drills: the healthy member with the lowest id that
/// does not lead, or the leader if it is alone.
fn is_drill_node(status: &Status) -> bool {
    let healthy = status.members.values().filter(|member| member.healthy).map(|member| member.id);
    let chosen = healthy.filter(|id| Some(*id) != status.leader).min();
    chosen.or(status.leader) == Some(status.node_id)
}
