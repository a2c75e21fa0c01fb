//! Checks the rules of ADR 34, which keep builds short without making the program slow.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

use crate::tidy::{read, root};

/// Cargo compiles a package again for other features, and with it all that depends on it.
#[test]
fn the_program_and_the_simulator_need_the_same_features_of_their_shared_packages() {
    let (program, simulator) = (features("mainstay-cli"), features("mainstay-chaos"));
    let shared: Vec<_> = program.keys().filter(|name| simulator.contains_key(*name)).collect();
    assert!(shared.len() > 100, "{shared:?}");
    for name in shared {
        assert_eq!(program[name], simulator[name], "{name}: see crates/process/Cargo.toml");
    }
}

/// It would call that dependency's unoptimised instances of generic functions.
#[test]
fn no_crate_at_a_low_level_of_optimisation_depends_on_an_unoptimised_one() {
    let overrides = overrides("release");
    let at = |levels: &[toml::Value]| -> Vec<&String> {
        let has_level =
            |it: &toml::Value| it.get("opt-level").is_some_and(|it| levels.contains(it));
        overrides.iter().filter(|(_name, it)| has_level(it)).map(|(name, _it)| name).collect()
    };
    let unoptimised = at(&[0.into()]);
    for name in at(&[1.into(), "s".into(), "z".into()]) {
        for package in features(name).keys() {
            let package = package.split(' ').next().unwrap_or_default();
            assert!(unoptimised.iter().all(|it| *it != package), "{name} depends on {package}");
        }
    }
}

#[test]
fn the_profile_of_the_packages_takes_back_every_exception_of_release() {
    let dist = overrides("dist");
    for (name, exceptions) in overrides("release") {
        for key in exceptions.as_table().expect("is a table").keys() {
            let full = if key == "opt-level" { 3 } else { 1 };
            let found = dist.get(&name).and_then(|it| it.get(key)?.as_integer());
            assert_eq!(found, Some(full), "{key} of {name}");
        }
    }
}

/// The settings of single packages in a profile.
fn overrides(profile: &str) -> toml::Table {
    let manifest: toml::Table = read(&root().join("Cargo.toml")).parse().expect("is TOML");
    manifest["profile"][profile]["package"].as_table().expect("is a table").clone()
}

/// The packages that a build of `package` alone compiles, each with its version, and the features
/// of each compilation.
fn features(package: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--frozen", "--edges", "normal,build", "--prefix", "none"]);
    tree.args(["--format", "{p}|{f}|", "--package", package]).current_dir(root());
    let output = tree.output().expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut packages: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let mut fields = line.split('|').map(str::to_owned);
        let (name, features) = fields.next().zip(fields.next()).expect("as in the format");
        packages.entry(name).or_default().insert(features);
    }
    packages
}
