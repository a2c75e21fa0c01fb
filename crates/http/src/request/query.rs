//! Deserializes the query of a request into a struct.
//!
//! It is not read as a form, because keys are bytes in which `+` is not a space. Unknown and
//! repeated parameters are refused: ignoring a misspelt one could change the meaning of a request.
//! Forms and scripts send an unset parameter without a value (`limit=`); that counts as missing
//! for an `Option` or an enum, and is refused for a plain number.

use std::{borrow::Cow, cell::Cell, fmt};

use bytes::Bytes;
use http::{Method, Uri, request::Parts};
use mainstay_admin::Problem;
pub(crate) use mainstay_api::Consistency;
use mainstay_api::ErrorCode;
use mainstay_kv::KeyRange;
use percent_encoding::percent_decode_str;
use serde::{
    Deserialize, Deserializer,
    de::{self, Error as _, IntoDeserializer, Visitor, value::MapDeserializer},
};

use crate::request::raw_plus::RawPlus;

const DRY_RUN: &str = "dry_run";
const NOT_A_SWITCH: &str = "is neither true nor false";
const STRAY_PERCENT: &str = "has a % that is not followed by two hex digits";

/// The parameters that `route_layer` reads for a route; one of the extensions of a request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CommonParameters {
    pub(crate) has_text: bool,
    pub(crate) has_heartbeat: bool,
    pub(crate) has_force: bool,
}

/// Parses the query of a request, apart from the parameters that are common to many routes.
pub(crate) fn parse<'de, T: Deserialize<'de>>(head: &'de Parts) -> Result<T, Problem> {
    // Most requests have no query, and need not look at their extensions.
    let common = head.uri.query().and_then(|_query| head.extensions.get().copied());
    let CommonParameters { has_text, has_heartbeat, has_force } = common.unwrap_or_default();
    let common = [
        (!head.method.is_safe()).then_some(DRY_RUN),
        has_text.then_some("text"),
        has_heartbeat.then_some("progress_ms"),
        has_force.then_some("force"),
    ];
    deserialize(&head.uri, &common, |name| !common.contains(&Some(name)))
}

/// Parses the parameter `name`, which is the only field of `T`, and ignores all others.
pub(crate) fn only<'de, T: Deserialize<'de>>(uri: &'de Uri, name: &str) -> Result<T, Problem> {
    deserialize(uri, &[], |found| found == name)
}

/// Whether a request asks for a dry run; all but reads can.
pub(crate) fn dry_run(method: &Method, uri: &Uri) -> Result<bool, Problem> {
    if uri.query().is_none() || method.is_safe() {
        return Ok(false);
    }
    switch(uri, DRY_RUN)
}

/// Whether the boolean parameter `name` is on.
pub(crate) fn switch(uri: &Uri, name: &str) -> Result<bool, Problem> {
    let mut values = parameters(uri).filter(|(found, _value)| *found == name);
    match (values.next(), values.next()) {
        (None, _) => Ok(false),
        (Some((_name, value)), None) => {
            parse_switch(value).ok_or_else(|| Problem::bad_parameter(name, NOT_A_SWITCH))
        }
        (Some(_first), Some(_second)) => Err(Problem::bad_parameter(name, "is given twice")),
    }
}

/// Reads the value of a boolean parameter; its name alone turns it on.
pub(crate) fn parse_switch(value: &str) -> Option<bool> {
    match &*value.to_ascii_lowercase() {
        "" | "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// The names and the values, which are still encoded.
pub(crate) fn parameters(uri: &Uri) -> impl Iterator<Item = (&str, &str)> {
    let parts = uri.query().into_iter().flat_map(|query| query.split('&'));
    parts.filter(|part| !part.is_empty()).map(|part| part.split_once('=').unwrap_or((part, "")))
}

/// Deserializes some parameters. An error lists `common` among the known ones.
fn deserialize<'de, T: Deserialize<'de>>(
    uri: &'de Uri,
    common: &[Option<&'static str>],
    is_wanted: impl Fn(&str) -> bool,
) -> Result<T, Problem> {
    let current = Cell::new("");
    let parameters =
        parameters(uri).filter(|(name, _value)| is_wanted(name)).map(|(name, value)| {
            current.set(name);
            (name, EncodedQueryValue(value))
        });
    T::deserialize(MapDeserializer::new(parameters)).map_err(|invalid| {
        let why = match invalid {
            ParameterError::Value(why) => why,
            ParameterError::Unknown(known) => {
                let known = known.iter().chain(common.iter().flatten());
                match known.copied().collect::<Vec<_>>().join(", ") {
                    known if known.is_empty() => "is not known: this route takes none".to_owned(),
                    known => format!("is not known here; the route takes {known}"),
                }
            }
        };
        Problem::bad_parameter(current.get(), &why)
    })
}

/// Decodes percent-encoding; `None` if a `%` is not followed by two hex digits.
pub fn percent_decode(raw: &str) -> Option<Vec<u8>> {
    if !raw.contains('%') {
        return Some(raw.into());
    }
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    raw.split('%').skip(1).all(is_escape).then(|| Cow::from(percent_decode_str(raw)).into_owned())
}

/// Any bytes, percent-encoded; they may be empty.
#[derive(Debug, Default)]
pub(crate) struct RawBytes {
    bytes: Option<Bytes>,
    /// What a form would mean by the same text, if that has a `+`.
    with_blanks: Option<Bytes>,
}

impl RawBytes {
    /// Whether it was sent with an unencoded `+`.
    pub(crate) const fn has_plus(&self) -> bool {
        self.with_blanks.is_some()
    }

    /// Both readings of the parameter `name`, if it has a `+`; `range` gives the keys of each.
    pub(crate) fn plus(
        &self,
        name: &'static str,
        range: fn(Bytes) -> KeyRange,
    ) -> Option<Box<RawPlus>> {
        let with_blanks = range(self.with_blanks.clone()?);
        Some(Box::new(RawPlus { name, with_pluses: range(self.bytes.clone()?), with_blanks }))
    }

    /// The parameter `name`, or its variant in base64; both together are an error.
    pub(crate) fn or(self, base64: Base64Bytes, name: &str) -> Result<Option<Bytes>, Problem> {
        if self.bytes.is_some() && base64.0.is_some() {
            let why = format!("and \"{name}_base64\" exclude each other");
            return Err(Problem::bad_parameter(name, &why));
        }
        Ok(self.bytes.or(base64.0))
    }
}

impl<'de> Deserialize<'de> for RawBytes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let raw = <&str>::deserialize(from)?;
        let bytes = percent_decode(raw).ok_or_else(|| D::Error::custom(STRAY_PERCENT))?;
        let with_blanks = raw.contains('+').then(|| percent_decode(&raw.replace('+', " ")));
        Ok(Self { bytes: Some(bytes.into()), with_blanks: with_blanks.flatten().map(Bytes::from) })
    }
}

/// Any bytes in base64; they may be empty.
#[derive(Debug, Default)]
pub(crate) struct Base64Bytes(pub(crate) Option<Bytes>);

impl Base64Bytes {
    /// The bytes of `raw`, which follows `prefix` in a path; or these, if that is empty. They are
    /// the parameter `WHAT_base64`.
    pub(crate) fn or_path(self, what: &str, prefix: &str, raw: &str) -> Result<Bytes, Problem> {
        let of_path = percent_decode(raw).ok_or_else(|| {
            let detail =
                format!("the {what} has a % in the path that is not followed by two hex digits");
            Problem::bad_request(ErrorCode::BadRequest, detail)
        })?;
        match self.0 {
            None => Ok(of_path.into()),
            Some(bytes) if of_path.is_empty() => Ok(bytes),
            Some(_bytes) => Err(Problem::bad_parameter(
                &format!("{what}_base64"),
                &format!("stands for the {what}, so the path ends with {prefix}"),
            )),
        }
    }
}

impl<'de> Deserialize<'de> for Base64Bytes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Bytes::deserialize(from).ok();
        let bytes = text.and_then(|text| mainstay_api::decode_base64(&text));
        Ok(Self(Some(bytes.ok_or_else(|| D::Error::custom("is not base64"))?.into())))
    }
}

/// A number within bounds, with a default.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BoundedNumber<const MIN: u32, const MAX: u32, const DEFAULT: u32>(pub(crate) u32);

impl<const MIN: u32, const MAX: u32, const DEFAULT: u32> Default
    for BoundedNumber<MIN, MAX, DEFAULT>
{
    fn default() -> Self {
        Self(DEFAULT)
    }
}

impl<'de, const MIN: u32, const MAX: u32, const DEFAULT: u32> Deserialize<'de>
    for BoundedNumber<MIN, MAX, DEFAULT>
{
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let number = Option::<u64>::deserialize(from)?.map_or(Ok(DEFAULT), u32::try_from);
        let within = number.ok().filter(|number| (MIN..=MAX).contains(number));
        within.map(Self).ok_or_else(|| D::Error::custom(format_args!("is {MIN} to {MAX}")))
    }
}

/// The consistency that a request asks for.
pub(crate) const fn consistency(wanted: Consistency) -> mainstay_service::Consistency {
    match wanted {
        Consistency::Linearizable => mainstay_service::Consistency::Linearizable,
        Consistency::Stale => mainstay_service::Consistency::Stale,
    }
}

/// The query of a read that has no other parameters.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ReadQuery {
    pub(crate) consistency: Consistency,
}

/// The query of a change that a safeguard may reject.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ForceQuery {
    /// Overrides the safeguard that an error has named. It may also be given in the body.
    pub(crate) force: bool,
}

/// What is wrong with a parameter.
#[derive(Debug, thiserror::Error)]
enum ParameterError {
    /// The rest of a sentence that begins with its name.
    #[error("{0}")]
    Value(String),
    /// It is none of these.
    #[error("is not known")]
    Unknown(&'static [&'static str]),
}

impl de::Error for ParameterError {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self::Value(why.to_string())
    }

    fn unknown_field(_name: &str, known: &'static [&'static str]) -> Self {
        Self::Unknown(known)
    }

    fn duplicate_field(_name: &'static str) -> Self {
        Self::custom("is given twice")
    }
}

/// The value of a parameter, still encoded.
struct EncodedQueryValue<'de>(&'de str);

impl<'de> IntoDeserializer<'de, ParameterError> for EncodedQueryValue<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for EncodedQueryValue<'de> {
    type Error = ParameterError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParameterError> {
        let stray = || ParameterError::custom(STRAY_PERCENT);
        visitor.visit_byte_buf(percent_decode(self.0).ok_or_else(stray)?)
    }

    /// A borrowed string is the text as it was sent.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParameterError> {
        visitor.visit_borrowed_str(self.0)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParameterError> {
        if self.0.is_empty() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParameterError> {
        visitor
            .visit_bool(parse_switch(self.0).ok_or_else(|| ParameterError::custom(NOT_A_SWITCH))?)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParameterError> {
        if self.0.is_empty() {
            return Err(ParameterError::custom(
                "has no value; give a number, or leave the parameter out",
            ));
        }
        visitor
            .visit_u64(self.0.parse().map_err(|_| ParameterError::custom("is not a whole number"))?)
    }

    /// Ignores case; no value stands for the first variant.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        words: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ParameterError> {
        let word = words.iter().find(|word| self.0.is_empty() || self.0.eq_ignore_ascii_case(word));
        let word =
            word.ok_or_else(|| ParameterError::Value(format!("is one of {}", words.join(", "))))?;
        visitor.visit_enum((*word).into_deserializer())
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u128 f32 f64 char string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Wanted {
        revision: Option<u64>,
        prefix: RawBytes,
        prefix_base64: Base64Bytes,
        on: bool,
        lease: u64,
        limit: BoundedNumber<1, 10, 5>,
        consistency: Consistency,
    }

    fn wanted(query: &str) -> Result<Wanted, Problem> {
        let request = http::Request::get(format!("/?{query}")).body(()).expect("is a request");
        parse(&request.into_parts().0)
    }

    fn prefix(query: &str) -> Result<Option<Bytes>, Problem> {
        wanted(query).and_then(|wanted| wanted.prefix.or(wanted.prefix_base64, "prefix"))
    }

    #[test]
    fn a_plus_stands_for_itself_and_a_stray_percent_is_refused() {
        assert_eq!(prefix("prefix=a+b%2f%2F"), Ok(Some("a+b//".into())));
        for raw in ["%", "a%1", "%zz", "%+1", "%1g", "%%41"] {
            assert_eq!(percent_decode(raw), None, "{raw}");
        }
    }

    #[test]
    fn an_error_names_the_parameter() {
        for (query, says) in [
            ("on&size=3&lease=1", "\"size\" is not known here; the route takes revision, prefix"),
            ("on=true&on=true", "\"on\" is given twice"),
            ("revision=seven&on", "\"revision\" is not a whole number"),
            ("revision=-1", "\"revision\" is not a whole number"),
            ("lease=", "\"lease\" has no value"),
            ("limit=0", "\"limit\" is 1 to 10"),
            ("limit=4294967297", "\"limit\" is 1 to 10"),
            ("on=yes", "\"on\" is neither true nor false"),
            ("consistency=fast", "\"consistency\" is one of linearizable, stale"),
            ("prefix=%4", "\"prefix\" has a % that is not followed by two hex digits"),
            ("prefix=a&prefix_base64=YQ==", "\"prefix\" and \"prefix_base64\" exclude each other"),
            ("prefix_base64=%%%", "\"prefix_base64\" is not base64"),
        ] {
            let problem = prefix(query).expect_err(query);
            assert_eq!(problem.code(), ErrorCode::BadParameter);
            assert!(problem.detail().contains(says), "{query}: {}", problem.detail());
        }
    }

    #[test]
    fn a_parameter_without_a_value_counts_as_missing_where_that_is_safe() {
        let unset = wanted("limit=&consistency=&revision=&on&prefix_base64=").expect("parses");
        assert_eq!((unset.limit.0, unset.revision, unset.on), (5, None, true));
        assert_matches!(unset.consistency, Consistency::Linearizable);
        assert_eq!(unset.prefix_base64.0, Some(Bytes::new()));
    }

    #[test]
    fn flags_and_choices_ignore_case_and_flags_accept_1_and_0() {
        for (value, on) in [("True", true), ("1", true), ("FALSE", false), ("0", false)] {
            assert_eq!(wanted(&format!("on={value}")).expect("parses").on, on, "{value}");
        }
        let stale = wanted("consistency=STALE").expect("parses");
        assert_matches!(stale.consistency, Consistency::Stale);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn any_bytes_can_be_a_value(bytes: Vec<u8>) {
            let query = format!("prefix={}", percent_encode(&bytes, NON_ALPHANUMERIC));
            prop_assert_eq!(prefix(&query), Ok(Some(bytes.into())));
        }

        #[test]
        fn any_query_is_parsed_or_refused(query in "(on|limit|prefix|_base64|[&=%+a1]){0,12}") {
            prop_assert!(wanted(&query).err().is_none_or(|it| it.code() == ErrorCode::BadParameter));
        }
    }
}
