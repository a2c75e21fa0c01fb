//! One key: its value, formatted if it is JSON, and its earlier versions as differences.

use std::fmt::Write as _;

use bytes::Bytes;
use mainstay_client::diagnosis::Severity;
use mainstay_kv::{KeyRange, KeyValue, RangeQuery};
use mainstay_replica::values::load::load_pairs;
use mainstay_service::{Access, Authorized};
use maud::{Html, html};
use serde::de::IgnoredAny;
use similar::{Algorithm, ChangeTag, capture_diff_slices, group_diff_ops};

use crate::{
    format::{clip, legible, size},
    widgets::{card, empty, encoded, note, time},
};

/// The most bytes in the page for the value, and for the difference of one version.
const VALUE_BYTES_MAX: usize = 32 * 1024;
const DIFFERENCE_BYTES_MAX: usize = 3 * 1024;

/// The bytes of a value that are formatted and compared; for one that is no text, fewer.
const TEXT_BYTES_MAX: usize = 64 * 1024;
const BINARY_BYTES_MAX: usize = 2 * 1024;

/// The most lines that are compared, because the work grows with their square.
const LINES_MAX: usize = 500;

/// The versions on a page, and the unchanged lines around a change.
const VERSIONS: usize = 8;
const CONTEXT_LINES: usize = 2;

/// JSON is not indented further than this.
const INDENT_MAX: usize = 16;

/// The `pair` of `key` at `revision`, which is 0 for the present. The caller may read the key.
pub(super) async fn value(
    authorized: &Authorized<'_>,
    key: &Bytes,
    pair: Option<KeyValue>,
    revision: u64,
) -> Html {
    let title = html! { span.key id="key" { (legible(key, 1_024)) } };
    let address = encoded(key).map(|key| format!("keys?key={key}"));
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
    let download = encoded(key).map(|key| format!("value?key={key}&revision={revision}"));
    let text = Text::of(&pair.value);
    let shown = clip(&text.text, VALUE_BYTES_MAX);
    let content = html! {
        div.body {
            @if revision != 0 {
                (note(Severity::Notice, html! {
                    "As it was at revision " (revision) ". " a href=[&address] { "Show the present" }
                }))
            }
            @if shown.is_empty() { p.quiet { "The value is empty." } }
            @else { pre tabindex="0" { code { (shown) } } }
            p.quiet {
                @if text.is_cut || shown.len() < text.text.len() { "This is the beginning. " }
                a id="download" download href=[download] { "Download the value" }
            }
            dl.facts {
                div { dt { "Version" } dd { (pair.version) } }
                div { dt { "Written at revision" } dd { (pair.mod_revision) } }
                div { dt { "Created at revision" } dd { (pair.create_revision) } }
                div { dt { "Lease" } dd {
                    @if pair.lease == 0 { "none" }
                    @else { a href={ "leases?from=" (pair.lease) } { (pair.lease) } }
                } }
            }
        }
    };
    let remark = format!("{}, {}", text.kind, size(pair.value.len() as u64));
    let history = history(authorized, pair, address).await;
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
async fn history(authorized: &Authorized<'_>, newest: KeyValue, address: Option<String>) -> Html {
    let at = |revision| address.as_ref().map(|address| format!("{address}&revision={revision}"));
    let (mut next, mut versions) = (Some(newest), Vec::new());
    while let Some(pair) = next.take_if(|_pair| versions.len() < VERSIONS) {
        let earlier = if pair.version > 1 { before(authorized, &pair).await } else { Ok(None) };
        let author = authorized.replica().author(pair.mod_revision);
        versions.push(html! { li {
            p {
                a href=[at(pair.mod_revision)] { "Version " (pair.version) }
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
        @if let Some(pair) = next { footer { a href=[at(pair.mod_revision)] { "Earlier versions" } } }
    }
}

fn difference(old: &[u8], new: &[u8]) -> Html {
    if old == new {
        return html! { p.quiet { "The value stayed the same." } };
    }
    let (old, new) = (Text::of(old), Text::of(new));
    let old_lines: Vec<&str> = old.text.lines().take(LINES_MAX + 1).collect();
    let new_lines: Vec<&str> = new.text.lines().take(LINES_MAX + 1).collect();
    let mut is_cut = old.is_cut || new.is_cut || old_lines.len().max(new_lines.len()) > LINES_MAX;
    let operations = capture_diff_slices(Algorithm::Myers, &old_lines, &new_lines);
    let (mut lines, mut bytes) = (Vec::new(), 0);
    'groups: for group in group_diff_ops(operations, CONTEXT_LINES) {
        if !lines.is_empty() {
            lines.push(html! { span { "…" } });
        }
        for change in group.iter().flat_map(|it| it.iter_changes(&old_lines, &new_lines)) {
            if bytes > DIFFERENCE_BYTES_MAX {
                is_cut = true;
                break 'groups;
            }
            let text = clip(change.value(), DIFFERENCE_BYTES_MAX / 4);
            is_cut |= text.len() < change.value().len();
            let line = match change.tag() {
                ChangeTag::Equal => html! { span { (text) } },
                ChangeTag::Delete => html! { del { (text) } },
                ChangeTag::Insert => html! { ins { (text) } },
            };
            // The limit is for the escaped text, which may be several times as long.
            bytes += line.clone().into_string().len();
            lines.push(line);
        }
    }
    html! {
        @if !lines.is_empty() { pre.difference { @for line in &lines { (line) } } }
        @if is_cut { p.quiet { "The values are too long to show every difference." } }
        @else if lines.is_empty() { p.quiet { "Only white space has changed." } }
    }
}

/// A value in lines that people can read and compare.
struct Text {
    kind: &'static str,
    text: String,
    /// Whether it is only the beginning.
    is_cut: bool,
}

impl Text {
    fn of(value: &[u8]) -> Self {
        let part = &value[..value.len().min(TEXT_BYTES_MAX)];
        let is_cut = part.len() < value.len();
        let valid = part.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        // The cut may be within a character.
        let is_utf8 = part.len() - valid.len() < if is_cut { 4 } else { 1 };
        if !is_utf8 || valid.chars().any(|it| it.is_control() && !it.is_ascii_whitespace()) {
            let part = &value[..value.len().min(BINARY_BYTES_MAX)];
            return Self { kind: "binary", text: hex_dump(part), is_cut: part.len() < value.len() };
        }
        let is_structure = valid.trim_start().starts_with(['{', '[']);
        match is_structure && !is_cut && serde_json::from_str::<IgnoredAny>(valid).is_ok() {
            true => Self { kind: "JSON", text: indent(valid), is_cut },
            false => Self { kind: "text", text: valid.to_owned(), is_cut },
        }
    }
}

/// Lays out valid JSON. Parsing and printing it would change the order of members and the digits of
/// numbers.
fn indent(json: &str) -> String {
    let (mut text, mut depth) = (String::new(), 0_usize);
    let (mut is_in_string, mut is_escaped, mut previous) = (false, false, ' ');
    for character in json.chars() {
        if is_in_string {
            is_in_string = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
            text.push(character);
            continue;
        }
        if character.is_ascii_whitespace() {
            continue;
        }
        let (has_opened, closes) = (matches!(previous, '{' | '['), matches!(character, '}' | ']'));
        depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));
        if has_opened != closes || previous == ',' {
            text.push('\n');
            text.push_str(&"  ".repeat(depth.min(INDENT_MAX)));
        } else if previous == ':' {
            text.push(' ');
        }
        text.push(character);
        (is_in_string, previous) = (character == '"', character);
    }
    text
}

fn hex_dump(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (at, line) in bytes.chunks(16).enumerate() {
        let digits: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
        let letter = |byte: &u8| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' };
        let letters: String = line.iter().map(letter).collect();
        writeln!(text, "{:04x}  {:47}  {letters}", at * 16, digits.join(" "))
            .expect("a string takes all that is written");
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn json_is_indented_with_its_order_and_its_numbers() {
        let text = Text::of(br#"{"z":1.50, "a":["{\",",{}]}"#).text;
        assert_eq!(text, "{\n  \"z\": 1.50,\n  \"a\": [\n    \"{\\\",\",\n    {}\n  ]\n}");
        let kinds = [&b"{\"a\""[..], b"a\n", b"k8s\0", b"\xff"].map(|value| Text::of(value).kind);
        assert_eq!(kinds, ["text", "text", "binary", "binary"]);
    }

    #[test]
    fn a_difference_has_the_changed_lines_as_text() {
        let text = difference(br#"{"a":1,"b":"x"}"#, br#"{"a":1,"b":"<y>"}"#).into_string();
        let changed = "<del>  &quot;b&quot;: &quot;x&quot;</del>\
            <ins>  &quot;b&quot;: &quot;&lt;y&gt;&quot;</ins>";
        assert!(text.contains(changed), "{text}");
    }

    #[test]
    fn the_difference_of_large_values_is_small_and_says_that_it_is_cut() {
        let text = difference(&b"<\n".repeat(500_000), &b">\n".repeat(500_000)).into_string();
        assert!(text.len() < 2 * DIFFERENCE_BYTES_MAX && text.contains("too long"), "{text}");
    }

    proptest! {

        #[test]
        fn indented_json_means_the_same(name: String, items in vec(vec(".*", 0..3), 0..3)) {
            let value = json!({ name: items, "empty": {} });
            let parsed: Value = serde_json::from_str(&indent(&value.to_string())).unwrap();
            prop_assert_eq!(parsed, value);
        }

        #[test]
        fn any_two_values_have_a_difference(old: Vec<u8>, new: Vec<u8>) {
            prop_assert!(!difference(&old, &new).into_string().is_empty());
        }
    }
}
