//! The elements that pages are made of. Colour means state, and always comes with a word or a sign.

use std::time::Duration;

use mainstay_admin::{Column, Table};
use mainstay_api::{Unit, Value};
use mainstay_client::diagnosis::Severity;
use mainstay_codec::checksum;
use mainstay_consensus::Status;
use mainstay_service::Freshness;
use mainstay_world::whole_ms;
use maud::{Html, ToHtml, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::format::{duration, legible, number, rfc3339, short, size};

/// The age of this node's copy from which a page says so.
const STALE: Duration = Duration::from_secs(5);

/// The longest value in the query of a link, which proxies still pass.
const QUERY_BYTES_MAX: usize = 1_500;

/// What is escaped in the query of a link.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// A line drawing on a grid of 20 by 20.
pub(super) fn icon(path: &str) -> Html {
    html! { svg.icon viewBox="0 0 20 20" aria-hidden="true" { path d=(path) {} } }
}

/// The sign of a severity, on a disc of its colour.
pub(super) fn sign(severity: Severity) -> Html {
    let path = match severity {
        Severity::Ok => "M5.5 10.5l3 3 6-7",
        Severity::Notice => "M10 9.5v5M10 5.8v.1",
        Severity::Warning => "M10 5.5v5M10 14.2v.1",
        Severity::Critical => "M6.5 6.5l7 7M13.5 6.5l-7 7",
    };
    html! { span.sign.(severity.as_str()) role="img" aria-label=(severity.as_str()) { (icon(path)) } }
}

/// A word for a state; without a severity it is neutral.
pub(super) fn badge(severity: impl Into<Option<Severity>>, text: impl ToHtml) -> Html {
    html! { span.badge.(severity.into().map_or("neutral", Severity::as_str)) { (text) } }
}

/// The heading of a page, and what the page shows.
pub(super) fn heading(title: &str, summary: impl ToHtml) -> Html {
    html! { div.heading { h1 { (title) } p { (summary) } } }
}

/// A box with a title, and a remark beside that.
pub(super) fn card(id: &str, title: impl ToHtml, remark: impl ToHtml, content: Html) -> Html {
    html! { section.card id=(id) { header { h2 { (title) } span { (remark) } } (content) } }
}

/// One figure with its label and an explanation.
pub(super) fn figure(label: &str, value: impl ToHtml, detail: impl ToHtml) -> Html {
    html! { div.card { dt { (label) } dd.value { (value) } dd { (detail) } } }
}

/// A message across the page.
pub(super) fn note(severity: Severity, content: Html) -> Html {
    html! { div.note.(severity.as_str()) { (sign(severity)) p { (content) } } }
}

/// What stands in place of a list without entries.
pub(super) fn empty(text: impl ToHtml) -> Html {
    html! { p.empty { (text) } }
}

/// A table whose first column names the row. On a narrow screen each row is a list.
pub(super) fn table<const N: usize>(
    columns: [&str; N],
    rows: impl IntoIterator<Item = [Html; N]>,
) -> Html {
    grid(&columns.map(|title| (title, "")), rows.into_iter().map(Vec::from).collect())
}

/// The same for a table of the report.
pub(super) fn report_table(table: &Table) -> Html {
    let columns: Vec<_> = table.columns.iter().map(|column| (column.title, column.help)).collect();
    let row = |at| table.columns.iter().map(|column| cell(column, at)).collect();
    grid(&columns, (0..table.height()).map(row).collect())
}

fn cell(column: &Column, row: usize) -> Html {
    let (value, severity) = &column.cells[row];
    let text = match (value, column.unit) {
        (Value::Unknown, _) => return or_dash(None::<&str>),
        (Value::Whole(at_ms), Unit::Time | Unit::WriteTime) => return time(*at_ms),
        (Value::Whole(ms), Unit::Milliseconds | Unit::Duration) => duration(*ms),
        (Value::Whole(bytes), Unit::Bytes) => size(*bytes),
        (Value::Whole(count), Unit::Count) => number(*count),
        (Value::Real(ms), Unit::Milliseconds | Unit::Duration) => short(*ms) + " ms",
        (value, unit) => value.plain(unit),
    };
    html! { @if let Some(severity) = severity { (sign(*severity)) " " } (text) }
}

/// Each column has a title and a help text.
fn grid(columns: &[(&str, &str)], rows: Vec<Vec<Html>>) -> Html {
    html! {
        table.rows {
            thead { tr { @for (title, help) in columns {
                th scope="col" title=[(!help.is_empty()).then_some(help)] { (title) }
            } } }
            tbody {
                @for row in rows {
                    tr {
                        @for (at, (cell, (title, _help))) in row.into_iter().zip(columns).enumerate() {
                            @if at == 0 { th scope="row" { (cell) } }
                            @else { td data-label=(title) { div { (cell) } } }
                        }
                    }
                }
            }
        }
    }
}

/// A value that may be unknown.
pub(super) fn or_dash(value: Option<impl ToHtml>) -> Html {
    html! { @if let Some(value) = value { (value) } @else { span.quiet { "–" } } }
}

/// A point in time, in the form that the logs have and `--time` reads.
pub(super) fn time(at_ms: u64) -> Html {
    let exact = rfc3339(at_ms);
    html! { time datetime=(exact) { (exact) } }
}

/// Bytes as the value of a query parameter; `None` if they are too long for a link.
pub(super) fn encoded(bytes: &[u8]) -> Option<String> {
    let encoded = percent_encode(bytes.get(..QUERY_BYTES_MAX + 1).unwrap_or(bytes), ESCAPED);
    Some(encoded.to_string()).filter(|encoded| encoded.len() <= QUERY_BYTES_MAX)
}

/// The parameters that name a key. One that is too long for a link is named by its beginning and its
/// checksum.
pub(super) fn key_query(key: &[u8]) -> String {
    let shortened = || {
        let beginning = percent_encode(&key[..QUERY_BYTES_MAX / 3], ESCAPED);
        format!("{beginning}&checksum={}", checksum(0, key))
    };
    format!("key={}", encoded(key).unwrap_or_else(shortened))
}

/// A key, as a link to its value at `revision`; 0 is the present one.
pub(super) fn key_link(key: &[u8], revision: u64) -> Html {
    let at = if revision == 0 { String::new() } else { format!("&revision={revision}") };
    html! { a.key href={ "keys?" (key_query(key)) (at) } { (legible(key, 160)) } }
}

/// Says that a page shows old data, if it does.
pub(super) fn staleness(status: &Status, freshness: Freshness) -> Html {
    let age = match freshness {
        Freshness::Linearizable => Some(Duration::ZERO),
        Freshness::Stale(age) => age,
        Freshness::Degraded(age) => Some(age),
    };
    let text = match age {
        _ if status.leader.is_none() || !status.has_quorum => {
            "This node has no contact with a leader, so it shows its own copy.".to_owned()
        }
        Some(age) if age > STALE => {
            format!("This node's copy is up to {} old.", duration(whole_ms(age)))
        }
        _ => return Html::default(),
    };
    let content = html! {
        strong { "This may be out of date. " } (text) " " a href="overview" { "See why" }
    };
    html! { div id="stale" { (note(Severity::Warning, content)) } }
}
