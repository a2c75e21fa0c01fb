//! The query parameters of a request.
//!
//! Unknown and repeated parameters are refused, because ignoring a misspelt one could change the
//! meaning of a request. A parameter without a value (`limit=`), which forms and scripts send for
//! an unset one, counts as missing if that is safe. Values are percent-decoded to bytes; `+` is not
//! a space.

use bytes::Bytes;

use crate::problem::Problem;

/// The most parameters of a request.
const PARAMETERS_MAX: usize = 32;

/// The parameters of a request, still encoded.
#[derive(Debug, Default)]
pub struct Query<'a> {
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> Query<'a> {
    /// Parses `raw`, which may only have parameters in `known`.
    pub fn parse(raw: Option<&'a str>, known: &[&str]) -> Result<Self, Problem> {
        let mut parameters = Vec::new();
        for part in raw.unwrap_or_default().split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            if !known.contains(&name) {
                let why = if known.is_empty() {
                    "is not known: this route takes none".to_owned()
                } else {
                    format!("is not known here; the route takes {}", known.join(", "))
                };
                return Err(Problem::bad_parameter(name, &why));
            }
            if parameters.iter().any(|(other, _value)| *other == name) {
                return Err(Problem::bad_parameter(name, "is given twice"));
            }
            if parameters.len() == PARAMETERS_MAX {
                return Err(Problem::bad_parameter(name, "is one too many"));
            }
            parameters.push((name, value));
        }
        Ok(Self { parameters })
    }

    /// Parses the query of a probe, and ignores unknown parameters: refusing a probe could make a
    /// supervisor restart a healthy node.
    pub fn of_probe(raw: Option<&'a str>) -> Self {
        let parts = raw.unwrap_or_default().split('&').filter(|part| !part.is_empty());
        let parameters = parts.map(|part| part.split_once('=').unwrap_or((part, "")));
        Self { parameters: parameters.take(PARAMETERS_MAX).collect() }
    }

    /// The words of a parameter that may be repeated and may have a comma-separated list.
    pub fn words(&self, name: &str) -> impl Iterator<Item = &'a str> {
        let values = self.parameters.iter().filter(move |(other, _value)| *other == name);
        values.flat_map(|(_name, value)| value.split(',')).filter(|word| !word.is_empty())
    }

    /// The encoded value of `name`.
    fn raw(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().find(|(other, _value)| *other == name).map(|(_name, value)| *value)
    }

    /// The encoded value of `name`, unless it is empty.
    fn given(&self, name: &str) -> Option<&'a str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    /// A value without decoding.
    pub fn text(&self, name: &str) -> Option<&'a str> {
        self.raw(name)
    }

    /// Whether the parameter is present.
    pub fn has(&self, name: &str) -> bool {
        self.raw(name).is_some()
    }

    /// The value of `name`, or of its variant in base64; both together are an error.
    pub fn bytes(&self, name: &str, base64_name: &str) -> Result<Option<Bytes>, Problem> {
        match (self.raw(name), self.raw(base64_name)) {
            (Some(_), Some(_)) => Err(Problem::bad_parameter(
                base64_name,
                &format!("and {name:?} exclude each other"),
            )),
            (Some(value), None) => percent_decode(value).map(Some).map_err(|_malformed| {
                Problem::bad_parameter(name, "has a % that is not followed by two hex digits")
            }),
            (None, Some(_)) => self.base64(base64_name),
            (None, None) => Ok(None),
        }
    }

    /// Decodes a parameter in base64.
    pub fn base64(&self, name: &str) -> Result<Option<Bytes>, Problem> {
        let Some(value) = self.raw(name) else { return Ok(None) };
        percent_decode(value)
            .ok()
            .and_then(|value| mainstay_api::decode_base64(&value))
            .map(|decoded| Some(Bytes::from(decoded)))
            .ok_or_else(|| Problem::bad_parameter(name, "is not base64"))
    }

    /// A number.
    pub fn number(&self, name: &str) -> Result<Option<u64>, Problem> {
        self.given(name)
            .map(|value| {
                value
                    .parse()
                    .map_err(|_error| Problem::bad_parameter(name, "is not a whole number"))
            })
            .transpose()
    }

    /// The lease for a key, 0 for none. An empty value is refused, because the key would never
    /// expire although the client intended it to.
    pub fn lease(&self) -> Result<u64, Problem> {
        if self.raw("lease") == Some("") {
            let why = "has no value; give the id of a lease, or leave the parameter out";
            return Err(Problem::bad_parameter("lease", why));
        }
        Ok(self.number("lease")?.unwrap_or_default())
    }

    /// The requested number of `what`: `default` if it is missing, at most `max`.
    pub fn limit(&self, what: &str, default: usize, max: u64) -> Result<usize, Problem> {
        match self.number("limit")? {
            None => Ok(default),
            Some(limit) if limit <= max => Ok(usize::try_from(limit).unwrap_or(usize::MAX)),
            Some(_) => Err(Problem::bad_parameter("limit", &format!("is 0 to {max} {what}"))),
        }
    }

    /// A flag: `true`, `false`, 1 or 0; the name alone is true.
    pub fn flag(&self, name: &str) -> Result<bool, Problem> {
        let Some(value) = self.raw(name) else { return Ok(false) };
        let is = |words: [&str; 2]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
        if value.is_empty() || is(["true", "1"]) {
            Ok(true)
        } else if is(["false", "0"]) {
            Ok(false)
        } else {
            Err(Problem::bad_parameter(name, "is neither true nor false"))
        }
    }

    /// The index of the value in `words`, ignoring case.
    pub fn choice(&self, name: &str, words: &[&str]) -> Result<Option<usize>, Problem> {
        let Some(value) = self.given(name) else { return Ok(None) };
        match words.iter().position(|word| value.eq_ignore_ascii_case(word)) {
            Some(at) => Ok(Some(at)),
            None => Err(Problem::bad_parameter(name, &format!("is one of {}", words.join(", ")))),
        }
    }
}

/// A `%` that is not followed by two hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Malformed;

/// Decodes percent-encoding (RFC 3986, section 2.1).
pub(crate) fn percent_decode(raw: &str) -> Result<Bytes, Malformed> {
    let Some(first) = raw.find('%') else { return Ok(Bytes::copy_from_slice(raw.as_bytes())) };
    let mut decoded = Vec::with_capacity(raw.len());
    decoded.extend_from_slice(&raw.as_bytes()[..first]);
    let mut rest = &raw.as_bytes()[first..];
    while let Some((byte, after)) = rest.split_first() {
        if *byte != b'%' {
            decoded.push(*byte);
            rest = after;
            continue;
        }
        let Some((digits, after)) = after.split_first_chunk::<2>() else { return Err(Malformed) };
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let (Some(high), Some(low)) = (digit(digits[0]), digit(digits[1])) else {
            return Err(Malformed);
        };
        decoded.push(u8::try_from(high * 16 + low).map_err(|_error| Malformed)?);
        rest = after;
    }
    Ok(Bytes::from(decoded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_can_be_percent_encoded_and_a_stray_percent_is_refused() {
        for byte in 0..=255_u8 {
            let decoded = percent_decode(&format!("a%{byte:02X}%{byte:02x}/b")).expect("decodes");
            assert_eq!(decoded, [b"a", &[byte, byte][..], b"/b"].concat());
        }
        assert_eq!(percent_decode("a+b").expect("decodes"), "a+b");
        for raw in ["%", "a%1", "%zz", "%+1", "%1g"] {
            assert_eq!(percent_decode(raw), Err(Malformed), "{raw}");
        }
    }

    #[test]
    fn a_query_is_strict() {
        let known = ["revision", "prefix", "prefix_base64", "on"];
        let refused = |raw| {
            let query = Query::parse(Some(raw), &known)?;
            query.bytes("prefix", "prefix_base64")?;
            query.number("revision")?;
            query.flag("on")?;
            query.choice("on", &["true"])
        };
        for (raw, wanted) in [
            ("limit=3", "\"limit\" is not known here; the route takes revision, prefix"),
            ("on=true&on=true", "\"on\" is given twice"),
            ("revision=seven", "\"revision\" is not a whole number"),
            ("revision=-1", "\"revision\" is not a whole number"),
            ("on=yes", "\"on\" is neither true nor false"),
            ("prefix=%4", "\"prefix\" has a % that is not followed by two hex digits"),
            ("prefix=a&prefix_base64=YQ==", "exclude each other"),
            ("prefix_base64=%%%", "\"prefix_base64\" is not base64"),
        ] {
            let problem = refused(raw).expect_err(raw);
            assert_eq!(problem.code(), "bad_parameter");
            assert!(problem.detail().contains(wanted), "{raw}: {}", problem.detail());
        }
    }

    #[test]
    fn the_query_of_a_probe_is_never_refused() {
        let query = Query::of_probe(Some("exclude=a,b&verbose&other=%4&exclude=c&exclude=&=x"));
        assert_eq!(query.words("exclude").collect::<Vec<_>>(), ["a", "b", "c"]);
        assert!(query.has("verbose") && !query.has("none"));
        assert_eq!(Query::of_probe(None).words("exclude").count(), 0);
    }

    #[test]
    fn a_parameter_without_a_value_counts_as_missing_where_that_is_safe() {
        let known = ["limit", "consistency", "lease", "on", "key_base64"];
        let query = Query::parse(Some("limit=&consistency=&lease=&on&key_base64="), &known);
        let query = query.expect("parses");
        assert_eq!(query.number("limit"), Ok(None));
        assert_eq!(query.choice("consistency", &["stale"]), Ok(None));
        assert_eq!(query.flag("on"), Ok(true));
        assert_eq!(query.base64("key_base64"), Ok(Some(Bytes::new())));
        let problem = query.lease().expect_err("a key without its lease would stay for ever");
        assert!(problem.detail().contains("has no value"), "{}", problem.detail());
    }

    #[test]
    fn flags_and_choices_ignore_case_and_flags_accept_1_and_0() {
        let query =
            Query::parse(Some("a=True&b=0&c=STALE&d=1&e=FALSE"), &["a", "b", "c", "d", "e"]);
        let query = query.expect("parses");
        let flags = ["a", "b", "d", "e"].map(|name| query.flag(name));
        assert_eq!(flags, [Ok(true), Ok(false), Ok(true), Ok(false)]);
        assert_eq!(query.choice("c", &["linearizable", "stale"]), Ok(Some(1)));
    }
}
