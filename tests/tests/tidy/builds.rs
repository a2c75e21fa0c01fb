//! Checks that one build serves `cargo run` and the first tier of tests, and that no manifest
//! leaves a test out of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

use crate::tidy::{manifests, read, relative, root, walk};

/// Cargo compiles a package again for other features, and with it all that depends on it.
#[test]
fn the_tests_reuse_the_libraries_that_cargo_run_has_built() {
    // proptest and criterion add features to these. Only `tools` and the two programs are affected.
    const BUILT_TWICE: [&str; 3] = ["regex-automata v", "regex-syntax v", "zerocopy v"];
    let of_tests = features("--edges normal,build,dev --workspace");
    let packages = features("--edges normal,build");
    assert!(packages.len() > 100, "{packages:?}");
    for (name, builds) in packages {
        assert!(
            builds.is_subset(&of_tests[&name]) || BUILT_TWICE.iter().any(|it| name.starts_with(it)),
            "{name} has {builds:?} in `cargo run`, but {:?} in the tests; name the missing features \
             under [dependencies] in tests/Cargo.toml",
            of_tests[&name]
        );
    }
}

#[test]
fn the_packaged_program_has_no_clock_that_can_be_paused() {
    let packages = features("--edges normal --package mainstay-cli");
    let (_name, builds) =
        packages.iter().find(|(name, _builds)| name.starts_with("tokio v")).expect("has tokio");
    assert!(builds.iter().all(|features| !features.contains("test-util")), "{builds:?}");
}

#[test]
fn a_program_with_the_client_compiles_neither_the_state_machine_nor_its_formats() {
    let packages = features("--edges normal,build --package mainstay-client");
    let compiles = |prefix: &str| packages.keys().any(|name| name.starts_with(prefix));
    assert!(compiles("mainstay-kv-types v"), "{packages:?}");
    for heavy in ["mainstay-kv v", "mainstay-codec v", "bincode v", "zstd"] {
        assert!(!compiles(heavy), "the client depends on {heavy}");
    }
}

/// Manifests switch off the kinds of test that a crate does not have, since each costs a build.
#[test]
fn no_manifest_switches_off_tests_that_its_library_has() {
    for manifest in manifests() {
        let parsed: toml::Table = read(&manifest).parse().expect("is TOML");
        let is_off = |kind| parsed.get("lib").and_then(|it| it.get(kind)) == Some(&false.into());
        for file in walk(&manifest.with_file_name("src")) {
            if file.extension().is_some_and(|extension| extension == "rs") {
                let (text, name) = (read(&file), relative(&file));
                assert!(!(is_off("test") && text.contains("#[cfg(test)]")), "{name} has tests");
                assert!(!(is_off("doctest") && has_doctest(&text)), "{name} has a doctest");
            }
        }
    }
}

/// Whether a documentation comment has a block of code that is not marked as other than Rust.
fn has_doctest(source: &str) -> bool {
    let comments = source.lines().map(str::trim_start).filter_map(|line| {
        line.strip_prefix("///").or_else(|| line.strip_prefix("//!")).map(str::trim)
    });
    let mut openings = comments.filter_map(|line| line.strip_prefix("```")).step_by(2);
    openings.any(|language| !["sh", "text", "toml", "json"].contains(&language))
}

/// The packages that `cargo tree` shows with these arguments, each with its version, and the
/// features of each of its builds.
fn features(arguments: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--frozen", "--prefix", "none", "--format", "{p}|{f}|"]);
    let output = tree.args(arguments.split(' ')).current_dir(root()).output();
    let output = output.expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut packages: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for line in String::from_utf8_lossy(&output.stdout).lines().filter(|line| !line.is_empty()) {
        let mut fields = line.split('|').map(str::to_owned);
        let (name, features) = fields.next().zip(fields.next()).expect("as in the format");
        packages.entry(name).or_default().insert(features);
    }
    packages
}
