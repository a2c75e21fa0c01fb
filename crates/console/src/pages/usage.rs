//! The page of `mainstay top`: space by prefix, load by client, and the limits of roles.

use std::sync::Arc;

use axum::Extension;
use mainstay_admin::{Call, tables, usage};
use mainstay_api::{SpaceKind, SpaceUsage};
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Context, ErrorResponse, Query};
use maud::{Html, html};
use serde::Deserialize;

use crate::{
    Console,
    format::{legible, size},
    layout::Page,
    widgets::{card, empty, encoded, heading, note, report_table},
};

/// Each refresh reads all versions below the prefix.
const REFRESH_MS: u32 = 5_000;

/// The prefixes and the clients that are shown.
const ROWS_SHOWN: usize = 20;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct UsageQuery {
    prefix: String,
}

/// `GET /console/usage`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    Query(UsageQuery { prefix }): Query<UsageQuery>,
) -> Result<Page, ErrorResponse> {
    console.authorize(&context).await?;
    let call = Call { node: Arc::clone(&console.node), context };
    let usage = usage::of_cluster(&call, &prefix.clone().into(), ROWS_SHOWN).await?;
    let total = format!("{} of a quota of {}", size(usage.total_bytes), size(usage.quota_bytes));
    let title = html! {
        "Space"
        @if !prefix.is_empty() { " below " span.key { (legible(prefix.as_bytes(), 120)) } }
    };
    let clients = report_table(&tables::clients(&usage));
    let content = html! {
        (heading("Usage", "Which keys take the space, and which clients make the load."))
        @for name in usage.errors.keys() {
            (note(Severity::Warning, html! {
                "The clients of " (name) " are missing: it has not responded."
            }))
        }
        (card("space", title, total, html! {
            (report_table(&tables::space(&usage)))
            footer { (levels(&prefix, &usage.space)) }
        }))
        (card("clients", "Clients", "the last ten seconds, on all members", clients))
        (card("limits", "Limits of roles", "", match usage.roles.is_empty() {
            true => empty(html! {
                "There are none. " code { "mainstay role limit ROLE space=1GiB" } " sets one."
            }),
            false => report_table(&tables::role_limits(&usage.roles)),
        }))
    };
    Ok(Page::new("usage", "Usage", content).refreshed(Some(REFRESH_MS)))
}

/// Links to the level above, and to each prefix one level below.
fn levels(prefix: &str, rows: &[SpaceUsage]) -> Html {
    let address = |prefix: &[u8]| encoded(prefix).map(|it| format!("usage?prefix={it}"));
    let above = prefix.trim_end_matches('/').rfind('/').map_or("", |slash| &prefix[..=slash]);
    let above = if above.bytes().all(|byte| byte == b'/') { "" } else { above };
    let has_level = |row: &&SpaceUsage| {
        row.kind == SpaceKind::Prefix
            && row.prefix.ends_with(b"/")
            && row.prefix != prefix
            && str::from_utf8(&row.prefix).is_ok()
    };
    html! {
        @if !prefix.is_empty() { a href=[address(above.as_bytes())] { "One level up" } " " }
        @for row in rows.iter().filter(has_level) {
            a.key href=[address(&row.prefix)] { (legible(&row.prefix, 120)) } " "
        }
    }
}
