//! The page for recovery: what can be restored, how the drills went, and the state of the sites.

use std::{sync::Arc, time::Duration};

use axum::Extension;
use mainstay_admin::{
    Call,
    jobs::{self, Reach},
    tables,
};
use mainstay_api::{BackupPoint, Drill};
use mainstay_client::diagnosis::{Archive, Deployment, Severity, Site, SiteRole};
use mainstay_http::{Context, ErrorResponse};
use mainstay_service::{Access, RequestContext};
use mainstay_world::Instant;
use maud::{Html, html};

use super::{
    backups,
    members::{role_badge, witness_state},
};
use crate::{
    Console,
    format::{age, duration, label, seconds, sentence, since},
    layout::Page,
    widgets::{badge, card, empty, heading, note, or_dash, report_table, table, time},
};

const REFRESH_MS: u32 = 2_000;

const JOBS_WAIT: Duration = Duration::from_secs(2);

/// The number of drills that the role `root` sees; other users see the newest.
const DRILLS: usize = 10;

/// `GET /console/recovery`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
) -> Result<Page, ErrorResponse> {
    let authorized = console.authorize(&context).await?;
    let examined = console.node.examiner.examine(&authorized).await;
    let deployment = &examined.examination.deployment;
    let limit = if authorized.may(Access::Administer) { DRILLS } else { 1 };
    let drills = console.node.reliability.drills.newest(limit);
    let revisions = authorized.store(|store| (store.compact_revision().max(1), store.revision()));
    let own_site = examined.own_site();
    let status = own_site.and_then(|site| site.status.as_ref());
    let history = tables::site_history(status.iter().flat_map(|status| {
        let name = tables::site_name(&status.site, status.cluster_id);
        status.history.iter().rev().map(move |event| (name.clone(), event))
    }));
    let mut jobs = None;
    if authorized.may(Access::Administer) {
        // The page refreshes itself, so a silent member must not hold it up for long.
        let soon = RequestContext { deadline: Instant::now() + JOBS_WAIT, ..context.clone() };
        jobs = jobs::list(Call { node: Arc::clone(&console.node), context: soon }, Reach::Cluster)
            .await
            .ok();
    }
    let content = html! {
        (heading("Recovery", "What can be brought back, and how long that took when it was tried."))
        (archive(deployment.archive.as_ref(), deployment.now_ms))
        @if own_site.is_some_and(|site| site.role != SiteRole::Single) { (sites(deployment)) }
        @if history.height() > 0 { (card("history", "Changes of role", "", report_table(&history))) }
        @if deployment.archive.is_some() {
            (card("drills", "Restore drills", "of this node", self::drills(&drills)))
        }
        @if let Some(jobs) = &jobs { (backups::jobs(jobs)) }
        (without_archive(revisions))
    };
    Ok(Page::new("recovery", "Recovery", content).refreshed(REFRESH_MS))
}

fn archive(archive: Option<&Archive>, now_ms: u64) -> Html {
    let Some(Archive { location, error, failed_check, status, .. }) = archive else {
        let content = html! { div.body { p {
            "If the disks of all nodes are lost, only a saved snapshot brings the data back. With "
            code { "--archive URL" } " the nodes copy every change to a directory or a bucket."
        } } };
        return card("archive", "There is no archive", "", content);
    };
    let window = status.oldest.as_ref().zip(status.newest.as_ref());
    let title = match window {
        _ if failed_check.is_some() => "The latest check of the archive has failed".to_owned(),
        Some((oldest, newest)) => {
            // The points from before a change of roles can be restored, too.
            let oldest = status.earlier.first().map_or(oldest, |range| &range.oldest);
            format!("Restorable window: {}", since(newest.time_ms, oldest.time_ms))
        }
        None if !status.earlier.is_empty() => {
            "Restorable up to the last change of roles".to_owned()
        }
        None if status.audit_age_ms.is_none() => "The archive is not checked yet".to_owned(),
        None => "Nothing can be restored yet".to_owned(),
    };
    let point = |name: &str, point: &BackupPoint| {
        html! { div {
            strong { (name) @if let Some(revision) = point.revision { ", revision " (revision) } }
            small { (time(point.time_ms)) }
            small { (since(now_ms, point.time_ms)) " ago" }
        } }
    };
    let content = html! { div.body {
        div { @for error in error.iter().chain(failed_check) { (note(Severity::Critical, html! { (sentence(error)) })) } }
        @let earlier = status.earlier.iter().map(|range| (&range.oldest, &range.newest));
        @for (oldest, newest) in window.into_iter().chain(earlier.rev()) {
            div.window { (point("From", oldest)) (point("To", newest)) }
        }
        dl.facts {
            div { dt { "Lag of the archive" } dd {
                (or_dash(status.archives.then(|| seconds(status.lag_ms))))
            } }
            div { dt { "Newest base" } dd {
                (or_dash(status.newest_base.as_ref().map(|it| since(now_ms, it.time_ms) + " ago")))
            } }
            div { dt { "Objects checked" } dd {
                (or_dash(status.audit_age_ms.map(|ms| age(ms) + " ago")))
            } }
            div { dt { "Contents" } dd { a href="backups" { "Bases and lost writes" } } }
            div { dt { "Runbook" } dd { a href="restored-cluster.md" { "Restore the cluster" } } }
        }
    } };
    card("archive", title, location, content)
}

fn sites(deployment: &Deployment) -> Html {
    let row = |site: &Site| {
        let status = site.status.as_ref();
        [
            html! { (label(&site.label())) },
            role_badge(site),
            html! { (site.revision) },
            or_dash(status.and_then(|it| it.lag_ms).map(duration)),
            or_dash(status.map(|it| it.loss_ms_max.map_or("no known bound".to_owned(), duration))),
            or_dash(status.map(|it| label(&it.failover))),
        ]
    };
    let columns =
        ["Site", "Role", "Revision", "Lag", "A failover loses at most", "Automatic failover"];
    let content = html! {
        (table(columns, deployment.sites.iter().map(row)))
        @for site in &deployment.sites { @for alarm in site.alarms() {
            div.body { (note(Severity::Warning, html! { (label(&site.label())) ": " (sentence(alarm)) })) }
        } }
    };
    let witness = match &deployment.witness {
        None => badge(None, "No witness"),
        Some(witness) if witness.error.is_some() => badge(Severity::Critical, "The witness fails"),
        Some(witness) => {
            let (severity, state) = witness_state(witness);
            badge(severity, format!("Witness: {state}"))
        }
    };
    card("sites", "Sites", witness, content)
}

fn drills(drills: &[Drill]) -> Html {
    if drills.is_empty() {
        return empty(html! {
            "None on this node. " code { "mainstay backup drills --start" } " starts one."
        });
    }
    report_table(&tables::drills(drills))
}

/// What the nodes' own data brings back.
fn without_archive((oldest, newest): (u64, u64)) -> Html {
    let rows = [
        [
            html! { "Deleted or overwritten keys" },
            html! { "the history of the store, revisions " (oldest) " to " (newest) },
            html! { a href="deleted-keys.md" { code { "mainstay restore-keys" } } },
        ],
        [
            html! { "A lost majority" },
            html! { "the data directory of one surviving node" },
            html! { a href="lost-quorum.md" { code { "mainstay recover" } } },
        ],
    ];
    card("local", "Without the archive", "", table(["What comes back", "From", "How"], rows))
}

#[cfg(test)]
mod tests {
    use mainstay_api::BackupRange;

    use super::*;

    #[test]
    fn the_window_has_both_ends_and_a_failed_drill_its_error() {
        let point = |time_ms| BackupPoint { time_ms, revision: Some(7), sequence: 1, log_index: 1 };
        let mut known = Archive::default();
        assert!(archive(Some(&known), 0).into_string().contains("not checked yet"));
        known.status.audit_age_ms = Some(1);
        assert!(archive(Some(&known), 0).into_string().contains("Nothing can be restored yet"));
        (known.status.oldest, known.status.newest) = (Some(point(398_000)), Some(point(998_000)));
        let text = archive(Some(&known), 1_000_000).into_string();
        assert!(text.contains("Restorable window: 10 min") && text.contains("2 s ago"), "{text}");
        known.status.earlier = vec![BackupRange { oldest: point(98_000), newest: point(398_000) }];
        assert!(archive(Some(&known), 1_000_000).into_string().contains("window: 15 min"));
        let mut damaged = known.clone();
        damaged.failed_check = Some("a base is damaged".to_owned());
        assert!(!archive(Some(&damaged), 1_000_000).into_string().contains("Restorable"));
        known.status.newest = None;
        assert!(archive(Some(&known), 1_000_000).into_string().contains("up to the last change"));

        let drill = Drill { restore_ms: 2_100, ..Drill::default() };
        let failed = Drill { error: Some("<gone>".to_owned()), ..drill.clone() };
        assert!(drills(&[drill]).into_string().contains(">2 s<"));
        let text = drills(&[failed]).into_string();
        assert!(text.contains("&lt;gone&gt;") && !text.contains(">2 s<"), "{text}");
    }
}
