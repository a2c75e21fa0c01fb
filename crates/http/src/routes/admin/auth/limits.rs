//! `PUT /v1/auth/roles/{name}/limits`: reads the limits of a role as people write them.

use std::collections::BTreeMap;

use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_kv::limits::RoleLimit;
use mainstay_service::parse_size;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// The highest rate of requests.
const REQUESTS_MAX: u64 = 10_000_000;

/// Some limits of a role, which its users share. Each is a number or a string; `"off"` or `null`
/// removes it, and one that is left out stays.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct RoleLimitsChange {
    /// All versions of the keys that the role may write, and its users' leases and idempotency
    /// keys, such as `"64MiB"`.
    space: Given,
    /// Requests per second on each node, such as `"200/s"`; 0 blocks the role.
    requests: Given,
    /// Bytes per second that are written and read through each node, such as `"5MiB/s"`.
    bytes: Given,
    /// Open watches on each node.
    watches: Given,
    /// Leases.
    leases: Given,
}

/// The value of a field as text; `None` if the field is left out.
#[derive(Default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
struct Given(
    #[cfg_attr(test, schemars(extend("type" = ["string", "integer", "null"])))] Option<String>,
);

impl<'de> Deserialize<'de> for Given {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self(Some(match Value::deserialize(from)? {
            Value::Null => "off".to_owned(),
            Value::String(text) => text,
            other => other.to_string(),
        })))
    }
}

impl RoleLimitsChange {
    /// The new values; `None` removes a limit.
    pub(super) fn parse(self) -> Result<BTreeMap<RoleLimit, Option<u64>>, Problem> {
        let given = RoleLimit::ALL.into_iter().zip([
            self.space,
            self.requests,
            self.bytes,
            self.watches,
            self.leases,
        ]);
        let limits = given.filter_map(|(limit, Given(text))| {
            Some(parse(limit, &text?).map(|value| (limit, value)))
        });
        let limits: BTreeMap<_, _> = limits.collect::<Result<_, _>>()?;
        if limits.is_empty() {
            let detail = "name at least one of space, requests, bytes, watches and leases; \
                          nothing was changed";
            return Err(Problem::bad_request(ErrorCode::BadSetting, detail));
        }
        Ok(limits)
    }
}

fn parse(limit: RoleLimit, text: &str) -> Result<Option<u64>, Problem> {
    let rate = text.strip_suffix("/s").unwrap_or(text);
    let (value, expected) = match limit {
        _ if text == "off" => return Ok(None),
        RoleLimit::Space => (parse_size(text), "a size such as 64MiB"),
        RoleLimit::Bytes => {
            (parse_size(rate).filter(|rate| *rate > 0), "a rate above 0, such as 5MiB/s")
        }
        RoleLimit::Requests => (
            rate.parse().ok().filter(|rate| *rate <= REQUESTS_MAX),
            "a rate from 0/s to 10000000/s",
        ),
        RoleLimit::Watches | RoleLimit::Leases => (text.parse().ok(), "a whole number"),
    };
    value.map(Some).ok_or_else(|| {
        let shown: String = text.chars().take(64).collect();
        let detail = format!(
            "the limit {} is {expected}, or off, and not {shown:?}; nothing was changed",
            limit.name()
        );
        Problem::bad_request(ErrorCode::BadSetting, detail)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_limit_takes_only_its_own_units() {
        assert_eq!(parse(RoleLimit::Space, "64MiB"), Ok(Some(64 << 20)));
        assert_eq!(parse(RoleLimit::Bytes, "5MB/s"), Ok(Some(5_000_000)));
        assert_eq!(parse(RoleLimit::Requests, "0"), Ok(Some(0)));
        assert_eq!(parse(RoleLimit::Leases, "off"), Ok(None));
        for (limit, text) in [
            (RoleLimit::Space, "64MiB/s"),
            (RoleLimit::Space, "3 parsecs"),
            (RoleLimit::Space, ""),
            (RoleLimit::Requests, "200/m"),
            (RoleLimit::Requests, "-1"),
            (RoleLimit::Bytes, "0"),
            (RoleLimit::Watches, "1k"),
        ] {
            assert!(parse(limit, text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_plain_number_is_itself_and_no_text_causes_a_panic(
            number in 1..=REQUESTS_MAX,
            text in ".{0,12}",
        ) {
            for limit in RoleLimit::ALL {
                prop_assert_eq!(parse(limit, &number.to_string()), Ok(Some(number)));
                prop_assert_eq!(parse(limit, &text) == Ok(None), text == "off");
            }
        }
    }
}
