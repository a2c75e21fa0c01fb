//! Checks that the packages on which the project stands are in the program or the simulator, and
//! that those whose interfaces may change stay behind one crate.

use std::collections::BTreeSet;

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
    let linked = linked_into(["cli", "chaos"]);
    for (package, user) in JOBS {
        assert!(linked.contains(user), "{user} is in neither the program nor the simulator");
        assert!(dependencies(user).contains(package), "{user} does not depend on {package}");
    }
}

#[test]
fn one_crate_each_depends_on_openraft_and_bincode() {
    for (package, user) in [("openraft", "consensus"), ("bincode", "codec")] {
        let mut users: Vec<_> = manifests().iter().map(|manifest| crate_name(manifest)).collect();
        users.retain(|name| dependencies(name).contains(package));
        assert_eq!(users, [user], "{package}");
    }
}

/// The crates of the workspace that `roots` need, themselves included.
fn linked_into(roots: [&str; 2]) -> BTreeSet<String> {
    let (mut linked, mut open) = (BTreeSet::new(), roots.map(str::to_owned).to_vec());
    while let Some(name) = open.pop() {
        if linked.insert(name.clone()) {
            let all = dependencies(&name);
            open.extend(
                all.iter().filter_map(|it| it.strip_prefix("mainstay-").map(str::to_owned)),
            );
        }
    }
    linked
}

/// What a crate always depends on: not only in tests, or with a feature.
fn dependencies(name: &str) -> BTreeSet<String> {
    let manifest = manifests().into_iter().find(|manifest| crate_name(manifest) == name);
    let parsed: toml::Table = read(&manifest.expect("is a crate")).parse().expect("is TOML");
    let all = parsed.get("dependencies").and_then(toml::Value::as_table).into_iter().flatten();
    all.filter(|(_name, how)| how.get("optional").is_none())
        .map(|(name, _how)| name.clone())
        .collect()
}
