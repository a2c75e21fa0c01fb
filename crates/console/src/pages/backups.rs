//! The page with the contents of the archive, and the card with the jobs of all members.
//!
//! Listing the archive takes many requests to its store, so this page does not refresh itself.

use std::sync::Arc;

use axum::Extension;
use mainstay_admin::{Call, operations::backup, tables};
use mainstay_api::{BaseList, Job, JobList, JobState, LostWritePage};
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Admin, ErrorResponse};
use mainstay_service::Access;
use maud::{Html, html};

use super::needing;
use crate::{
    Console,
    format::{label, sentence},
    layout::Page,
    widgets::{badge, card, empty, heading, note, report_table, table, time},
};

/// The most rows of each table.
const ROWS_MAX: usize = 200;

/// The number of jobs that are shown.
const JOBS: usize = 10;

/// `GET /console/backups`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Admin(call): Admin,
) -> Result<Page, ErrorResponse> {
    let Call { node, context } = &call;
    console.authorize(context).await?;
    let authorized = node.service.authorize(context, "backup", Access::Administer).await;
    authorized.map_err(|error| needing(error, "the role root"))?;
    let bases = backup::bases(call.clone()).await?;
    let lost = backup::lost_writes(call, None).await?;
    let content = html! {
        (heading("Contents of the archive", "This node has just read them from the archive."))
        @if let Some(why) = &bases.incomplete {
            (note(Severity::Warning, html! { "Later objects may be missing here. " (sentence(why)) }))
        }
        (card("bases", "Base backups", "the newest first", self::bases(&bases)))
        (card("lost", "Writes that failovers lost", "", lost_writes(&lost)))
    };
    Ok(Page::new("recovery", "Contents of the archive", content))
}

fn bases(list: &BaseList) -> Html {
    html! {
        (report_table(&tables::bases(list.bases.iter().rev().take(ROWS_MAX))))
        @if list.bases.len() > ROWS_MAX { (has_more("mainstay backup list")) }
    }
}

fn lost_writes(page: &LostWritePage) -> Html {
    if page.writes.is_empty() {
        return empty("None are reported. A former primary writes its report when it returns.");
    }
    let shortened = |write: &str| write[..write.floor_char_boundary(300)].to_owned();
    let rows =
        page.writes.iter().take(ROWS_MAX).map(|lost| [html! { code { (shortened(&lost.write)) } }]);
    html! {
        (table(["Time, user and command"], rows))
        @if page.writes.len() > ROWS_MAX || page.cursor.is_some() { (has_more("mainstay backup lost-writes")) }
    }
}

fn has_more(command: &str) -> Html {
    empty(html! { "There are more; " code { (command) } " lists all." })
}

/// The newest jobs; a running one can be cancelled.
pub(super) fn jobs(list: &JobList) -> Html {
    let row = |job: &Job| {
        let severity = match job.state {
            JobState::Succeeded => Some(Severity::Ok),
            JobState::Failed => Some(Severity::Critical),
            _ => None,
        };
        let state = html! {
            (badge(severity, label(job.state.as_str())))
            @if let Some(error) = &job.error { small { (sentence(error)) } }
            @if let Some(progress) = &job.progress {
                small {
                    (label(&progress.stage)) ": " (progress.done)
                    @if let Some(total) = progress.total { " of " (total) }
                }
                a href={ "admin?cancel_job=" (job.id) } { "Cancel" }
            }
        };
        let what = html! { (sentence(&job.understood)) @if job.dry_run { small { "Dry run" } } };
        [what, time(job.started_ms), html! { (job.node) }, state]
    };
    let content = html! {
        @if list.jobs.is_empty() {
            (empty(html! { "None. " a href="admin" { "Administration" } " starts a verification or a scrub." }))
        } @else {
            (table(["Job", "Started", "Node", "State"], list.jobs.iter().take(JOBS).map(row)))
        }
        @for name in list.errors.keys() { (empty(html! { "The jobs of " (name) " are not known." })) }
    };
    card("jobs", "Jobs", "of all members", content)
}
