//! Finds input that a request has in the wrong place, so that none is ignored.
//!
//! - `dry_run` and `force` are moved from a body to the query, where the route reads them.
//! - Any other parameter in a body is rejected, unless the query says the same.
//! - A field of the JSON body in the query, and either of them as a header, is rejected with its
//!   correct spelling.
//! - A route that reads no body rejects whatever else a body contains.

mod body_fields;

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Uri};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_world::decode_text;

use self::body_fields::{BodyField, BodyFields, Syntax};
use crate::{
    request::query::{self, percent_decode},
    route_table::{BodyUse, Route},
};

/// The parameters that mean the same in the query and in the body.
const SWITCHES: [&str; 2] = ["dry_run", "force"];

/// The parameters that decide what a change does. They need a value after `=`, because an unset
/// variable leaves none.
const DECISIVE: [&str; 4] = ["force", "to", "hold", "limit"];

/// Rejects a change that has a parameter or a field as a header, or a decisive parameter without its
/// value.
pub(crate) fn check_change(route: &Route, uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
    let mut empty =
        uri.query().unwrap_or_default().split('&').filter_map(|it| it.strip_suffix('='));
    if let Some(name) = empty.find(|name| DECISIVE.contains(name)) {
        let why = "has no value, and nothing was done; give one, or leave the parameter out";
        return Err(Problem::bad_parameter(name, why));
    }
    for header in headers.keys().map(HeaderName::as_str) {
        let is_named = |name: &&String| {
            let spelt = name.bytes().map(|byte| if byte == b'_' { b'-' } else { byte });
            name.len() == header.len() && (*name == header || spelt.eq(header.bytes()))
        };
        let why = if let Some(name) = route.query.iter().find(is_named) {
            if query::parameters(uri).any(|(in_query, _value)| in_query == name) {
                continue;
            }
            format!("is a query parameter; write {}", in_query(name))
        } else if let Some(name) = route.body_fields().iter().find(is_named) {
            format!("belongs in the JSON body, as {}", in_json(route, name))
        } else {
            continue;
        };
        return Err(Problem::bad_header(header, &format!("{why}; nothing was done")));
    }
    Ok(())
}

/// Rejects a query that names a field of the route's JSON body.
pub(crate) fn check_query(route: &Route, uri: &Uri) -> Result<(), Problem> {
    let is_field = |name: &str| route.body_fields().iter().any(|field| field == name);
    match query::parameters(uri).find(|(name, _value)| is_field(name) && !route.takes(name)) {
        Some((name, _value)) if !SWITCHES.contains(&name) => {
            let why = format!("belongs in the JSON body, as {}", in_json(route, name));
            Err(Problem::bad_parameter(name, &format!("{why}; nothing was done")))
        }
        _ => Ok(()),
    }
}

/// Moves the switches in `body` to the query of `uri`, and returns the rest of the body, in which all
/// other fields keep their positions.
pub(crate) fn take_from_body(
    route: &Route,
    uri: &mut Uri,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<Bytes, Problem> {
    let body = match decode_text(&body) {
        Ok(Cow::Borrowed(text)) => body.slice_ref(text.as_bytes()),
        Ok(Cow::Owned(text)) => text.into(),
        Err(_not_text) => body.clone(),
    };
    if matches!(route.body, BodyUse::Unread) && body.trim_ascii() == b"null" {
        return Ok(Bytes::new());
    }
    let fields = BodyFields::of(&body);
    let mut switches: Vec<&BodyField> = Vec::new();
    for field in &fields.all {
        if SWITCHES.contains(&field.name.as_str()) && route.takes(&field.name) {
            if switches.iter().any(|earlier| earlier.name == field.name) {
                return Err(rejected(&field.name, "is given twice"));
            }
            move_to_query(field, uri)?;
            switches.push(field);
        } else {
            check_field(route, (uri, headers), field, fields.syntax)?;
        }
    }
    let is_unread = matches!(route.body, BodyUse::Unread) && fields.syntax == Syntax::Unknown;
    if is_unread && !body.trim_ascii().is_empty() {
        return Err(unread(route, "the body is not understood"));
    }
    Ok(fields.without(&switches, body))
}

/// A switch is on if the query or the body says so.
fn move_to_query(field: &BodyField, uri: &mut Uri) -> Result<(), Problem> {
    let name = field.name.as_str();
    let in_body = field.value.as_deref().filter(|it| !it.is_empty()).and_then(query::parse_switch);
    let in_body = in_body.ok_or_else(|| rejected(name, "is neither true nor false"))?;
    let is_on = query::switch(uri, name)? || in_body;
    let others = uri.query().unwrap_or_default().split('&');
    let others = others.filter(|part| part.split('=').next() != Some(name));
    let moved = format!("{}?{name}={is_on}&{}", uri.path(), others.collect::<Vec<_>>().join("&"));
    *uri = moved.parse().map_err(|_too_long| rejected(name, "does not fit into the URL"))?;
    Ok(())
}

/// Rejects a field that is a parameter of the route, unless the request also has it in the right place,
/// and an unknown field that no handler is going to see.
fn check_field(
    route: &Route,
    (uri, headers): (&Uri, &HeaderMap),
    BodyField { name, value, .. }: &BodyField,
    syntax: Syntax,
) -> Result<(), Problem> {
    if route.body_fields().contains(name) {
        if syntax != Syntax::Form {
            return Ok(());
        }
        let detail =
            format!("the body must be JSON, as {}; nothing was done", in_json(route, name));
        return Err(Problem::bad_request(ErrorCode::MalformedJson, detail));
    }
    // A null names nothing.
    let Some(value) = value else { return Ok(()) };
    let is_named = |known: &&String| letters_of(known.as_bytes()).eq(letters_of(name.as_bytes()));
    if let Some(parameter) = route.query.iter().find(is_named) {
        let is_repeated = query::parameters(uri).any(|(in_query, raw)| {
            in_query == parameter && percent_decode(raw).is_some_and(|it| it == value.as_bytes())
        });
        if is_repeated {
            return Ok(());
        }
        let why = format!("is a query parameter; write {}", in_query(parameter));
        return Err(rejected(parameter, &why));
    }
    match route.headers.iter().find(is_named) {
        // Some frameworks copy the trace into every message.
        Some(header) if !headers.contains_key(header) && header != "traceparent" => {
            Err(rejected(header, &format!("is a header; with curl, write -H '{header}: VALUE'")))
        }
        None if matches!(route.body, BodyUse::Unread) => {
            Err(unread(route, &format!("\"{name:.64}\" in the body is not known")))
        }
        _ => Ok(()),
    }
}

/// The error for content in the body of a route that reads none.
fn unread(route: &Route, what: &str) -> Problem {
    let list = |names: &[String]| if names.is_empty() { "none".into() } else { names.join(", ") };
    let detail = format!(
        "{what}: this route reads no body. Its query parameters are {}, and its headers {}; nothing \
         was done",
        list(&route.query),
        list(&route.headers)
    );
    Problem::bad_request(ErrorCode::MalformedJson, detail)
}

/// How the parameter `name` is written in a query.
fn in_query(name: &str) -> String {
    let example = if SWITCHES.contains(&name) { "true" } else { "VALUE" };
    format!("?{name}={example} in the URL")
}

/// How the field `name` is written in a body; as plain text, if the route has that form.
fn in_json(route: &Route, name: &str) -> String {
    let as_text = format!("{name}_text");
    let name = if route.body_fields().contains(&as_text) { &as_text } else { name };
    format!("in -d '{{\"{name}\": VALUE}}'")
}

/// The letters and digits of a name in lower case, by which `dry-run` and `dryRun` are recognised.
fn letters_of(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().copied().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
}

fn rejected(name: &str, why: &str) -> Problem {
    Problem::bad_request(
        ErrorCode::BadParameter,
        format!("\"{name}\" in the body {why}; nothing was done"),
    )
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::route_table::find;

    /// The query and the rest of the body, or the detail of the error.
    fn sorted(id: &str, query: &str, body: impl Into<Bytes>) -> Result<(String, Bytes), String> {
        let mut uri: Uri = format!("/v1/path?{query}").parse().expect("is a URL");
        let rest = take_from_body(find(id), &mut uri, &HeaderMap::new(), body.into());
        let rest = rest.map_err(|problem| problem.detail().to_owned())?;
        Ok((uri.query().unwrap_or_default().to_owned(), rest))
    }

    #[test]
    fn a_switch_is_on_if_the_query_or_the_body_says_so() {
        for (query, body, wanted) in [
            ("", "dry_run=true", "dry_run=true&"),
            ("", "dry_run\n", "dry_run=true&"),
            ("dry_run=false", r#"{"dry_run": true}"#, "dry_run=true&"),
            ("dry_run&force", "\u{feff}{\"dry_run\": false}", "dry_run=true&force"),
            ("", "dry_run=0&force=1", "force=true&dry_run=false&"),
        ] {
            assert_eq!(sorted("removeMember", query, body).expect(body).0, wanted, "{body}");
        }
    }

    #[test]
    fn a_dry_run_in_utf_16_is_honoured_or_rejected_wherever_the_body_ends() {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let text = "\u{feff}{\"dry_run\": true}\r\n";
            let body: Vec<u8> = text.encode_utf16().flat_map(unit).collect();
            assert_eq!(sorted("deleteKey", "", body.clone()).expect("is read").0, "dry_run=true&");
            for len in 20..body.len() {
                let read = sorted("deleteKey", "", body[..len].to_vec());
                assert!(read.ok().is_none_or(|(query, _rest)| query == "dry_run=true&"), "{len}");
            }
        }
    }

    #[test]
    fn the_other_fields_keep_their_positions() {
        for (body, wanted) in [
            (r#"{"dry_run": true, "id": 1}"#, r#"{                 "id": 1}"#),
            (r#"{"id": 1, "dry_run": true}"#, r#"{"id": 1                 }"#),
        ] {
            assert_eq!(sorted("grantLease", "", body).expect(body).1, wanted);
        }
    }

    #[test]
    fn a_dry_run_that_cannot_be_read_is_rejected() {
        let utf16: Vec<u8> = r#"{"dry_run":true}"#.bytes().flat_map(|byte| [byte, 0]).collect();
        assert!(sorted("deleteKey", "", utf16).is_err());
        for body in [
            "dry-run=true",
            "--dry-run",
            "dry_run=maybe",
            "dry_run&dry_run=false",
            "{dry_run:true}",
            r#"'{"dry_run": true}'"#,
            r#"{"dryRun": ["All"]}"#,
            r#"{"dry_run": null}"#,
            r#"{"options": {"dry_run": true}}"#,
            "--x\r\nContent-Disposition: form-data; name=\"dry_run\"\r\n\r\ntrue\r\n--x--",
        ] {
            let detail = sorted("deleteKey", "", body).expect_err(body);
            assert!(detail.contains("dry_run") && detail.ends_with("nothing was done"), "{detail}");
        }
    }

    #[test]
    fn a_body_that_changes_nothing_is_still_accepted() {
        for body in ["{}", "null", " \n", "token=7", r#"{"token": 7, "name_base64": null}"#] {
            assert_eq!(sorted("releaseLock", "token=7", body).expect(body).0, "token=7");
        }
        assert!(sorted("releaseLock", "token=7", "token=8").is_err());
    }

    #[test]
    fn a_route_that_reads_no_body_rejects_all_other_content() {
        for body in ["done", "prevValue=x", "[1]", r#"{"mod_revision": 1}"#, r#"{"dyr_run": true}"#]
        {
            let detail = sorted("deleteKey", "", body).expect_err(body);
            assert!(detail.contains("dry_run") && detail.contains("If-Match"), "{detail}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn no_body_that_mentions_a_dry_run_passes_as_a_real_deletion(
            before in r#"[{}"':,=& a\\é\[]{0,6}"#,
            after in r#"([{}"':,=& \]é]|true){0,6}"#,
        ) {
            if let Ok((query, _rest)) = sorted("deleteKey", "", format!("{before}dry_run{after}")) {
                prop_assert!(query.starts_with("dry_run=true"), "{}", query);
            }
        }

        #[test]
        fn json_stays_valid_without_its_switches(
            names in Just(vec!["force", "dry_run", "id", "peer_address"]).prop_shuffle(),
            count in 0..=4_usize,
            space in "[ \n]{0,2}",
        ) {
            let fields = names[..count].iter().map(|name| format!("{space}\"{name}\":{space}true"));
            let body = format!("{{{}{space}}}", fields.collect::<Vec<_>>().join(","));
            let (_query, rest) = sorted("addMember", "", body).expect("is accepted");
            let rest: serde_json::Map<_, _> = serde_json::from_slice(&rest).expect("is JSON");
            let kept = names[..count].iter().filter(|name| !SWITCHES.contains(name));
            prop_assert_eq!(rest.len(), kept.count());
        }
    }
}
