//! Keeps `restore-keys --time` from taking the end of an archive that lags for the wanted state.
//!
//! An archive without an entry after the wanted time cannot tell whether the cluster wrote more by
//! then. The cluster can: it has not if it is still at the archive's revision.

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use mainstay_client::{Backup, CallError, Client, PageRequest};
use mainstay_disaster_recovery::RestoreSummary;
use mainstay_world::{Instant, sleep};

use crate::{exit::CommandRefused, output::format::show_write_time};

/// How long the archive gets to catch up: several of its default intervals.
const WAIT_MAX: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The revision of the cluster, by a linearizable read below `prefix`.
pub(super) async fn cluster_revision(client: &Client, prefix: &str) -> Result<u64, CallError> {
    let prefix = Bytes::copy_from_slice(prefix.as_bytes());
    let request = PageRequest { prefix, count_only: true, ..PageRequest::default() };
    Ok(client.page(&request).await?.value.revision)
}

/// Waits a little for the cluster's archive to reach `revision`, or to pass the time `wall_ms`.
pub(super) async fn wait(client: &Client, revision: u64, wall_ms: u64) -> Result<(), CallError> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let newest = client.backup().await?.value.newest;
        let has_arrived =
            newest.is_some_and(|point| point.revision >= Some(revision) || point.time_ms > wall_ms);
        if has_arrived || Instant::now() >= deadline {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Refuses a state that may be older than the wanted one. The cluster had reached `revision` before
/// the restore began; `is_own` is set if the archive is known to be its own.
pub(super) async fn check(
    client: &Client,
    restored: &RestoreSummary,
    revision: u64,
    is_own: bool,
) -> anyhow::Result<()> {
    if !restored.is_after_archive || restored.revision >= revision {
        return Ok(());
    }
    if !is_own {
        let backup = client.backup().await.context(
            "the archive ends before that time, and the cluster cannot say whether it is its own; \
             nothing was changed. Choose the point with --revision",
        )?;
        if !is_archive_of(&backup.value, restored.cluster_id) {
            return Ok(());
        }
    }
    Err(CommandRefused(format!(
        "the state at that time is not known yet: the archive ends with revision {} of {}, and \
         the cluster is at revision {revision}; nothing was changed. Repeat the command when \
         `mainstay backup status` shows a later point, or choose the point with --revision",
        restored.revision,
        show_write_time(restored.wall_ms),
    ))
    .into())
}

/// Whether `chain` is the first or the present chain of the cluster.
fn is_archive_of(backup: &Backup, chain: u64) -> bool {
    backup.cluster_id == chain || backup.chain == Some(format!("{chain:016x}"))
}
