//! Checks that the packages on which the project stands keep their jobs.

use std::collections::BTreeSet;

use crate::tidy::{code_lines, crate_name, manifests, read, sources};

/// Each package, the crate that uses it, and a name that shows its job there.
const JOBS: [(&str, &str, &str); 10] = [
    ("openraft", "consensus", "Raft::new("),
    ("tokio", "node", "Builder::new_current_thread("),
    ("serde", "api", "Deserialize"),
    ("bincode", "codec", "bincode::serde::"),
    ("sled", "monitoring", "sled::Config"),
    ("axum", "http", "Router::new("),
    ("reqwest", "monitoring", "reqwest::"),
    ("tracing", "consensus", "warn!("),
    ("anyhow", "cli", "anyhow::"),
    ("turmoil", "chaos", "turmoil::Builder"),
];

#[test]
fn each_named_package_does_its_job_in_the_program_or_the_simulator() {
    let linked = linked_into(["cli", "chaos"]);
    for (package, user, job) in JOBS {
        assert!(linked.contains(user), "{user} is in neither the program nor the simulator");
        assert!(dependencies(user).contains(package), "{user} no longer depends on {package}");
        let directory = format!("/{user}/src/");
        let mut files = sources().filter(|file| {
            file.to_string_lossy().contains(&directory) && !file.ends_with("tests.rs")
        });
        let is_used = files.any(|file| {
            let text = read(&file);
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            code_lines(product).iter().any(|(_number, line)| line.contains(job))
        });
        assert!(is_used, "{user} no longer uses {package}: its source has no `{job}`");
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
