//! One key: its value, formatted if it is JSON, and its earlier versions as differences.

use bytes::Bytes;
use mainstay_client::diagnosis::Severity;
use mainstay_kv::{KeyRange, KeyValue, RangeQuery};
use mainstay_replica::values::load::load_pairs;
use mainstay_service::{Access, Authorized};
use maud::{Html, html};

use super::text::{Text, difference};
use crate::{
    format::{clip, legible, size},
    widgets::{card, empty, key_query, note, time},
};

/// The most bytes in the page for the value.
const VALUE_BYTES_MAX: usize = 32 * 1024;
/// The versions on a page.
const VERSIONS: usize = 8;
/// The `pair` of `key` at `revision`, which is 0 for the present. The caller may read the key.
pub(super) async fn value(
    authorized: &Authorized<'_>,
    key: &Bytes,
    pair: Option<KeyValue>,
    revision: u64,
) -> Html {
    let title = html! { span.key id="key" { (legible(key, 1_024)) } };
    let address = format!("keys?{}", key_query(key));
    let Some(pair) = pair else {
        return card(
            "value",
            title,
            "",
            empty(html! {
                "This key does not exist. " a href="deleted-keys.md" { "Deleted keys can be restored" } "."
            }),
        );
    };
    let download = format!("value?{}&revision={revision}", key_query(key));
    // Browsers replace the characters that a file's name may not have.
    let file_name =
        key.rsplit(|byte| *byte == b'/').find(|part| !part.is_empty()).map(|it| legible(it, 100));
    let text = Text::of(&pair.value, 0);
    let shown = clip(&text.text, VALUE_BYTES_MAX);
    let content = html! {
        div.body {
            @if revision != 0 {
                (note(Severity::Notice, html! {
                    "As it was at revision " (revision) ". " a href=(address) { "Show the present" }
                }))
            }
            @if shown.is_empty() { p.quiet { "The value is empty." } }
            @else { pre tabindex="0" { code { (shown) } } }
            p.quiet {
                @if text.is_cut || shown.len() < text.text.len() { "This is the beginning. " }
                a id="download" download=(file_name.unwrap_or_default()) href=(download) { "Download the value" }
            }
            dl.facts {
                div { dt { "Version" } dd { (pair.version) } }
                div { dt { "Written at revision" } dd { (pair.mod_revision) } }
                div { dt { "Created at revision" } dd { (pair.create_revision) } }
                div { dt { "Lease" } dd {
                    @if pair.lease == 0 { "none" }
                    @else if !authorized.may(Access::Leases) { (pair.lease) }
                    @else { a href={ "leases?from=" (pair.lease) } { (pair.lease) } }
                } }
            }
        }
    };
    let remark = format!("{}, {}", text.kind, size(pair.value.len() as u64));
    let history = history(authorized, pair, &address).await;
    html! {
        (card("value", title, remark, content))
        (card("versions", "History", "newest first", history))
    }
}

/// The version before `later`; otherwise why it is not shown.
async fn before(
    authorized: &Authorized<'_>,
    later: &KeyValue,
) -> Result<Option<KeyValue>, &'static str> {
    let range = KeyRange::key(later.key.clone());
    let query = RangeQuery { revision: later.mod_revision - 1, ..RangeQuery::new(range) };
    let found = authorized.store(|store| store.stored_range(&query));
    let found = found.map_err(|_compacted| "Earlier versions were compacted.")?;
    let loaded = load_pairs(found.pairs).await;
    Ok(loaded.map_err(|_damaged| "The version before cannot be read on this node.")?.pop())
}

/// The versions from `newest` back, each as the difference to the one before.
async fn history(authorized: &Authorized<'_>, newest: KeyValue, address: &str) -> Html {
    let at = |revision| format!("{address}&revision={revision}");
    let (mut next, mut versions) = (Some(newest), Vec::new());
    while let Some(pair) = next.take_if(|_pair| versions.len() < VERSIONS) {
        let earlier = if pair.version > 1 { before(authorized, &pair).await } else { Ok(None) };
        let author = authorized.replica().author(pair.mod_revision);
        versions.push(html! { li {
            p {
                a href=(at(pair.mod_revision)) { "Version " (pair.version) }
                span.quiet {
                    " · revision " (pair.mod_revision)
                    @if let Some(author) = author {
                        " · " (time(author.second.saturating_mul(1_000)))
                        @if !author.principal.is_empty() && authorized.may(Access::Administer) {
                            " · " (author.principal)
                        }
                    }
                    @if pair.version == 1 { " · created" }
                }
            }
            @match &earlier {
                Ok(Some(earlier)) => (difference(&earlier.value, &pair.value)),
                Ok(None) => {}
                Err(why) => p.quiet { (why) },
            }
        } });
        next = earlier.ok().flatten();
    }
    html! {
        ol.versions { @for version in versions { (version) } }
        @if let Some(pair) = next { footer { a href=(at(pair.mod_revision)) { "Earlier versions" } } }
    }
}
