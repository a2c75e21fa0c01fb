//! The page with one time line of elections, members, alerts, repairs, sites and refused requests.
//!
//! It does not refresh itself, because each look at the refusals is a line in the audit log.

use std::{cmp::Reverse, sync::Arc};

use axum::Extension;
use mainstay_admin::Examined;
use mainstay_api::{Election, RepairEvent, RepairStep, SiteEventKind};
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Context, ErrorResponse, Query};
use mainstay_service::{Access, RefusalQuery, RefusedRequest};
use maud::{Html, html};
use serde::Deserialize;

use crate::{
    Console,
    format::{counted, label, legible, since},
    journal::{Change, Entry},
    layout::Page,
    widgets::{card, empty, heading, sign, time},
};

/// The most events on the page, and the most that are searched for them.
const SHOWN: usize = 100;
const SEARCHED: usize = 1_000;

/// The most refusals between the other events, which they would push off the page.
const REFUSALS_AMONG_OTHERS: usize = 20;

/// The longest text of an event.
const TEXT_BYTES_MAX: usize = 400;

/// What an event is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Elections,
    Members,
    Alerts,
    Repairs,
    Sites,
    Refusals,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Elections, "elections"),
    (Kind::Members, "members"),
    (Kind::Alerts, "alerts"),
    (Kind::Repairs, "repairs"),
    (Kind::Sites, "sites"),
    (Kind::Refusals, "refusals"),
];

/// One point of the time line.
pub(super) struct Event {
    at_ms: u64,
    kind: Kind,
    severity: Severity,
    title: String,
    detail: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct EventsQuery {
    kind: Option<Kind>,
}

/// `GET /console/events`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    Query(EventsQuery { kind }): Query<EventsQuery>,
) -> Result<Page, ErrorResponse> {
    let authorized = console.authorize(&context).await?;
    let examined = console.node.examiner.examine(&authorized).await;
    let mut events = of_cluster(&console, &examined, SEARCHED);
    let sees_refusals = authorized.may(Access::Administer);
    if sees_refusals && kind.is_none_or(|kind| kind == Kind::Refusals) {
        let limit = if kind.is_some() { SHOWN } else { REFUSALS_AMONG_OTHERS };
        let query = RefusalQuery { wall_ms: 0..=u64::MAX, principal: None, limit };
        events.extend(console.node.service.refusals(&context, query).await?.iter().map(refusal));
    }
    events.retain(|event| kind.is_none_or(|kind| kind == event.kind));
    events.sort_by_key(|event| Reverse(event.at_ms));
    events.truncate(SHOWN);
    let mark = |this| (this == kind).then_some("page");
    let remark = if sees_refusals { "newest first" } else { "refusals need the role root" };
    let content = html! {
        (heading("Events", "What has happened, as this node recorded it."))
        nav.tabs aria-label="Kinds of events" {
            a href="events" aria-current=[mark(None)] { "All" }
            @for (kind, name) in KINDS {
                a href={ "events?kind=" (name) } aria-current=[mark(Some(kind))] { (label(name)) }
            }
        }
        (card("events", "Time line", remark, list(&events, examined.examination.deployment.now_ms)))
    };
    Ok(Page::new("events", "Events", content))
}

/// The changes of leader in this node's cluster, newest first, from the member that knows most.
pub(super) fn elections(examined: &Examined) -> &[Election] {
    let cluster_id = examined.own_site().map(|site| site.cluster_id);
    let members = examined.observations().filter(|it| Some(it.cluster.cluster_id) == cluster_id);
    let lists = members.filter_map(|it| Some(it.detector.as_ref()?.elections.as_slice()));
    let best = lists.max_by_key(|list| (list.first().map(|newest| newest.term), list.len()));
    best.unwrap_or_default()
}

/// The newest events that every user may see, newest first.
pub(super) fn of_cluster(console: &Console, examined: &Examined, limit: usize) -> Vec<Event> {
    let status = examined.own_site().and_then(|site| site.status.as_ref());
    let changes_of_role =
        status.into_iter().flat_map(|status| &status.history).map(|event| Event {
            at_ms: event.time_ms,
            kind: Kind::Sites,
            severity: match event.event() {
                SiteEventKind::Failover => Severity::Warning,
                _ => Severity::Notice,
            },
            title: label(&event.event),
            detail: event.detail.clone(),
        });
    let mut events: Vec<Event> = elections(examined).iter().take(limit).map(election).collect();
    events.extend(changes_of_role);
    for site in &examined.examination.deployment.sites {
        for (id, repairs) in &site.repairs {
            let name = site.member(*id).map_or("", |member| &member.name);
            events.extend(repairs.events.iter().map(|event| repair(name, event)));
        }
    }
    events.extend(console.journal.newest(limit).into_iter().map(recorded));
    events.sort_by_key(|event| Reverse(event.at_ms));
    events.truncate(limit);
    events
}

/// Renders events at `now_ms`.
pub(super) fn list(events: &[Event], now_ms: u64) -> Html {
    if events.is_empty() {
        return empty("Nothing has been recorded.");
    }
    html! {
        ol.timeline {
            @for event in events {
                li {
                    (sign(event.severity))
                    div {
                        strong { (legible(event.title.as_bytes(), TEXT_BYTES_MAX)) }
                        small { (legible(event.detail.as_bytes(), TEXT_BYTES_MAX)) }
                    }
                    div { (since(now_ms, event.at_ms)) " ago" small { (time(event.at_ms)) } }
                }
            }
        }
    }
}

fn election(election: &Election) -> Event {
    let Election { at_ms, term, leader, leader_name, why, .. } = election;
    let name = leader_name.clone().unwrap_or_else(|| format!("Node {leader}"));
    Event {
        at_ms: *at_ms,
        kind: Kind::Elections,
        severity: Severity::Notice,
        title: format!("{name} became the leader"),
        detail: format!("Term {term}: {why}"),
    }
}

fn repair(name: &str, event: &RepairEvent) -> Event {
    let severity = match event.step() {
        RepairStep::Repaired => Severity::Ok,
        RepairStep::Found | RepairStep::Failed => Severity::Warning,
        RepairStep::GaveUp => Severity::Critical,
        _ => Severity::Notice,
    };
    let title = format!("Repair of {name}: {}", event.step.replace('_', " "));
    Event { at_ms: event.at_ms, kind: Kind::Repairs, severity, title, detail: event.text.clone() }
}

fn recorded(Entry { at_ms, change, title, detail }: Entry) -> Event {
    let (kind, severity) = match change {
        Change::Membership => (Kind::Members, Severity::Notice),
        Change::MemberSilent => (Kind::Members, Severity::Warning),
        Change::MemberHeard => (Kind::Members, Severity::Ok),
        Change::WritesRefused | Change::AlertFired => (Kind::Alerts, Severity::Warning),
        Change::WritesAccepted | Change::AlertResolved => (Kind::Alerts, Severity::Ok),
    };
    Event { at_ms, kind, severity, title, detail }
}

fn refusal(refused: &RefusedRequest) -> Event {
    let RefusedRequest { wall_ms, operation, principal, why, skipped, address, .. } = refused;
    let from = if address.is_empty() { String::new() } else { format!(" from {address}") };
    let user = if principal.is_empty() { String::new() } else { format!(" of {principal}") };
    let more = format!(" ({} before it not recorded)", counted(*skipped, "refusal"));
    Event {
        at_ms: *wall_ms,
        kind: Kind::Refusals,
        severity: Severity::Warning,
        title: format!("Refused: {}{user}{from}", operation.replace('_', " ")),
        detail: format!("{why}{}", if *skipped == 0 { "" } else { &more }),
    }
}
