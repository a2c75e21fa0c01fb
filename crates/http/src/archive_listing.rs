//! Lists what the archive contains with the node's own access to it, for the API and the console.

use std::time::Duration;

use http::StatusCode;
use mainstay_api::{BaseList, ErrorCode, LostWritePage};
use mainstay_disaster_recovery::{ArchiveContents, ArchiveError, LostWritesCursor};
use mainstay_service::RequestContext;
use mainstay_world::{BoxFuture, timeout, with_causes};

use crate::{problem::Problem, state::AppState};

/// The longest time for a listing: a little less than that after which proxies give up.
const LISTING_MAX: Duration = Duration::from_secs(55);

/// The base backups.
///
/// # Errors
/// The user is no administrator, or the archive cannot be read.
pub async fn bases(state: &AppState, context: &RequestContext) -> Result<BaseList, Problem> {
    list(state, context, "list the bases", |contents| contents.bases()).await
}

/// The page of lost writes after `cursor`.
///
/// # Errors
/// As [`bases`].
pub async fn lost_writes(
    state: &AppState,
    context: &RequestContext,
    cursor: Option<&str>,
) -> Result<LostWritePage, Problem> {
    let malformed = || Problem::bad_parameter("cursor", "is not one that a page ended with");
    let from =
        cursor.map(|text| LostWritesCursor::parse(text).ok_or_else(malformed)).transpose()?;
    list(state, context, "list the lost writes", |contents| contents.lost_writes(from)).await
}

async fn list<T>(
    state: &AppState,
    context: &RequestContext,
    subject: &str,
    read: impl FnOnce(&ArchiveContents) -> BoxFuture<'_, Result<T, ArchiveError>>,
) -> Result<T, Problem> {
    let entry = state.service.administer(context, "backup", subject.to_owned()).await?;
    let listing = async {
        let archiver = state.archiver().ok_or_else(Problem::no_archive)?;
        let listed = timeout(LISTING_MAX, async { read(&archiver.contents().await?).await }).await;
        let why = match listed {
            Ok(Ok(listed)) => return Ok(listed),
            Ok(Err(error)) => with_causes(&error),
            Err(_elapsed) => format!("that takes more than {} s", LISTING_MAX.as_secs()),
        };
        let detail = format!("the archive cannot be listed: {why}");
        Err(Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::Archive,
            "The archive failed",
            detail,
        ))
    };
    let listed = listing.await;
    match &listed {
        Ok(_listed) => entry.done(),
        Err(problem) => entry.refused(&problem.detail()),
    }
    listed
}
