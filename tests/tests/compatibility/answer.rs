//! The answer to a request or command, without what differs from run to run, and the files that
//! record answers.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Map, Value, json};

use super::{story::StoryFile, variation::Variation};

/// The fields whose values the cluster chooses. It only counts which of them are equal.
const IDENTITIES: [&str; 6] = ["token", "fencing_token", "lease", "id", "ID", "session"];

/// The words in the names of fields that have positions, times and texts for people.
const VOLATILE: [&str; 12] = [
    "revision",
    "rev",
    "ms",
    "TTL",
    "grantedTTL",
    "header",
    "cursor",
    "detail",
    "title",
    "message",
    "error",
    "time",
];

/// Where an answer was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) variation: Variation,
    pub(super) story: usize,
    pub(super) step: usize,
    pub(super) is_retry: bool,
}

pub(super) type Answers = BTreeMap<Position, Answer>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Answer {
    /// The HTTP status, or the exit code of a command.
    pub(super) status: u16,
    /// The body or the standard output, and the names of the headers that are compared.
    pub(super) content: Value,
}

/// What an answer says about its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Succeeded,
    /// It was understood and allowed, and the state of the store denies it, as with a held lock.
    Denied,
    /// It was not understood, not allowed, or failed.
    Rejected,
}

impl Answer {
    pub(super) fn verdict(&self) -> Verdict {
        match self.status {
            0 | 200..300 | 304 => Verdict::Succeeded,
            404 if self.content["body"]["code"] == "unknown_route" => Verdict::Rejected,
            3 | 404 | 409 | 410 | 412 => Verdict::Denied,
            _ => Verdict::Rejected,
        }
    }
}

/// Numbers the identities of one story in the order of their appearance.
#[derive(Default)]
pub(super) struct Identities(Vec<String>);

impl Identities {
    /// `value`, which is that of `field`, without what differs from run to run.
    pub(super) fn normalised(&mut self, field: &str, value: &Value) -> Value {
        let is_volatile = field.split('_').any(|word| VOLATILE.contains(&word));
        match value {
            _ if is_volatile => shape(value),
            Value::Object(fields) => {
                let normalised =
                    |(name, value): (&String, _)| (name.clone(), self.normalised(name, value));
                Value::Object(fields.iter().map(normalised).collect())
            }
            Value::Array(items) => items.iter().map(|item| self.normalised(field, item)).collect(),
            Value::String(id) if IDENTITIES.contains(&field) && id != "0" => {
                if !self.0.contains(id) {
                    self.0.push(id.clone());
                }
                json!(format!(
                    "#{}",
                    self.0.iter().position(|known| known == id).expect("was added")
                ))
            }
            Value::String(key) if field.starts_with("key") => json!(without_lease(key)),
            other => other.clone(),
        }
    }
}

/// The key of a lock, in base64 or as text, with a word in place of its lease; any other as it is.
fn without_lease(key: &str) -> String {
    let decoded = STANDARD.decode(key).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let text = decoded.unwrap_or_else(|| key.to_owned());
    match text.rsplit_once('/') {
        Some((name, lease)) if lease.len() >= 8 && u64::from_str_radix(lease, 16).is_ok() => {
            format!("{name}/LEASE")
        }
        _ => key.to_owned(),
    }
}

/// The names and types of all fields. A list has one item, with the fields that all its items have.
pub(super) fn shape(value: &Value) -> Value {
    match value {
        Value::Null => Value::Null,
        Value::Bool(_) => json!("<boolean>"),
        Value::Number(_) => json!("<number>"),
        Value::String(_) => json!("<string>"),
        Value::Array(items) => items.iter().map(shape).reduce(common).into_iter().collect(),
        Value::Object(fields) => {
            // Some objects have a field for each member, named by its id.
            let name =
                |name: &String| name.parse::<u64>().map_or(name.clone(), |_id| "<id>".into());
            Value::Object(fields.iter().map(|(field, value)| (name(field), shape(value))).collect())
        }
    }
}

fn common(one: Value, other: Value) -> Value {
    match (one, other) {
        (Value::Object(one), Value::Object(mut other)) => {
            let shared = one.into_iter().filter_map(|(name, value)| {
                let merged = common(value, other.remove(&name)?);
                Some((name, merged))
            });
            Value::Object(shared.collect::<Map<_, _>>())
        }
        (Value::Array(one), Value::Array(other)) => {
            one.into_iter().chain(other).reduce(common).into_iter().collect()
        }
        (one, other) if one == other => one,
        _ => Value::Null,
    }
}

/// The positions at which the call `step` of `story` may have an answer, the plain one first.
fn positions(file: &StoryFile, story: usize, step: usize) -> impl Iterator<Item = Position> {
    let first = move |variation: &Variation| Position {
        variation: *variation,
        story,
        step,
        is_retry: false,
    };
    let retry = Position { is_retry: true, ..first(&Variation::Retried) };
    file.variations.iter().map(first).chain([retry])
}

impl Position {
    /// The name of the variation, or `retry` for the second of two copies.
    pub(super) fn label(&self) -> &'static str {
        if self.is_retry { "retry" } else { self.variation.name() }
    }
}

/// Writes each call, and below it each distinct answer with the variations that got it.
pub(super) fn format(answers: &Answers, file: &StoryFile) -> String {
    let mut lines =
        vec!["# Recorded with MAINSTAY_RELEASES=record; see compatibility.rs.".to_owned()];
    for (story, step, call) in file.calls() {
        lines.push(call.text.clone());
        let mut distinct: Vec<(&Answer, Vec<&str>)> = Vec::new();
        for position in positions(file, story, step) {
            let Some(answer) = answers.get(&position) else { continue };
            match distinct.iter_mut().find(|(known, _labels)| *known == answer) {
                Some((_answer, labels)) => labels.push(position.label()),
                None => distinct.push((answer, vec![position.label()])),
            }
        }
        for (Answer { status, content }, labels) in distinct {
            lines.push(format!("  {}: {status} {content}", labels.join(" ")));
        }
    }
    lines.join("\n") + "\n"
}

/// Reads what [`format`] has written for the same `file`.
pub(super) fn parse(text: &str, file: &StoryFile) -> Answers {
    const OUTDATED: &str = "the stories have changed; record the answers again";
    let (mut lines, mut answers) = (text.lines().skip(1).peekable(), Answers::new());
    for (story, step, call) in file.calls() {
        assert_eq!(lines.next(), Some(&*call.text), "{OUTDATED}");
        while let Some(line) = lines.next_if(|line| line.starts_with("  ")) {
            let (labels, answer) = line.trim().split_once(": ").expect("has labels");
            let (status, content) = answer.split_once(' ').expect("has a status");
            let answer = Answer {
                status: status.parse().expect("is a number"),
                content: serde_json::from_str(content).expect("is JSON"),
            };
            for label in labels.split(' ') {
                let position =
                    positions(file, story, step).find(|position| position.label() == label);
                answers.insert(position.expect(OUTDATED), answer.clone());
            }
        }
    }
    assert_eq!(lines.next(), None, "{OUTDATED}");
    for variation in &file.variations {
        assert!(answers.keys().any(|position| position.variation == *variation), "{OUTDATED}");
    }
    answers
}
