//! Changes of the membership and of the leader.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, Visitor},
};

use crate::encoding::{As, Decimal, Encoding};

/// A node that is to be added as a learner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    /// Its address for peers, `host:port`.
    pub peer_address: String,
    /// The expected node id at that address, if known.
    #[serde(default, with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
}

/// The result of a membership change, or its preview.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberChange {
    /// `added`, `promoted`, `replaced`, `removed`, `described` or `unchanged`.
    #[cfg_attr(
        feature = "schema",
        schemars(extend("enum" = [
            "unchanged", "added", "promoted", "replaced", "removed", "described",
        ]))
    )]
    pub change: String,
    /// The member.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The member with the same name that it replaces, now or when it is promoted.
    #[serde(with = "As::<Option<Decimal>>")]
    pub replaces: Option<u64>,
    /// Whether this was only a preview.
    pub dry_run: bool,
    /// The number of tolerated failures before the change.
    pub failures_tolerated_before: i64,
    /// The number of tolerated failures after the change.
    pub failures_tolerated_after: i64,
    /// The cluster.
    #[serde(with = "As::<Decimal>")]
    pub cluster_id: u64,
    /// Its epoch.
    #[serde(with = "As::<Decimal>")]
    pub epoch: u64,
    /// The duration, measured by the leader from the arrival of the request.
    pub took_ms: u64,
}

/// The result of a leadership transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LeaderChange {
    /// Whether the leader changed; false if the requested node was already the leader.
    pub changed: bool,
    /// The previous leader.
    #[serde(with = "As::<Decimal>")]
    pub from: u64,
    /// Its name.
    pub from_name: Option<String>,
    /// The new leader.
    #[serde(with = "As::<Decimal>")]
    pub leader: u64,
    /// Its name.
    pub leader_name: Option<String>,
    /// The term of the new leader.
    #[serde(with = "As::<Decimal>")]
    pub term: u64,
    /// The duration, measured by the previous leader from the arrival of the request.
    pub took_ms: u64,
    /// The intended leader. If another node became leader, the intended one failed during the
    /// transfer and an ordinary election was held.
    #[serde(with = "As::<Decimal>")]
    pub wanted: u64,
    /// Its name.
    pub wanted_name: Option<String>,
}

/// A request to transfer the leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LeaderRequest {
    /// The name or id of the new leader; `None` for the healthiest voter that is caught up.
    #[serde(with = "As::<Option<NameOrId>>", skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The name or id of a member; an id can be a string or a number.
struct NameOrId;

impl Encoding<String> for NameOrId {
    fn encode<S: Serializer>(word: &String, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(word)
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        struct TextOrNumber;
        impl Visitor<'_> for TextOrNumber {
            type Value = String;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("the name or the id of a member")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
                Ok(text.to_owned())
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<String, E> {
                Ok(number.to_string())
            }
        }
        from.deserialize_any(TextOrNumber)
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for NameOrId {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "NameOrId".into()
    }

    fn json_schema(_generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"type": ["string", "integer"]})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_named_by_text_or_number_or_not_at_all() {
        let to = |text: &str| serde_json::from_str::<LeaderRequest>(text).map(|request| request.to);
        for (text, word) in [
            ("{}", None),
            (r#"{"to":null}"#, None),
            (r#"{"to":"n2"}"#, Some("n2")),
            (r#"{"to":12}"#, Some("12")),
        ] {
            assert_eq!(to(text).expect(text).as_deref(), word);
        }
        for text in [r#"{"to":-1}"#, r#"{"to":[]}"#, r#"{"too":"n2"}"#] {
            assert!(to(text).is_err(), "{text}");
        }
    }
}
