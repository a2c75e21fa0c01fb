//! Transactions as JSON.
//!
//! A range can be written in four ways, and the type of an operand depends on the target of its
//! compare. Hence the JSON forms are separate types, which convert to and from [`Txn`].

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mainstay_kv_types::{Compare, Delete, Operand, Operation, Put, RangeQuery, Relation, Txn};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;

use crate::{
    encoding::{As, Base64, Decimal, KeyBase64 as KeyEncoding, is_zero, lenient_base64},
    store::text_fields::{MalformedTxn, base64_or_text, object_with_range},
};

/// A transaction: `success` runs if all compares hold, otherwise `failure`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Txn"))]
#[serde(deny_unknown_fields)]
pub struct TxnForm {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    compares: Vec<CompareJson>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    success: Vec<OperationJson>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failure: Vec<OperationJson>,
}

object_with_range! {
    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Compare"))]
    struct CompareJson {
        target: Target,
        #[serde(with = "RelationJson")]
        relation: Relation,
        /// Base64 for a value, otherwise a whole number as a string or a JSON number.
        #[cfg_attr(feature = "schema", schemars(extend("type" = ["string", "integer"])))]
        #[serde(default, deserialize_with = "scalar")]
        operand: Value,
        /// The operand for a value, as plain text.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        operand_text: Option<String>,
    }
}

/// Reads a string or a number. Anything else is read as null: as a [`Value`], an object would take
/// a hundred times the size of its text.
fn scalar<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    struct Scalar;
    impl<'de> Visitor<'de> for Scalar {
        type Value = Value;

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("a string or a whole number")
        }

        fn visit_str<E>(self, text: &str) -> Result<Value, E> {
            Ok(text.into())
        }

        fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
            Ok(number.into())
        }

        fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
            Ok(number.into())
        }

        fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
            Ok(number.into())
        }

        fn visit_bool<E>(self, _flag: bool) -> Result<Value, E> {
            Ok(Value::Null)
        }

        fn visit_unit<E>(self) -> Result<Value, E> {
            Ok(Value::Null)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Value, A::Error> {
            IgnoredAny.visit_seq(list).map(|_skipped| Value::Null)
        }

        fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Value, A::Error> {
            IgnoredAny.visit_map(object).map(|_skipped| Value::Null)
        }
    }
    deserializer.deserialize_any(Scalar)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CompareTarget"))]
#[serde(rename_all = "snake_case")]
enum Target {
    Version,
    CreateRevision,
    ModRevision,
    Lease,
    Value,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Relation"))]
#[serde(remote = "Relation", rename_all = "snake_case")]
enum RelationJson {
    Equal,
    NotEqual,
    Greater,
    Less,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Operation"))]
#[serde(rename_all = "snake_case")]
enum OperationJson {
    Put(PutJson),
    Delete(DeleteJson),
    Range(RangeJson),
    Txn(TxnForm),
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum OperationKind {
    Put,
    Delete,
    Range,
    Txn,
}

/// Implemented manually, because serde's error for a missing or a second operation is unhelpful.
impl<'de> Deserialize<'de> for OperationJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOf;
        impl<'de> Visitor<'de> for OneOf {
            type Value = OperationJson;

            fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str(ONE_OPERATION)
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<OperationJson, A::Error> {
                let one_of = || A::Error::custom(format_args!("expected {ONE_OPERATION}"));
                let form = match map.next_key()?.ok_or_else(one_of)? {
                    OperationKind::Put => OperationJson::Put(map.next_value()?),
                    OperationKind::Delete => OperationJson::Delete(map.next_value()?),
                    OperationKind::Range => OperationJson::Range(map.next_value()?),
                    OperationKind::Txn => OperationJson::Txn(map.next_value()?),
                };
                match map.next_key::<OperationKind>()? {
                    None => Ok(form),
                    Some(_second) => Err(one_of()),
                }
            }
        }
        deserializer.deserialize_map(OneOf)
    }
}

const ONE_OPERATION: &str = "an object with one of put, delete, range, txn";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PutOperation"))]
#[serde(deny_unknown_fields)]
struct PutJson {
    #[serde(default, with = "As::<Option<KeyEncoding>>", skip_serializing_if = "Option::is_none")]
    key: Option<Bytes>,
    /// The key as plain text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_text: Option<String>,
    #[serde(default, with = "As::<Option<Base64>>", skip_serializing_if = "Option::is_none")]
    value: Option<Bytes>,
    /// The value as plain text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_text: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keep_value: bool,
    #[serde(default, with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    lease: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keep_lease: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    want_previous: bool,
}

object_with_range! {
    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[cfg_attr(feature = "schema", schemars(rename = "DeleteOperation"))]
    struct DeleteJson {
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        want_previous: bool,
    }
}

object_with_range! {
    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[cfg_attr(feature = "schema", schemars(rename = "RangeOperation"))]
    struct RangeJson {
        #[serde(default, with = "As::<Decimal>", skip_serializing_if = "is_zero")]
        limit: u64,
        #[serde(default, with = "As::<Decimal>", skip_serializing_if = "is_zero")]
        revision: u64,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keys_only: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        count_only: bool,
    }
}

impl TxnForm {
    /// The form of a transaction; `None` for reads that are sorted or filtered by revision, which
    /// the API does not offer.
    #[must_use]
    pub fn new(txn: &Txn) -> Option<Self> {
        let list = |operations: &[Operation]| -> Option<Vec<_>> {
            operations.iter().map(OperationJson::new).collect()
        };
        Some(Self {
            compares: txn.compares.iter().map(CompareJson::new).collect(),
            success: list(&txn.success)?,
            failure: list(&txn.failure)?,
        })
    }
}

impl TryFrom<TxnForm> for Txn {
    type Error = MalformedTxn;

    fn try_from(form: TxnForm) -> Result<Self, MalformedTxn> {
        let operations = |forms: Vec<OperationJson>| {
            forms.into_iter().map(Operation::try_from).collect::<Result<Vec<_>, _>>()
        };
        Ok(Self {
            compares: form.compares.into_iter().map(Compare::try_from).collect::<Result<_, _>>()?,
            success: operations(form.success)?,
            failure: operations(form.failure)?,
        })
    }
}

impl CompareJson {
    fn new(compare: &Compare) -> Self {
        let (target, operand) = match &compare.operand {
            Operand::Version(number) => (Target::Version, number.to_string()),
            Operand::CreateRevision(number) => (Target::CreateRevision, number.to_string()),
            Operand::ModRevision(number) => (Target::ModRevision, number.to_string()),
            Operand::Lease(number) => (Target::Lease, number.to_string()),
            Operand::Value(value) => (Target::Value, STANDARD.encode(value)),
        };
        Self::with_range(&compare.range, target, compare.relation, Value::String(operand), None)
    }
}

impl TryFrom<CompareJson> for Compare {
    type Error = MalformedTxn;

    fn try_from(mut form: CompareJson) -> Result<Self, MalformedTxn> {
        let range = form.take_range()?;
        let number = || {
            if form.operand_text.is_some() {
                return Err(MalformedTxn("\"operand_text\" is for values; write \"operand\" here"));
            }
            let number = match &form.operand {
                Value::String(text) => text.parse().ok(),
                Value::Number(number) => number.as_i64(),
                _ => None,
            };
            let why = "the operand of a number is a whole number, as a string";
            number.ok_or(MalformedTxn(why))
        };
        let operand = match form.target {
            Target::Version => Operand::Version(number()?),
            Target::CreateRevision => Operand::CreateRevision(number()?),
            Target::ModRevision => Operand::ModRevision(number()?),
            Target::Lease => Operand::Lease(number()?),
            Target::Value => {
                let malformed = MalformedTxn(
                    "the operand of a value is base64, or plain text in \"operand_text\"",
                );
                let base64 = match &form.operand {
                    Value::Null => None,
                    Value::String(text) => {
                        Some(Bytes::from(lenient_base64::decode(text.as_bytes()).ok_or(malformed)?))
                    }
                    _ => return Err(malformed),
                };
                let value = base64_or_text!("operand", base64, form.operand_text.take())?;
                Operand::Value(value.ok_or(malformed)?)
            }
        };
        Ok(Self { range, relation: form.relation, operand })
    }
}

impl OperationJson {
    fn new(operation: &Operation) -> Option<Self> {
        Some(match operation {
            Operation::Put(put) => Self::Put(PutJson {
                key: Some(put.key.clone()),
                key_text: None,
                value: put.value.clone(),
                value_text: None,
                keep_value: put.value.is_none(),
                lease: put.lease.filter(|lease| *lease != 0),
                keep_lease: put.lease.is_none(),
                want_previous: put.want_previous,
            }),
            Operation::Delete(delete) => {
                Self::Delete(DeleteJson::with_range(&delete.range, delete.want_previous))
            }
            Operation::Range(query) => {
                let RangeQuery { limit, revision, keys_only, count_only, .. } = *query;
                let plain = RangeQuery {
                    limit,
                    revision,
                    keys_only,
                    count_only,
                    ..RangeQuery::new(query.range.clone())
                };
                if *query != plain {
                    return None;
                }
                let range = &query.range;
                Self::Range(RangeJson::with_range(range, limit, revision, keys_only, count_only))
            }
            Operation::Txn(txn) => Self::Txn(TxnForm::new(txn)?),
        })
    }
}

impl TryFrom<OperationJson> for Operation {
    type Error = MalformedTxn;

    fn try_from(form: OperationJson) -> Result<Self, MalformedTxn> {
        Ok(match form {
            OperationJson::Put(form) => Self::Put(Put::try_from(form)?),
            OperationJson::Delete(mut form) => Self::Delete(Delete {
                range: form.take_range()?,
                want_previous: form.want_previous,
            }),
            OperationJson::Range(mut form) => Self::Range(RangeQuery {
                revision: form.revision,
                limit: form.limit,
                keys_only: form.keys_only,
                count_only: form.count_only,
                ..RangeQuery::new(form.take_range()?)
            }),
            OperationJson::Txn(form) => Self::Txn(Txn::try_from(form)?),
        })
    }
}

impl TryFrom<PutJson> for Put {
    type Error = MalformedTxn;

    fn try_from(form: PutJson) -> Result<Self, MalformedTxn> {
        let key = base64_or_text!("key", form.key, form.key_text)?;
        let key = key.ok_or(MalformedTxn("a put needs \"key_text\", or \"key\" in base64"))?;
        let value = base64_or_text!("value", form.value, form.value_text)?;
        if value.is_some() == form.keep_value {
            return Err(MalformedTxn("a put has either a value or \"keep_value\": true"));
        }
        if form.lease.is_some() && form.keep_lease {
            return Err(MalformedTxn("lease and keep_lease exclude each other"));
        }
        Ok(Self {
            key,
            value,
            lease: (!form.keep_lease).then_some(form.lease.unwrap_or_default()),
            want_previous: form.want_previous,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_kv_types::{KeyRange, RangeEnd};

    fn read(text: &str) -> Result<Txn, String> {
        let form: TxnForm = serde_json::from_str(text).map_err(|error| error.to_string())?;
        Txn::try_from(form).map_err(|error| error.to_string())
    }

    #[test]
    fn a_whole_transaction_is_read() {
        let txn = read(
            r#"{
            "compares": [
                {"key": "YQ==", "target": "mod_revision", "relation": "equal", "operand": "7"},
                {"prefix": "YQ==", "target": "value", "relation": "not_equal", "operand": "Yg=="},
                {"key": "YQ==", "target": "version", "relation": "greater", "operand": 0}
            ],
            "success": [
                {"put": {"key": "YQ==", "value": "Mg==", "lease": "9", "want_previous": true}},
                {"put": {"key": "Yg==", "keep_value": true, "keep_lease": true}},
                {"delete": {"key": "YQ==", "range_end": "Yg=="}},
                {"txn": {"failure": [{"delete": {"prefix": ""}}]}}
            ],
            "failure": [{"range": {"key": "YQ==", "from_key": true, "limit": "3"}}]
        }"#,
        )
        .expect("reads");
        let key = |key: &'static str| Bytes::from_static(key.as_bytes());
        assert_eq!(txn.compares[0].operand, Operand::ModRevision(7));
        assert_eq!(txn.compares[1].range, KeyRange::prefix(key("a")));
        assert_eq!(txn.compares[1].operand, Operand::Value(key("b")));
        assert_eq!(txn.compares[2].operand, Operand::Version(0), "it may be a JSON number");
        let put = |key, value, lease, want_previous| {
            Operation::Put(Put { key, value, lease, want_previous })
        };
        assert_eq!(txn.success[0], put(key("a"), Some(key("2")), Some(9), true));
        assert_eq!(txn.success[1], put(key("b"), None, None, false));
        let Operation::Delete(delete) = &txn.success[2] else { panic!("the third deletes") };
        assert_eq!(delete.range.end, RangeEnd::Before(key("b")));
        let Operation::Txn(nested) = &txn.success[3] else { panic!("the fourth is nested") };
        let Operation::Delete(delete) = &nested.failure[0] else { panic!("it deletes") };
        assert_eq!(delete.range, KeyRange::all());
        let Operation::Range(query) = &txn.failure[0] else { panic!("the failure reads") };
        assert_eq!((&query.range.end, query.limit), (&RangeEnd::Unbounded, 3));
    }

    #[test]
    fn every_kind_of_operation_and_compare_is_written_and_read_again() {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let compare = |operand| Compare {
            range: KeyRange { start: key("a"), end: RangeEnd::Unbounded },
            relation: Relation::NotEqual,
            operand,
        };
        let keep = Put { key: key("k"), value: None, lease: None, want_previous: true };
        let write =
            Put { key: key("l"), value: Some(key("v")), lease: Some(9), want_previous: false };
        let delete = Delete { range: KeyRange::prefix(key("p")), want_previous: true };
        let mut range = RangeQuery::new(KeyRange::key(key("a")));
        (range.revision, range.limit, range.keys_only) = (3, 4, true);
        let txn = Txn {
            compares: vec![
                compare(Operand::Version(1)),
                compare(Operand::CreateRevision(-2)),
                compare(Operand::ModRevision(3)),
                compare(Operand::Lease(4)),
                compare(Operand::Value(key("v"))),
            ],
            success: vec![Operation::Put(keep), Operation::Put(write), Operation::Delete(delete)],
            failure: vec![Operation::Txn(Txn {
                compares: Vec::new(),
                success: vec![Operation::Range(range)],
                failure: Vec::new(),
            })],
        };
        let form = TxnForm::new(&txn).expect("the API offers all of it");
        let text = serde_json::to_string(&form).expect("writes");
        assert_eq!(read(&text).expect("reads"), txn);
    }

    #[test]
    fn a_read_that_is_filtered_by_revision_has_no_form() {
        let mut query = RangeQuery::new(KeyRange::all());
        query.min_mod_revision = 7;
        let success = vec![Operation::Range(query)];
        assert!(TxnForm::new(&Txn { compares: vec![], success, failure: vec![] }).is_none());
    }

    #[test]
    fn incomplete_and_misspelt_transactions_are_refused_with_the_reason() {
        for (text, expected) in [
            (r#"{"sucess": []}"#, "unknown field `sucess`"),
            (r#"{"success": [{"put": {"key": "YQ==", "val": "x"}}]}"#, "unknown field `val`"),
            (r#"{"success": [{"puts": {}}]}"#, "unknown variant `puts`"),
            (r#"{"success": [{}]}"#, "expected an object with one of put"),
            (r#"{"success": [{"put": {"key": "YQ=="}}]}"#, "either a value or"),
            (
                r#"{"success": [{"put": {"key": "YQ==", "value": "", "keep_value": true}}]}"#,
                "either a value or",
            ),
            (
                r#"{"success": [{"put": {"key": "YQ==", "value": "", "lease": "1", "keep_lease": true}}]}"#,
                "lease and keep_lease exclude each other",
            ),
            (r#"{"success": [{"delete": {}}]}"#, "a range has no key"),
            (r#"{"success": [{"delete": {"key": "YQ==", "prefix": "YQ=="}}]}"#, "a range is"),
            (
                r#"{"compares": [{"key": "YQ==", "target": "version", "relation": "equal", "operand": "x"}]}"#,
                "a whole number",
            ),
            (
                r#"{"compares": [{"key": "YQ==", "target": "value", "relation": "equal", "operand": 1234}]}"#,
                "the operand of a value is base64",
            ),
            (
                r#"{"compares": [{"key": "YQ==", "target": "mod_revison", "relation": "equal", "operand": "1"}]}"#,
                "unknown variant `mod_revison`",
            ),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
