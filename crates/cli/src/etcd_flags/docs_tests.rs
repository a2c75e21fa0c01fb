//! Generates the list of refused flags in `docs/reference/etcd.md`.

use std::{env, fs};

use super::table::{Decision, TABLE};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/etcd.md");
const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p mainstay-cli --lib";

#[test]
fn the_page_of_flags_is_generated_from_the_table() {
    let page = fs::read_to_string(PAGE).expect("reads");
    let (before, _old) = page.split_once("<!-- Generated").expect("has the marker");
    let mut generated = format!("{before}<!-- Generated from here on by `{UPDATE}`. -->\n\n");
    for row in TABLE {
        let Decision::Refused(accepted) = row.decision else { continue };
        let flags: Vec<_> = row.flags.iter().map(|(name, _kind)| format!("`{name}`")).collect();
        generated += &format!("- {}: {}.", flags.join(", "), row.text);
        for value in accepted {
            generated += &format!(" The value `{value}` is accepted.");
        }
        generated.push('\n');
    }
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PAGE, generated).expect("writes");
    } else {
        assert!(page == generated, "docs/reference/etcd.md is out of date; run {UPDATE}");
    }
}
