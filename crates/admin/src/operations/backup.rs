//! Writes base backups, starts restore drills, and lists the archive with the node's own access to it.

use std::time::Duration;

use http::StatusCode;
use mainstay_api::{BackupPoint, BaseList, DrillStarted, ErrorCode, LostWritePage};
use mainstay_disaster_recovery::{ArchiveContents, ArchiveError, Archiver, LostWritesCursor};
use mainstay_world::{BoxFuture, timeout, with_causes};

use crate::{
    node::{Call, Node},
    problem::Problem,
    report::archive_status::point,
};

/// The longest time for a listing: a little less than that after which proxies give up.
const LISTING_MAX: Duration = Duration::from_secs(55);

/// Archives the present state as a base backup.
///
/// # Errors
/// The user is no administrator, or the archive cannot be written.
pub async fn archive_base(call: Call) -> Result<BackupPoint, Problem> {
    call.admit_root("backup").await?;
    let archiver = call.node.archiver().ok_or_else(Problem::no_archive)?;
    let not_archived = |status, why| failed(status, format!("no base was archived: {why}"));
    // A node that cannot read the chain may have the wrong key, or none. Its base would be
    // unreadable for the others, or in the clear. Clients do not retry a conflict.
    let status = archiver.status();
    if let Some(trouble) = status.error.filter(|_trouble| status.newest.is_none()) {
        return Err(not_archived(StatusCode::CONFLICT, trouble));
    }
    let archiving = async {
        let base = if call.context.dry_run {
            foresee_base(archiver, &call.node).await
        } else {
            archiver.write_base().await.map(|it| point(it.at)).map_err(|error| with_causes(&error))
        };
        base.map_err(|why| not_archived(StatusCode::SERVICE_UNAVAILABLE, why))
    };
    call.audited("backup", "archive a base", archiving).await
}

/// The point that a base would have, if this site writes the archive and has no trouble with it.
async fn foresee_base(archiver: &Archiver, node: &Node) -> Result<BackupPoint, String> {
    node.replica.primary_epoch().map_err(|closed| closed.to_string())?;
    archiver.take_inventory().await;
    let log_index = node.cluster.status().applied_index;
    let point = node.replica.read(|store| {
        let (revision, sequence) = (Some(store.revision()), store.sequence());
        BackupPoint { time_ms: store.wall_ms(), revision, sequence, log_index }
    });
    archiver.status().error.map_or(Ok(point), Err)
}

/// Starts a restore drill on this node, unless one is running.
///
/// # Errors
/// The user is no administrator, or there is no archive.
pub async fn start_drill(call: Call) -> Result<DrillStarted, Problem> {
    let starting = async {
        let started = call.node.reliability.drills.request(call.context.dry_run);
        Ok(DrillStarted { started: started.ok_or_else(Problem::no_archive)? })
    };
    call.audited("backup", "start a restore drill", starting).await
}

/// The base backups.
///
/// # Errors
/// The user is no administrator, or the archive cannot be read.
pub async fn bases(call: Call) -> Result<BaseList, Problem> {
    list(&call, "list the bases", |contents| contents.bases()).await
}

/// The page of lost writes after `cursor`.
///
/// # Errors
/// As [`bases`], or the cluster is fenced.
pub async fn lost_writes(call: Call, cursor: Option<&str>) -> Result<LostWritePage, Problem> {
    let malformed = || Problem::bad_parameter("cursor", "is not one that a page ended with");
    let from =
        cursor.map(|text| LostWritesCursor::parse(text).ok_or_else(malformed)).transpose()?;
    // Its own history is empty, which would read as "nothing was lost".
    if call.node.sites.as_ref().is_some_and(|sites| sites.observations().fenced_by.is_some()) {
        let why = "this cluster is fenced, and does not know the writes that its pair of sites has \
                   lost; ask the other site";
        return Err(failed(StatusCode::SERVICE_UNAVAILABLE, why.to_owned()));
    }
    list(&call, "list the lost writes", |contents| contents.lost_writes(from)).await
}

async fn list<T>(
    call: &Call,
    subject: &str,
    read: impl FnOnce(&ArchiveContents) -> BoxFuture<'_, Result<T, ArchiveError>>,
) -> Result<T, Problem> {
    let listing = async {
        let archiver = call.node.archiver().ok_or_else(Problem::no_archive)?;
        let listed = timeout(LISTING_MAX, async { read(&archiver.contents().await?).await }).await;
        let why = match listed {
            Ok(Ok(listed)) => return Ok(listed),
            Ok(Err(error)) => with_causes(&error),
            Err(_elapsed) => format!("that takes more than {} s", LISTING_MAX.as_secs()),
        };
        Err(failed(StatusCode::SERVICE_UNAVAILABLE, format!("the archive cannot be listed: {why}")))
    };
    call.audited("backup", subject, listing).await
}

fn failed(status: StatusCode, detail: String) -> Problem {
    Problem::new(status, ErrorCode::Archive, "The archive failed", detail)
}
