//! Restore drills: regularly restores the archive into a scratch folder, and records the result.
//!
//! Each drill restores the newest point and a random one. The restore is a process of its own, the
//! same `mainstay restore` that an operator would run. So a drill tests exactly that, its memory is
//! returned when it ends, a crash does not affect the node, and it gets only otherwise idle CPU
//! time. It does not start if memory or disk could become scarce for the node.
//!
//! Of the nodes of a cluster, one that does not lead does the drill. Which one is decided by each
//! node on its own; if they disagree for a moment, two drills or none take place.

mod promotion;
mod trial;

use std::{convert::Infallible, path::PathBuf, str::FromStr as _, sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use croner::Cron;
use mainstay_api::Drill;
use mainstay_consensus::{Consensus, Status};
use mainstay_disaster_recovery::{Point, Sites};
use mainstay_monitoring::{DrillLog, process::resident_bytes, site_status};
use mainstay_world::{free_bytes, memory_bytes_max, random_u64, wall_clock_ms};
use tracing::{info, warn};
use trial::Trial;

use crate::{config::Config, drills::promotion::record_promotion};

/// The schedule is checked at least this often, since the wall clock may be adjusted.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);

/// Memory that a restore needs beside the state.
const MEMORY_BESIDE: u64 = 256 * 1024 * 1024;

/// What a node needs for its drills.
struct Drills {
    /// The program, which has the command `restore`.
    program: PathBuf,
    /// Where the archive is, as for `restore --from`.
    from: String,
    /// The keys of the archive, if it is encrypted.
    key_file: Option<PathBuf>,
    /// When to do drills, in cron's syntax; `None` for only on request.
    schedule: Option<String>,
    /// The folder for the restored state; removed after each drill.
    scratch: PathBuf,
    sites: Sites,
    consensus: Consensus,
    log: Arc<DrillLog>,
}

/// Starts the drills of a node that archives, if it knows its program.
pub(crate) fn start(config: &Config, sites: Option<&Sites>, log: &Arc<DrillLog>) {
    let (Some(program), Some(archive)) = (&config.program, &config.archive) else { return };
    let Some(sites) = sites else { return };
    log.enable();
    let drills = Arc::new(Drills {
        program: program.clone(),
        from: archive.url.clone(),
        key_file: archive.key_file.as_ref().map(|file| file.path.clone()),
        schedule: archive.drills.clone(),
        scratch: config.data_dir.join("drill"),
        sites: sites.clone(),
        consensus: sites.consensus().clone(),
        log: Arc::clone(log),
    });
    mainstay_world::spawn_restarted("restore-drills", move || {
        let drills = Arc::clone(&drills);
        async move { match drills.run().await {} }
    });
}

impl Drills {
    /// Does drills on schedule and on request.
    async fn run(&self) -> Infallible {
        // A killed node or a panic may have interrupted a drill.
        self.log.set_running(false);
        self.clean_up();
        loop {
            let due = tokio::select! {
                biased;
                () = self.log.wanted() => true,
                () = next_time(self.schedule.as_deref()) => is_ours(&self.consensus.status()),
            };
            if due {
                self.drill().await;
            }
        }
    }

    /// Restores the newest point and a random one.
    async fn drill(&self) {
        self.log.set_running(true);
        self.sites.archiver().audit().await;
        for (point, revision) in [("newest", None), ("random", self.random_revision())] {
            if point == "random" && revision.is_none() {
                continue;
            }
            let lag_ms = site_status::of(&self.sites).lag_ms;
            let started_ms = wall_clock_ms();
            let drill = Drill { started_ms, point: point.to_owned(), ..Drill::default() };
            let drill = match self.obstacle() {
                Some(why) => Drill { error: Some(why), ..drill },
                None => self.trial(drill, revision).await,
            };
            match &drill.error {
                None => info!(
                    point,
                    revision = drill.revision,
                    restore_ms = drill.restore_ms,
                    lost_ms = drill.lost_ms,
                    "a restore drill succeeded"
                ),
                Some(error) => warn!(point, %error, "a restore drill failed"),
            }
            self.log.add(&drill);
            if revision.is_none() {
                record_promotion(&self.sites, &drill, lag_ms).await;
            }
            self.clean_up();
        }
        self.log.set_running(false);
    }

    async fn trial(&self, drill: Drill, revision: Option<u64>) -> Drill {
        let written = self.consensus.read(|store| (store.revision(), store.wall_ms()));
        let trial = Trial {
            program: &self.program,
            from: &self.from,
            key_file: self.key_file.as_deref(),
            cluster_id: self.sites.archiver().status().chain,
            revision,
            scratch: &self.scratch,
        };
        trial.run(drill, written).await
    }

    /// Why a restore would take memory or disk space from the node.
    fn obstacle(&self) -> Option<String> {
        let bytes = self.consensus.read(|store| store.space().bytes);
        let memory = memory_bytes_max().zip(resident_bytes());
        let memory = memory.map(|(most, own)| most.saturating_sub(own));
        let needed = bytes + bytes / 4 + MEMORY_BESIDE;
        if let Some(left) = memory.filter(|left| *left < needed) {
            return Some(format!(
                "the restore needs {} MiB of memory and {} MiB are left beside this node",
                needed >> 20,
                left >> 20
            ));
        }
        let folder = self.scratch.parent().unwrap_or(&self.scratch);
        let free = free_bytes(folder).ok().filter(|free| *free < bytes.saturating_mul(3));
        free.map(|free| {
            format!("{} MiB are free on the disk, which the node itself may need", free >> 20)
        })
    }

    /// A revision that the archive can restore, before the newest; `None` if there is none, or this
    /// node does not know it yet.
    fn random_revision(&self) -> Option<u64> {
        let status = self.sites.archiver().status();
        let revision = |point: Option<Point>| Some(point?.state?.revision);
        let (from, to) = (revision(status.oldest)?, revision(status.newest)?);
        let span = to.checked_sub(from).filter(|span| *span > 0)?;
        Some(from + random_u64() % span)
    }

    fn clean_up(&self) {
        if let Err(error) = std::fs::remove_dir_all(&self.scratch)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            warn!(%error, folder = %self.scratch.display(),
                "the scratch folder of a drill cannot be removed");
        }
    }
}

/// Whether this node is the one that does the drills: the healthy member with the lowest id that
/// does not lead, or the leader if it is alone.
fn is_ours(status: &Status) -> bool {
    let healthy = status.members.values().filter(|member| member.healthy).map(|member| member.id);
    let chosen = healthy.filter(|id| Some(*id) != status.leader).min();
    chosen.or(status.leader) == Some(status.node_id)
}

/// Returns at the next scheduled time.
pub(crate) async fn next_time(schedule: Option<&str>) {
    let schedule = schedule.map(Cron::from_str);
    let Some(Ok(schedule)) = schedule else { return std::future::pending().await };
    let Some(next_ms) = next_after(&schedule, wall_clock_ms()) else {
        let schedule = schedule.as_str();
        warn!(
            schedule,
            "a schedule of drills names no future time, so they never run; correct it, or write off"
        );
        return std::future::pending().await;
    };
    loop {
        let left = Duration::from_millis(next_ms.saturating_sub(wall_clock_ms()));
        if left.is_zero() {
            return;
        }
        mainstay_world::sleep(left.min(LOOK_INTERVAL)).await;
    }
}

/// The first time of a schedule after `now_ms`.
fn next_after(schedule: &Cron, now_ms: u64) -> Option<u64> {
    let now: DateTime<Utc> = DateTime::from_timestamp_millis(i64::try_from(now_ms).ok()?)?;
    let next = schedule.find_next_occurrence(&now, false).ok()?;
    u64::try_from(next.timestamp_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_gives_the_next_time_in_utc() {
        let daily = Cron::from_str("0 3 * * *").expect("is a schedule");
        // 2026-12-19T17:30:00Z, and 03:00 on the next two days.
        let next = next_after(&daily, 1_797_701_400_000);
        assert_eq!(next, Some(1_797_735_600_000));
        assert_eq!(next.and_then(|next| next_after(&daily, next)), Some(1_797_822_000_000));
    }
}
