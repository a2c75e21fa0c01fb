//! The first page: the headline of the diagnosis, the picture of the deployment, key figures, charts
//! and the latest events.

mod picture;

use std::sync::Arc;

use axum::{Extension, response::Response};
use mainstay_admin::{Examined, Problem};
use mainstay_client::diagnosis::{Advice, Condition, Severity, Site};
use mainstay_consensus::Status;
use mainstay_http::{Context, ErrorResponse};
use maud::{Html, html};

use super::{events, runbook};
use crate::{
    Console,
    chart::{Chart, ChartLine},
    format::{counted, number, since, size},
    frame::{HTML, respond},
    layout::{Base, Page},
    samples::ChartSample,
    widgets::{card, figure, note, sign},
};

/// With the second that the node waits for a member, a silent one is shown within two.
const REFRESH_MS: u32 = 900;

/// The number of events that are shown.
const EVENTS: usize = 5;

/// `GET /` and `GET /console/overview`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Extension(base): Extension<Base>,
    context: Context,
) -> Result<Page, ErrorResponse> {
    let page = Page::new("overview", "Overview", content(&console, &base, context).await?);
    Ok(page.refreshed(REFRESH_MS).with_script("overview.js"))
}

/// `GET /console/state`: the content of that page alone.
pub(crate) async fn fragment(
    Extension(console): Extension<Arc<Console>>,
    context: Context,
) -> Result<Response, ErrorResponse> {
    Ok(respond(HTML, content(&console, &Base::default(), context).await?.into_string()))
}

async fn content(console: &Console, base: &Base, context: Context) -> Result<Html, Problem> {
    let authorized = console.authorize(&context.0).await?;
    let examined = console.node.examiner.examine(&authorized).await;
    let (status, name) = (authorized.cluster().status(), authorized.cluster().own_record().name);
    let (diagnosis, deployment) =
        (&examined.examination.diagnosis, &examined.examination.deployment);
    let events = events::of_cluster(console, &examined, EVENTS);
    let all_events = html! { a href=(base.to("events")) { "All events" } };
    let injected = (console.faults)();
    Ok(html! {
        (verdict(&diagnosis.main, base))
        @if !injected.is_empty() { div id="injected" { (injected_faults(&injected)) } }
        (picture::picture(&examined, status.node_id, &name, base))
        div id="others" { @for condition in &diagnosis.others { (other(condition, base)) } }
        @if let Some(site) = examined.own_site() {
            (figures(&examined, site, status.node_id))
            div.heading { h2 { "Measured by " (name) } }
            div.charts { @for chart in charts(&status, &console.samples.all()) { (chart) } }
            (card("latest", "Latest events", all_events, events::list(&events, deployment.now_ms)))
        }
    })
}

/// What `mainstay dev` is doing to the cluster.
fn injected_faults(descriptions: &[String]) -> Html {
    let text = html! {
        "Injected faults: " (descriptions.join("; ")) ". " code { "mainstay dev heal" } " ends them."
    };
    note(Severity::Notice, text)
}

/// The root cause, what follows from it, and what to do.
fn verdict(condition: &Condition, base: &Base) -> Html {
    html! {
        section.verdict.(condition.severity.as_str()) id="verdict" data-state=(condition.state.as_str()) {
            (sign(condition.severity))
            div {
                h1 aria-live="polite" { (condition.headline) }
                (explanation(condition, base))
            }
        }
    }
}

/// A condition with another cause than that of the headline.
fn other(condition: &Condition, base: &Base) -> Html {
    html! {
        section.verdict.minor.(condition.severity.as_str()) {
            (sign(condition.severity))
            div { h2 { (condition.headline) } (explanation(condition, base)) }
        }
    }
}

fn explanation(condition: &Condition, base: &Base) -> Html {
    html! {
        p { (with_code(&condition.consequences.join(" "))) }
        @if let Some(Advice { text, command, page, .. }) = &condition.advice {
            div.advice {
                p { strong { "What to do: " } (with_code(text)) }
                @if let Some(command) = command { code { (command) } " " }
                @if let Some(page) = page { (runbook::reference(page, base)) }
            }
        }
    }
}

/// A text in which commands stand between backticks.
fn with_code(text: &str) -> Html {
    html! {
        @for (at, part) in text.split('`').enumerate() {
            @if at % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

fn figures(examined: &Examined, site: &Site, own: u64) -> Html {
    let deployment = &examined.examination.deployment;
    let leader = site.leader.and_then(|id| site.member(id));
    let election = events::elections(examined).first().filter(|it| Some(it.leader) == site.leader);
    let since = match (leader, election) {
        (None, _) => "no majority can elect one".to_owned(),
        (_, Some(it)) => format!("for {}, in term {}", since(deployment.now_ms, it.at_ms), it.term),
        (_, None) => format!("in term {}", site.term),
    };
    let tolerated = u64::try_from(site.failures_tolerated).map_or("No quorum".to_owned(), number);
    let voters = site.voters().count() as u64;
    let quorum = format!("writes need {} of {}", voters / 2 + 1, counted(voters, "voter"));
    let store = examined.observations().find(|it| it.node.id == own).map(|it| &it.node.store);
    html! {
        dl.figures {
            (figure("Leader", html! { span id="leader" { (leader.map_or("None", |it| &it.name)) } }, since))
            (figure("Failures tolerated", tolerated, quorum))
            @if let Some(store) = store {
                (figure("Keys", number(store.keys), format!("at revision {}", site.revision)))
                (figure("Store", size(store.bytes), format!("of a quota of {}", size(store.quota_bytes))))
            }
        }
    }
}

fn charts(status: &Status, samples: &[ChartSample]) -> [Chart; 4] {
    // An empty sample stands for a time in which the node was down.
    let is_empty = |sample: &ChartSample| *sample == ChartSample::default();
    let samples = &samples[samples.iter().take_while(|sample| is_empty(sample)).count()..];
    let line = |name: &str, value: &dyn Fn(&ChartSample) -> Option<f64>| ChartLine {
        name: name.to_owned(),
        values: samples.iter().map(|it| value(it).filter(|_value| !is_empty(it))).collect(),
    };
    let mut peers: Vec<_> = status.members.values().filter(|it| it.id != status.node_id).collect();
    peers.sort_by_key(|peer| &peer.record.name);
    let phi = peers.iter().map(|peer| {
        let mut line = line(&peer.record.name, &|it| it.phi.get(&peer.id).copied());
        // The newest sample may be from before the peer fell silent.
        if let Some(newest) = line.values.last_mut().filter(|_newest| !peer.healthy) {
            *newest = Some(f64::INFINITY);
        }
        line
    });
    let chart =
        |title, unit, lines| Chart { title, unit, limit: None, infinite: "over 5000", lines };
    let rates =
        vec![line("requests", &|it| Some(it.requests)), line("commits", &|it| Some(it.writes))];
    let syncs = vec![line("99th percentile", &|it| it.sync_ms)];
    [
        chart("Throughput", "per second", rates),
        chart("Response time", "ms", vec![line("99th percentile", &|it| it.answered_ms)]),
        Chart { limit: Some((10.0, "slow")), ..chart("Disk syncs", "ms", syncs) },
        Chart {
            limit: Some((8.0, "suspected")),
            infinite: "silent",
            ..chart("Suspicion of peers", "phi", phi.collect())
        },
    ]
}
