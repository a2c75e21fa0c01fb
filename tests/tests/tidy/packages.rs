//! Checks that the packages on which the project stands are in the program or the simulator, and
//! that those whose interfaces may change stay behind one crate.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use crate::tidy::{crate_name, manifests, read};

/// Each package, and a crate in which it has a job.
const JOBS: [(&str, &str); 10] = [
    ("openraft", "consensus"),
    ("tokio", "node"),
    ("serde", "api"),
    ("bincode", "codec"),
    ("sled", "monitoring"),
    ("axum", "http"),
    ("reqwest", "monitoring"),
    ("tracing", "consensus"),
    ("anyhow", "cli"),
    ("turmoil", "chaos"),
];

#[test]
fn each_named_package_is_in_the_program_or_the_simulator() {
    let dependencies = dependencies();
    let (mut linked, mut open) = (BTreeSet::new(), vec!["cli", "chaos"]);
    while let Some(name) = open.pop() {
        if linked.insert(name) {
            open.extend(dependencies[name].iter().filter_map(|it| it.strip_prefix("mainstay-")));
        }
    }
    for (package, user) in JOBS {
        assert!(linked.contains(user), "{user} is in neither the program nor the simulator");
        assert!(dependencies[user].contains(package), "{user} does not depend on {package}");
    }
}

#[test]
fn one_crate_each_depends_on_openraft_and_bincode() {
    let dependencies = dependencies();
    for (package, user) in [("openraft", "consensus"), ("bincode", "codec")] {
        let users = dependencies.iter().filter(|(_name, all)| all.contains(package));
        assert_eq!(users.map(|(name, _all)| name).collect::<Vec<_>>(), [user], "{package}");
    }
}

/// What each crate always depends on: not only in tests, or with a feature.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let of_crate = |manifest: PathBuf| {
        let parsed: toml::Table = read(&manifest).parse().expect("is TOML");
        let all = parsed.get("dependencies").and_then(toml::Value::as_table).into_iter().flatten();
        let always = all.filter(|(_name, how)| how.get("optional").is_none());
        (crate_name(&manifest), always.map(|(name, _how)| name.clone()).collect())
    };
    manifests().into_iter().map(of_crate).collect()
}
