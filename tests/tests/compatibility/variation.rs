//! The ways in which real clients send the same request.

/// How all requests and commands of a run are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variation {
    /// As they are written.
    Plain,
    /// Each write has an idempotency key of its own.
    Keyed,
    /// The same, and each write is sent twice.
    Retried,
    /// All writes of a story have the same idempotency key.
    OneKey,
    /// Each write has the next number of a session.
    Session,
    /// Each path, and each URL of a node, ends with a slash.
    FinalSlash,
    /// Authentication is enabled, and a user other than `root` has the role `root`.
    Operator,
    /// Authentication is enabled, and the user may read and write only below `app/`.
    Worker,
    /// The same, but another user without any permission sends the first request of each story.
    HandedOver,
}

const NAMES: [(&str, Variation); 9] = [
    ("plain", Variation::Plain),
    ("keyed", Variation::Keyed),
    ("retried", Variation::Retried),
    ("one-key", Variation::OneKey),
    ("session", Variation::Session),
    ("final-slash", Variation::FinalSlash),
    ("operator", Variation::Operator),
    ("worker", Variation::Worker),
    ("handed-over", Variation::HandedOver),
];

impl Variation {
    pub(super) fn named(name: &str) -> Self {
        let found = NAMES.iter().find(|(known, _variation)| *known == name);
        found.unwrap_or_else(|| panic!("there is no variation {name:?}")).1
    }

    pub(super) fn name(self) -> &'static str {
        NAMES.iter().find(|(_name, known)| *known == self).expect("all have a name").0
    }

    /// The user that sends the request number `step` of a story. Its password is its name.
    pub(super) const fn user(self, step: usize) -> Option<&'static str> {
        match (self, step) {
            (Self::Operator, _) => Some("operator"),
            (Self::HandedOver, 0) => Some("supervisor"),
            (Self::Worker | Self::HandedOver, _) => Some("worker"),
            _ => None,
        }
    }

    /// The idempotency key of the write number `step` of the story number `story`.
    pub(super) fn idempotency_key(self, story: usize, step: usize) -> Option<String> {
        match self {
            Self::Keyed | Self::Retried => Some(format!("story-{story}-step-{step}")),
            Self::OneKey => Some(format!("story-{story}")),
            _ => None,
        }
    }
}
