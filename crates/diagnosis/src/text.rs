//! Numbers, lists and durations as they stand in a sentence.

use mainstay_api::{DamageKind, Integrity};

/// The parts whose last verification is shown to people.
pub const SCRUBBED_PARTS: [&str; 3] = ["memory", "snapshot", "log"];

/// A number with its noun, which takes an `s` in the plural: `1 key`, `2 keys`.
#[must_use]
pub fn count(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(0) {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// A duration in its largest unit of which it has at least two.
#[must_use]
pub fn duration(ms: u64) -> String {
    match ms / 1_000 {
        0..2 => format!("{ms} ms"),
        seconds @ 2..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// A measured time in seconds, with one decimal.
#[must_use]
pub fn seconds(ms: f64) -> String {
    format!("{:.1} s", ms / 1_000.0)
}

/// A size in MiB or GiB.
pub(crate) fn size(bytes: u64) -> String {
    match bytes as f64 / f64::from(1 << 20) {
        mib @ ..1024.0 => format!("{mib:.1} MiB"),
        mib => format!("{:.1} GiB", mib / 1024.0),
    }
}

/// A duration in whole seconds at least, for the time since an event.
#[must_use]
pub fn age(ms: u64) -> String {
    if ms < 2_000 { "1 s".to_owned() } else { duration(ms) }
}

/// When a node last verified a part: `2 min ago`, `never`, `damaged`, or `empty` if there was nothing.
#[must_use]
pub fn verified(integrity: &Integrity, part: &str, now_ms: u64) -> String {
    let pass = integrity.verified.iter().find(|pass| pass.part == part);
    match pass.and_then(|pass| Some((pass.verified_at_ms?, pass.bytes))) {
        _ if integrity.damage.iter().any(|damage| damage.kind == part) => "damaged".to_owned(),
        None => "never".to_owned(),
        // The store has probably grown since the pass at the node's start.
        Some((at_ms, 0)) if DamageKind::from(part) == DamageKind::Memory => {
            format!("{} ago, when empty", age(now_ms.saturating_sub(at_ms)))
        }
        Some((_at_ms, 0)) => "empty".to_owned(),
        Some((at_ms, _bytes)) => format!("{} ago", age(now_ms.saturating_sub(at_ms))),
    }
}

/// Up to where a majority has a node's hash: `sequence 7`, `never`, `diverged` or `disputed`.
#[must_use]
pub fn confirmed(integrity: &Integrity) -> String {
    match integrity.confirmed_sequence {
        _ if integrity.damage.iter().any(|damage| damage.kind() == DamageKind::Diverged) => {
            "diverged".to_owned()
        }
        _ if integrity.disputed_sequence.is_some() => "disputed".to_owned(),
        None => "never".to_owned(),
        Some(sequence) => format!("sequence {sequence}"),
    }
}

/// `a`, `a and b`, or `a, b and c`.
#[must_use]
pub fn list<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    joined(words, "and")
}

/// `a`, `a or b`, or `a, b or c`.
pub(crate) fn alternatives<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    joined(words, "or")
}

fn joined<'a>(words: impl IntoIterator<Item = &'a str>, conjunction: &str) -> String {
    let words: Vec<&str> = words.into_iter().collect();
    match words.split_last() {
        Some((last, others @ [_, ..])) => format!("{} {conjunction} {last}", others.join(", ")),
        _ => words.concat(),
    }
}

/// `text` with a capital first letter. Not for text that begins with a name.
pub(crate) fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

/// The form of a verb or pronoun that fits this many subjects.
pub(crate) const fn agree(subjects: usize, one: &'static str, more: &'static str) -> &'static str {
    if subjects == 1 { one } else { more }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_lists_and_durations_read_as_english() {
        assert_eq!([0, 1, 2].map(|keys| count(keys, "key")), ["0 keys", "1 key", "2 keys"]);
        let lists = [0, 1, 2, 3].map(|length| list(["a", "b", "c"].into_iter().take(length)));
        assert_eq!(lists, ["", "a", "a and b", "a, b and c"]);
        let durations = [400, 2_000, 119_999, 120_000, 7_200_000, 172_800_000].map(duration);
        assert_eq!(durations, ["400 ms", "2 s", "119 s", "2 min", "2 h", "2 days"]);
    }
}
