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

use std::{
    fs::DirBuilder,
    os::unix::{fs::DirBuilderExt as _, process::ExitStatusExt as _},
    path::PathBuf,
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use mainstay_api::{Drill, DrillPoint};
use mainstay_consensus::Status;
use mainstay_kv::{SiteEvent, SiteEventKind, SiteRole};
use mainstay_replica::memory_limit::ChildReservation;
use mainstay_world::{BoxFuture, Instant, random_u64, wall_clock_ms, whole_ms};
use serde_json::Value;
use tracing::{info, warn};

use super::next_time;
use crate::{
    Sites,
    jobs::{own_command, reserve_restore},
};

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
            let drill = match reserve_restore(&self.sites, resident_bytes, &self.scratch) {
                Err(why) => Some(Drill { error: Some(why), ..drill }),
                Ok(memory) => self.restore(drill, revision, &memory).await,
            };
            let Some(drill) = drill else {
                info!("a restore drill was stopped by a signal, and is not recorded");
                self.clean_up();
                break;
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

    /// Restores `revision`, or the newest point, and completes `drill` with the result. `None` if the
    /// restore was told to stop, as with its node, which says nothing about the archive.
    async fn restore(
        &self,
        drill: Drill,
        revision: Option<u64>,
        memory: &ChildReservation,
    ) -> Option<Drill> {
        let written = self.sites.replica().read(|store| (store.revision(), store.wall_ms()));
        let chain = self.sites.archiver().status().chain;
        let began = Instant::now();
        let restored =
            mainstay_world::timeout(RESTORE_MAX, self.run_restore(chain, revision, memory)).await;
        let restored = restored.unwrap_or(Err(DrillFailure::Timeout));
        let drill = Drill { restore_ms: whole_ms(began.elapsed()), ..drill };
        match restored.and_then(|document| completed(drill.clone(), &document, written)) {
            Ok(drill) => Some(drill),
            Err(DrillFailure::Killed(status)) if is_told_to_stop(status) => None,
            Err(error) => Some(Drill { error: Some(error.to_string()), ..drill }),
        }
    }

    /// Runs `mainstay restore` for `revision`, or for the newest point, and returns its report.
    async fn run_restore(
        &self,
        chain: u64,
        revision: Option<u64>,
        memory: &ChildReservation,
    ) -> Result<Value, DrillFailure> {
        // The restore keeps its temporary files in the nearest directory that exists.
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.scratch);
        made.map_err(|error| DrillFailure::Scratch(self.scratch.clone(), error))?;
        let mut command = own_command(&self.program);
        command
            .args(["restore", "--low-priority", "--yes", "--output", "json", "--name", "drill"])
            // The copy never takes the cluster's place, so it gives up nothing.
            .arg("--accept-loss")
            .args(["--from", &self.from, "--cluster", &chain.to_string(), "--into"])
            .arg(self.scratch.join("state"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        if let Some(key_file) = &self.key_file {
            command.arg("--archive-key-file").arg(key_file);
        }
        if let Some(revision) = revision {
            command.args(["--revision", &revision.to_string()]);
        }
        let child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(DrillFailure::NotStarted)?;
        memory.started(child.id());
        let ended = child.wait_with_output().await.map_err(DrillFailure::NotStarted)?;
        if !ended.status.success() {
            let message = error_of(&String::from_utf8_lossy(&ended.stderr));
            return Err(match ended.status.signal().is_some() || message.is_empty() {
                true => DrillFailure::Killed(ended.status),
                false => DrillFailure::Restore { message },
            });
        }
        Ok(serde_json::from_slice(&ended.stdout)?)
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

/// The longest time for a restore: 64 GiB at 5 MB/s.
const RESTORE_MAX: Duration = Duration::from_secs(4 * 3_600);

/// The part of an error that is kept.
const ERROR_BYTES_MAX: usize = 2_000;

/// Why a drill has failed.
#[derive(Debug, thiserror::Error)]
enum DrillFailure {
    #[error("{} cannot be made: {}", .0.display(), .1)]
    Scratch(PathBuf, std::io::Error),
    #[error("the restore cannot be started: {0}")]
    NotStarted(std::io::Error),
    #[error("the restore did not end within {} s", RESTORE_MAX.as_secs())]
    Timeout,
    #[error("the restore has ended with {0}; a lack of memory is the usual cause")]
    Killed(ExitStatus),
    #[error("{message}")]
    Restore { message: String },
    #[error("the report of the restore cannot be read: {0}")]
    Report(#[from] serde_json::Error),
    #[error("the report of the restore has no number at {0}")]
    NoNumber(&'static str),
    #[error("the point was restored, but {why}")]
    Unreadable { why: String },
}

/// Whether a process has ended by SIGHUP, SIGINT or SIGTERM.
fn is_told_to_stop(status: ExitStatus) -> bool {
    matches!(status.signal(), Some(1 | 2 | 15))
}

/// Adds the results in the report of a restore to `drill`. `written` is the revision of the cluster,
/// and the time of the last write in it, when the restore began.
fn completed(drill: Drill, document: &Value, written: (u64, u64)) -> Result<Drill, DrillFailure> {
    let number = |field: &'static str| {
        let text = document.pointer(field).and_then(Value::as_str);
        let number = text.and_then(|text| text.parse::<u64>().ok());
        number.ok_or(DrillFailure::NoNumber(field))
    };
    if let Some(why) = document["unreadable"].as_str() {
        return Err(DrillFailure::Unreadable { why: why.to_owned() });
    }
    let revision = number("/newest/revision")?;
    let wall_ms = document["newest"]["wall_ms"].as_u64();
    let wall_ms = wall_ms.ok_or(DrillFailure::NoNumber("/newest/wall_ms"))?;
    // The revision is 0 if the archive does not know it.
    let is_behind = if revision == 0 { wall_ms < written.1 } else { revision < written.0 };
    Ok(Drill {
        revision: number("/revision")?,
        hashes_compared: number("/hashes_compared")?,
        // A clock that was set back does not undo a loss.
        lost_ms: if is_behind { wall_clock_ms().saturating_sub(wall_ms).max(1) } else { 0 },
        ..drill
    })
}

/// The error in what the program wrote to standard error.
fn error_of(stderr: &str) -> String {
    let documents = stderr.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut errors = documents.filter_map(|line| line["error"].as_str().map(str::to_owned));
    let mut error = errors.next().unwrap_or_else(|| stderr.trim().to_owned());
    error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
    error
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn writes_that_are_not_archived_yet_count_as_lost() {
        let now_ms = wall_clock_ms();
        let document = |revision: &str, age_ms: u64| {
            let wall_ms = now_ms - age_ms;
            let newest = json!({ "revision": revision, "wall_ms": wall_ms });
            json!({ "revision": "7", "hashes_compared": "3", "newest": newest })
        };
        let drill = |document, written| {
            completed(Drill::default(), &document, written).expect("the report is complete")
        };
        let lost = |document, written| drill(document, written).lost_ms;
        assert_eq!(lost(document("9", 60_000), (9, now_ms - 60_000)), 0, "nothing came after it");
        assert!(lost(document("8", 60_000), (9, now_ms)) >= 60_000);
        assert!(lost(document("8", 0), (9, now_ms - 60_000)) > 0, "the clock was set back");
        let drill = drill(document("9", 0), (9, now_ms));
        assert_eq!((drill.revision, drill.hashes_compared), (7, 3));
    }

    #[test]
    fn a_report_that_does_not_show_the_newest_point_fails_the_drill() {
        let newest = json!({ "revision": "7", "wall_ms": 1 });
        for document in [
            json!({ "revision": "7", "hashes_compared": "3" }),
            json!({ "revision": "7", "hashes_compared": "3", "newest": newest, "unreadable": "x" }),
        ] {
            assert!(completed(Drill::default(), &document, (7, 1)).is_err(), "{document}");
        }
    }

    #[test]
    fn the_error_is_extracted_from_the_output_of_the_program() {
        let stderr = "{\"note\":\"x\"}\n{\"error\":\"the archive is empty\"}\n";
        assert_eq!(error_of(stderr), "the archive is empty");
        assert_eq!(error_of("killed\n"), "killed");
        assert_eq!(error_of(&"é".repeat(3_000)).len(), ERROR_BYTES_MAX);
    }

    #[test]
    fn a_restore_that_is_told_to_stop_is_no_failure_and_one_that_is_killed_says_so() {
        let [terminated, killed] = [15, 9].map(ExitStatus::from_raw);
        assert!(is_told_to_stop(terminated) && !is_told_to_stop(killed));
        assert!(DrillFailure::Killed(killed).to_string().contains("SIGKILL"));
    }
}
