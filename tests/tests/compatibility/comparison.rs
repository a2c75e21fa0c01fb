//! Decides which differences between the answers of a release and today's would break a program.
//!
//! What succeeded must succeed with the same status, fields and values; further fields are allowed.
//! What the state of the store denied, such as a held lock, must be denied with the same code. What a
//! release rejected may get any answer, and if that has an effect, the rest of the story is another
//! one and is not compared.

use std::{collections::BTreeSet, fs};

use serde::Deserialize;
use serde_json::Value;

use super::{
    answer::{Answer, Answers, Position, Verdict},
    release::{Release, directory},
    story::{Call, StoryFile},
    variation::Variation,
};

/// The deliberate differences of one file of stories.
pub(super) struct Corrections(Vec<Correction>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Correction {
    file: String,
    releases: Vec<String>,
    /// The title of the story; without one, any.
    story: Option<String>,
    /// Without any, all.
    #[serde(default)]
    variations: Vec<String>,
    /// Ends of the JSON pointers of the fields that may differ, or `status`; without any, all.
    #[serde(default)]
    fields: Vec<String>,
    /// Whether it applies only to the variation `final-slash`, and to paths that end with a slash.
    #[serde(default)]
    only_with_final_slash: bool,
    reason: String,
    #[serde(skip)]
    is_used: bool,
}

#[derive(Deserialize)]
struct CorrectionsFile {
    correction: Vec<Correction>,
}

/// One part of an answer that has changed.
struct Difference {
    /// A JSON pointer, or `status`.
    field: String,
    was: String,
    is: String,
}

impl Corrections {
    pub(super) fn read(file: &str) -> Self {
        let text = fs::read_to_string(directory().join("corrections.toml")).expect("exists");
        let all: CorrectionsFile = toml::from_str(&text).expect("is a list of corrections");
        Self(all.correction.into_iter().filter(|correction| correction.file == file).collect())
    }

    /// The reasons of those that no difference has needed.
    pub(super) fn unused(&self) -> Vec<&str> {
        self.0.iter().filter(|one| !one.is_used).map(|one| one.reason.as_str()).collect()
    }

    fn allow(
        &mut self,
        release: Release,
        (story, call): (&str, &Call),
        at: Position,
        field: &str,
    ) -> bool {
        let has_slash = at.variation == Variation::FinalSlash || call.text.contains("/?");
        let found = self.0.iter_mut().find(|one| {
            let has = |list: &[String], name: &str| list.iter().any(|known| known == name);
            has(&one.releases, release.0)
                && (has_slash || !one.only_with_final_slash)
                && one.story.as_ref().is_none_or(|title| title == story)
                && (one.variations.is_empty() || has(&one.variations, at.variation.name()))
                && (one.fields.is_empty() || one.fields.iter().any(|end| field.ends_with(end)))
        });
        found.map(|correction| correction.is_used = true).is_some()
    }
}

/// A sentence for each difference that is no deliberate correction.
pub(super) fn breaks(
    release: Release,
    file: &StoryFile,
    released: &Answers,
    today: &Answers,
    corrections: &mut Corrections,
) -> Vec<String> {
    let (mut breaks, mut diverged) = (Vec::new(), BTreeSet::new());
    let (mut comparer, mut current) = (Comparer::default(), None);
    for (&position, was) in released {
        let (run, title) =
            ((position.variation, position.story), &file.stories[position.story].title);
        if diverged.contains(&run) {
            continue;
        }
        if current.replace(run) != Some(run) {
            comparer = Comparer::default();
        }
        let is_here =
            |(story, step, _call): &(_, _, _)| (*story, *step) == (position.story, position.step);
        let (_story, _step, call) = file.calls().find(is_here).expect("an answer has a call");
        let is = today.get(&position);
        if !position.is_retry && is.is_none_or(|is| is.verdict() != was.verdict()) {
            diverged.insert(run);
        }
        for Difference { field, was, is } in comparer.answers(call, position, was, is) {
            if !corrections.allow(release, (title, call), position, &field) {
                let (release, label, call) = (release.0, position.label(), &call.text);
                breaks.push(format!(
                    "{release}, {title}, {label}: {call}: {field} was {was}, is {is}"
                ));
            }
        }
    }
    breaks
}

/// Compares the answers of one story.
#[derive(Default)]
struct Comparer {
    /// The identities of the release, each with the one that has taken its place today.
    identities: Vec<(String, String)>,
    differences: Vec<Difference>,
}

impl Comparer {
    fn answers(
        &mut self,
        call: &Call,
        at: Position,
        was: &Answer,
        is: Option<&Answer>,
    ) -> Vec<Difference> {
        let counts = match was.verdict() {
            Verdict::Succeeded => true,
            _ if at.is_retry => false,
            Verdict::Denied => call.is_failing || !call.compares_shape,
            // These mean that the release did not know the request or command as it was sent.
            Verdict::Rejected => call.is_failing && !matches!(was.status, 2 | 400 | 404),
        };
        match is {
            _ if !counts => {}
            Some(is) if is.status == was.status => self.values("", &was.content, Some(&is.content)),
            Some(is) => {
                self.differ("status", &was.status, &format!("{} {}", is.status, is.content))
            }
            None => self.differ("status", &was.status, &"not reached"),
        }
        std::mem::take(&mut self.differences)
    }

    fn values(&mut self, field: &str, was: &Value, is: Option<&Value>) {
        match (was, is) {
            (Value::Object(fields), Some(Value::Object(present))) => {
                for (name, value) in fields {
                    self.values(&format!("{field}/{name}"), value, present.get(name));
                }
            }
            (Value::Array(items), Some(Value::Array(present))) if items.len() == present.len() => {
                for (at, (was, is)) in items.iter().zip(present).enumerate() {
                    self.values(&format!("{field}/{at}"), was, Some(is));
                }
            }
            (Value::String(was), Some(Value::String(is))) if was.starts_with('#') => {
                if !self.identities.iter().any(|(old, new)| old == was || new == is) {
                    self.identities.push((was.clone(), is.clone()));
                }
                if !self.identities.contains(&(was.clone(), is.clone())) {
                    self.differ(field, was, &"another one");
                }
            }
            (_, Some(is)) if was == is || is_absent_in_one_shape(was, is) => {}
            (_, Some(is)) => self.differ(field, was, is),
            (_, None) => self.differ(field, was, &"missing"),
        }
    }

    fn differ(&mut self, field: &str, was: &impl ToString, is: &impl ToString) {
        let (field, was, is) = (field.to_owned(), was.to_string(), is.to_string());
        self.differences.push(Difference { field, was, is });
    }
}

/// Whether one value is a shape, and the other is null or an empty list, which has no shape.
fn is_absent_in_one_shape(one: &Value, other: &Value) -> bool {
    fn is_shape(value: &Value) -> bool {
        match value {
            Value::String(text) => text.starts_with('<'),
            Value::Array(items) => items.iter().all(is_shape),
            Value::Object(fields) => fields.values().all(is_shape),
            other => other.is_null(),
        }
    }
    let is_absent = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    is_absent(one) && is_shape(other) || is_shape(one) && is_absent(other)
}

#[test]
fn a_changed_status_value_type_or_identity_is_a_difference_and_a_further_field_is_not() {
    use serde_json::json;
    let at = Position { variation: Variation::Plain, story: 0, step: 0, is_retry: false };
    for (was, is, wanted) in [
        ((200, json!({"a": 1})), (200, json!({"a": 1, "b": 2})), None),
        ((200, json!({"a": 1})), (200, json!({"a": 2})), Some("/a")),
        ((200, json!({"a": 1})), (200, json!({})), Some("/a")),
        ((200, json!({"a": 1})), (400, json!({})), Some("status")),
        ((409, json!({})), (200, json!({})), Some("status")),
        ((400, json!({})), (200, json!({})), None),
        ((200, json!({"a": "<string>"})), (200, json!({"a": "<number>"})), Some("/a")),
        ((200, json!({"a": ["<string>"]})), (200, json!({"a": []})), None),
        ((200, json!({"a": ["x"]})), (200, json!({"a": []})), Some("/a")),
        ((200, json!(["#0", "#0"])), (200, json!(["#1", "#1"])), None),
        ((200, json!(["#0", "#0"])), (200, json!(["#0", "#1"])), Some("/1")),
        ((200, json!(["#0", "#1"])), (200, json!(["#0", "#0"])), Some("/1")),
    ] {
        let [was, is] = [was, is].map(|(status, content)| Answer { status, content });
        let found = Comparer::default().answers(&Call::default(), at, &was, Some(&is));
        assert_eq!(found.first().map(|one| &*one.field), wanted, "{was:?} {is:?}");
    }
}
