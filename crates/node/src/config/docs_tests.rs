//! Generates the list in `docs/reference/options.md`, and checks the defaults that they state.

use std::{env, fmt::Write as _, fs, path::Path};

use clap::Arg;
use mainstay_disaster_recovery::PERMIT_TTL_DEFAULT;

use super::{Config, Options};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/options.md");
const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p mainstay-node --lib";

/// The default that the help of `flag` states, and the help's first sentence.
fn default_and_meaning(flag: &Arg) -> (String, String) {
    let help = flag.get_help().expect("has a doc comment").to_string();
    let (meaning, default) = help.split_once(" [default: ").unwrap_or((&help, "]"));
    let default = default.strip_suffix(']').expect("the default ends the summary");
    (default.to_owned(), meaning.to_owned())
}

/// Whether `default` is a value of its option, and not a description of one.
fn is_value(default: &str) -> bool {
    !default.is_empty() && (!default.contains(' ') || default.contains('*'))
}

fn list() -> String {
    let (mut text, mut heading) = (String::new(), "");
    for flag in Options::declared() {
        let own = flag.get_help_heading().unwrap_or("Node, archive and sites");
        if own != heading {
            heading = own;
            write!(text, "\n## {heading}\n\n").expect("is written");
        }
        let (default, meaning) = default_and_meaning(flag);
        let default = match default.as_str() {
            "" => default,
            value if is_value(value) => format!(" Default: `{value}`."),
            words => format!(" Default: {words}."),
        };
        writeln!(text, "- `{}`: {meaning}.{default}", flag.get_id()).expect("is written");
    }
    text
}

#[test]
fn the_page_of_options_is_generated_from_their_declarations() {
    let page = fs::read_to_string(PAGE).expect("reads");
    let (before, _old) = page.split_once("<!-- Generated").expect("has the marker");
    let marker = format!("<!-- Generated from here on by `{UPDATE}`. -->");
    let generated = format!("{before}{marker}\n{}", list());
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PAGE, generated).expect("writes");
    } else {
        assert!(page == generated, "docs/reference/options.md is out of date; run {UPDATE}");
    }
}

#[test]
fn setting_an_option_to_its_stated_default_changes_nothing() {
    // Some options count only together with these.
    let file = "archive = '/a'\nwitness = 'w:1'\ntrace_url = 'http://t:1'\n\
        peer_cert_file = 'a'\npeer_key_file = 'b'\npeer_trusted_ca_file = 'c'";
    let resolve = |variable: Option<(String, String)>| {
        let file = Options::from_toml(file, Path::new("node.toml")).expect("parses");
        let environment = Options::from_environment(variable).expect("parses");
        let mut config = Config::resolve(Options::default(), environment, file).expect("resolves");
        // A default that is given is also proposed to a pair that has stored another value.
        config.sites.permit_ttl.get_or_insert(PERMIT_TTL_DEFAULT);
        config.sites.given.clear();
        config
    };
    for flag in Options::declared() {
        let default = default_and_meaning(flag).0.replace("NAME", "node");
        if is_value(&default) {
            let variable = (format!("MAINSTAY_{}", flag.get_id()), default);
            assert_eq!(resolve(Some(variable)), resolve(None), "{}", flag.get_id());
        }
    }
}
