//! A value as lines that people can read, and the difference between two values.

use std::fmt::Write as _;

use maud::{Html, html};
use serde::de::IgnoredAny;
use similar::{Algorithm, ChangeTag, capture_diff_slices, group_diff_ops};

use crate::format::clip;

/// The most bytes in the page for the difference of one version.
const DIFFERENCE_BYTES_MAX: usize = 3 * 1024;

/// The bytes of a value that are formatted and compared; for one that is no text, fewer.
const TEXT_BYTES_MAX: usize = 64 * 1024;
const BINARY_BYTES_MAX: usize = 2 * 1024;

/// The most lines that are compared, because the work grows with their square.
const LINES_MAX: usize = 500;

/// The unchanged lines around a change, and the unchanged bytes before one in a long line or value.
const CONTEXT_LINES: usize = 2;
const CONTEXT_BYTES: usize = 64;

/// The most bytes that are shown of a line.
const LINE_BYTES_MAX: usize = DIFFERENCE_BYTES_MAX / 4;

/// JSON is not indented further than this.
const INDENT_MAX: usize = 16;

/// The changed lines, from the first change on.
pub(super) fn difference(old: &[u8], new: &[u8]) -> Html {
    if old == new {
        return html! { p.quiet { "The value stayed the same." } };
    }
    let (old, new) = from_first_change(old, new);
    let same = common_length(old.text.lines(), new.text.lines()).saturating_sub(CONTEXT_LINES);
    let [old_lines, new_lines] =
        [&old, &new].map(|it| it.text.lines().skip(same).take(LINES_MAX + 1).collect::<Vec<_>>());
    let mut is_cut = old.is_cut || new.is_cut || old_lines.len().max(new_lines.len()) > LINES_MAX;
    let operations = capture_diff_slices(Algorithm::Myers, &old_lines, &new_lines);
    let (mut lines, mut bytes) = (Vec::new(), 0);
    'groups: for group in group_diff_ops(operations, CONTEXT_LINES) {
        if !lines.is_empty() {
            lines.push(html! { span { "…" } });
        }
        for operation in &group {
            let (was, is) = (&old_lines[operation.old_range()], &new_lines[operation.new_range()]);
            for (at, change) in operation.iter_changes(&old_lines, &new_lines).enumerate() {
                if bytes > DIFFERENCE_BYTES_MAX {
                    is_cut = true;
                    break 'groups;
                }
                // The deleted lines of a replacement come before the inserted ones.
                let counterpart = match change.tag() {
                    ChangeTag::Equal => None,
                    ChangeTag::Delete => is.get(at),
                    ChangeTag::Insert => was.get(at - was.len()),
                };
                let text = excerpt(change.value(), counterpart.copied().unwrap_or_default());
                is_cut |= change.value().len() > LINE_BYTES_MAX;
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
    }
    html! {
        @if !lines.is_empty() { pre.difference { @for line in &lines { (line) } } }
        @if is_cut { p.quiet { "The values are too long to show every difference." } }
        @else if lines.is_empty() { p.quiet { "Only white space has changed." } }
    }
}

fn common_length<T: PartialEq>(
    one: impl Iterator<Item = T>,
    other: impl Iterator<Item = T>,
) -> usize {
    one.zip(other).take_while(|(one, other)| one == other).count()
}

/// Both values as text. If one is too long for that, both begin shortly before they differ.
fn from_first_change(old: &[u8], new: &[u8]) -> (Text, Text) {
    let whole = (Text::of(old, 0), Text::of(new, 0));
    if !whole.0.is_cut && !whole.1.is_cut {
        return whole;
    }
    let start = common_length(old.iter(), new.iter()).saturating_sub(CONTEXT_BYTES);
    // Not within a character: the later bytes of one begin with the bits 10.
    let start = old[..start].iter().rposition(|byte| byte & 0xc0 != 0x80).unwrap_or(0);
    (Text::of(old, start), Text::of(new, start))
}

/// A line, or of a long one the part in which it first differs from its `counterpart`.
fn excerpt(line: &str, counterpart: &str) -> String {
    let same = common_length(line.bytes(), counterpart.bytes());
    if line.len() <= LINE_BYTES_MAX || same <= CONTEXT_BYTES {
        return clip(line, LINE_BYTES_MAX).to_owned();
    }
    format!("…{}", clip(&line[line.floor_char_boundary(same - CONTEXT_BYTES)..], LINE_BYTES_MAX))
}

/// A value in lines that people can read and compare.
pub(super) struct Text {
    pub(super) kind: &'static str,
    pub(super) text: String,
    /// Whether the value goes on.
    pub(super) is_cut: bool,
}

impl Text {
    /// The value from the byte `start` on.
    pub(super) fn of(value: &[u8], start: usize) -> Self {
        let value = &value[start..];
        let part = &value[..value.len().min(TEXT_BYTES_MAX)];
        let is_cut = part.len() < value.len();
        let valid = part.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        // The cut may be within a character.
        let is_utf8 = part.len() - valid.len() < if is_cut { 4 } else { 1 };
        if !is_utf8 || valid.chars().any(|it| it.is_control() && !it.is_ascii_whitespace()) {
            let part = &value[..value.len().min(BINARY_BYTES_MAX)];
            return Self {
                kind: "binary",
                text: hex_dump(part, start),
                is_cut: part.len() < value.len(),
            };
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

fn hex_dump(bytes: &[u8], start: usize) -> String {
    let mut text = String::new();
    for (at, line) in bytes.chunks(16).enumerate() {
        let digits: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
        let letter = |byte: &u8| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' };
        let letters: String = line.iter().map(letter).collect();
        writeln!(text, "{:04x}  {:47}  {letters}", start + at * 16, digits.join(" "))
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
        let text = Text::of(br#"{"z":1.50, "a":["{\",",{}]}"#, 0).text;
        assert_eq!(text, "{\n  \"z\": 1.50,\n  \"a\": [\n    \"{\\\",\",\n    {}\n  ]\n}");
        let kinds =
            [&b"{\"a\""[..], b"a\n", b"k8s\0", b"\xff"].map(|value| Text::of(value, 0).kind);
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

    #[test]
    fn a_change_is_shown_however_far_into_a_value_or_a_line_it_is() {
        let lines: String = (0..20_000).map(|number| format!("line {number}\n")).collect();
        let (long_line, binary) = ("ä".repeat(2_000), "\0".repeat(5_000));
        for before in [&lines[..5_400], &lines, &long_line, &binary] {
            let [old, new] = ["old", "new"].map(|word| format!("{before}{word}{before}"));
            let text = difference(old.as_bytes(), new.as_bytes()).into_string();
            let shows =
                |tag: &str, word| text.split(tag).nth(1).is_some_and(|it| it.contains(word));
            assert!(shows("<del>", "old") && shows("<ins>", "new"), "{text}");
        }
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
