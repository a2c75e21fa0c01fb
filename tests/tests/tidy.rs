//! Checks the rules that apply to the whole repository.
//!
//! Crates depend only on lower ones, and so do their modules; openraft and bincode are
//! each used by one crate only; every crate inherits the lints; every file starts with a
//! description; and links in the documentation are valid. Calls that are not allowed are banned in
//! the files `clippy.toml`.

mod builds;
mod documents;
mod imports;
mod packages;
mod typed_states;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The allowed dependencies of each crate, as shown in `docs/internals/architecture.md`.
const MAY_DEPEND_ON: &[(&str, &[&str])] = &[
    ("checkers", &[]),
    ("codec", &[]),
    ("world", &[]),
    ("failure-detector", &[]),
    ("leadership", &[]),
    ("resilience", &[]),
    ("kv-types", &[]),
    ("kv", &["codec", "kv-types"]),
    ("site-roles", &["kv"]),
    ("api", &["kv-types"]),
    ("diagnosis", &["api"]),
    ("client", &["world", "resilience", "kv-types", "api", "diagnosis"]),
    ("tls", &["world"]),
    ("etcd-protocol", &["world", "kv"]),
    ("storage", &["codec", "world", "resilience"]),
    ("replica", &["codec", "world", "kv", "storage"]),
    ("peer", &["codec", "world", "leadership", "resilience", "kv", "tls", "storage", "replica"]),
    (
        "consensus",
        &[
            "codec",
            "world",
            "failure-detector",
            "leadership",
            "resilience",
            "kv",
            "storage",
            "replica",
            "peer",
        ],
    ),
    ("repair", &["codec", "world", "resilience", "kv", "storage", "replica", "peer", "consensus"]),
    (
        "service",
        &["codec", "world", "resilience", "kv", "diagnosis", "replica", "peer", "consensus"],
    ),
    (
        "disaster-recovery",
        &[
            "codec",
            "world",
            "resilience",
            "kv",
            "site-roles",
            "api",
            "client",
            "storage",
            "replica",
            "peer",
            "consensus",
            "repair",
        ],
    ),
    (
        "etcd-migration",
        &[
            "codec",
            "world",
            "kv",
            "client",
            "etcd-protocol",
            "storage",
            "replica",
            "peer",
            "consensus",
        ],
    ),
    (
        "etcd",
        &[
            "world",
            "kv",
            "diagnosis",
            "etcd-protocol",
            "replica",
            "peer",
            "consensus",
            "service",
            "etcd-migration",
        ],
    ),
    (
        "monitoring",
        &[
            "world",
            "resilience",
            "kv",
            "api",
            "diagnosis",
            "tls",
            "replica",
            "peer",
            "consensus",
            "service",
            "etcd",
        ],
    ),
    (
        "admin",
        &[
            "world",
            "failure-detector",
            "resilience",
            "kv",
            "api",
            "diagnosis",
            "client",
            "storage",
            "replica",
            "peer",
            "consensus",
            "repair",
            "service",
            "disaster-recovery",
            "etcd",
            "monitoring",
        ],
    ),
    (
        "http",
        &[
            "world",
            "kv",
            "api",
            "diagnosis",
            "tls",
            "replica",
            "consensus",
            "service",
            "etcd",
            "monitoring",
            "admin",
        ],
    ),
    (
        "console",
        &[
            "codec",
            "world",
            "failure-detector",
            "kv",
            "api",
            "diagnosis",
            "client",
            "replica",
            "peer",
            "consensus",
            "service",
            "monitoring",
            "admin",
            "http",
        ],
    ),
    (
        "node",
        &[
            "world",
            "resilience",
            "kv",
            "api",
            "client",
            "tls",
            "storage",
            "replica",
            "peer",
            "consensus",
            "repair",
            "service",
            "disaster-recovery",
            "etcd-migration",
            "etcd",
            "monitoring",
            "admin",
            "http",
            "console",
        ],
    ),
    ("tools", &["checkers", "world", "client", "etcd-protocol", "node"]),
    (
        "cli",
        &[
            "checkers",
            "world",
            "api",
            "client",
            "tls",
            "disaster-recovery",
            "etcd-migration",
            "etcd",
            "admin",
            "node",
            "tools",
        ],
    ),
    (
        "chaos",
        &[
            "checkers",
            "codec",
            "world",
            "kv",
            "client",
            "etcd-protocol",
            "storage",
            "replica",
            "peer",
            "consensus",
            "repair",
            "disaster-recovery",
            "node",
            "tools",
        ],
    ),
    ("tests", &["checkers", "world", "api", "node", "cli"]),
];

/// Crates without I/O, clock, threads, async code or logging.
const PURE: &[&str] = &[
    "api",
    "checkers",
    "codec",
    "diagnosis",
    "kv",
    "kv-types",
    "failure-detector",
    "leadership",
    "resilience",
    "site-roles",
];

#[test]
fn crates_depend_downwards_only() {
    let allowed: BTreeMap<_, BTreeSet<_>> =
        MAY_DEPEND_ON.iter().map(|(name, may)| (*name, may.iter().copied().collect())).collect();
    for manifest in manifests() {
        let name = crate_name(&manifest);
        let may = allowed.get(name.as_str()).unwrap_or_else(|| {
            panic!("crate {name} is not in the table; see docs/internals/architecture.md")
        });
        let parsed: toml::Table = read(&manifest).parse().expect("a manifest is TOML");
        let Some(dependencies) = parsed.get("dependencies").and_then(toml::Value::as_table) else {
            continue;
        };
        for dependency in dependencies.keys().filter_map(|key| key.strip_prefix("mainstay-")) {
            assert!(may.contains(dependency), "{name} may not depend on {dependency}");
        }
    }
}

#[test]
fn every_crate_inherits_the_lints_and_takes_its_dependencies_from_the_workspace() {
    for manifest in manifests() {
        let text = read(&manifest);
        let parsed: toml::Table = text.parse().expect("a manifest is TOML");
        let inherits = parsed
            .get("lints")
            .and_then(|lints| lints.get("workspace"))
            .and_then(toml::Value::as_bool);
        assert_eq!(inherits, Some(true), "{} does not inherit the lints", manifest.display());
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let Some(table) = parsed.get(section).and_then(toml::Value::as_table) else { continue };
            for (name, value) in table {
                let inherited = value.get("workspace").and_then(toml::Value::as_bool);
                assert_eq!(
                    inherited,
                    Some(true),
                    "{}: {name} has a version of its own",
                    manifest.display()
                );
            }
        }
    }
}

#[test]
fn pure_crates_ban_the_machine_and_depend_on_nothing_that_touches_it() {
    let bans = read(&root().join("crates/codec/clippy.toml"));
    for name in PURE {
        let directory = root().join("crates").join(name);
        assert_eq!(read(&directory.join("clippy.toml")), bans, "the bans of {name} differ");
        let parsed: toml::Table =
            read(&directory.join("Cargo.toml")).parse().expect("a manifest is TOML");
        let dependencies = parsed["dependencies"].as_table().expect("has dependencies");
        for machine in ["tokio", "tracing", "libc", "hyper", "rand"] {
            assert!(!dependencies.contains_key(machine), "{name} depends on {machine}");
        }
    }
}

#[test]
fn every_file_says_what_it_is() {
    for file in sources() {
        let text = read(&file);
        let first = text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
        assert!(
            first.starts_with("//!"),
            "{} does not open with a module comment",
            relative(&file)
        );
        let words = text
            .lines()
            .take_while(|line| line.starts_with("//!"))
            .flat_map(str::split_whitespace)
            .count();
        assert!(words >= 5, "the module comment of {} says nothing", relative(&file));
    }
}

#[test]
fn files_are_named_after_the_domain() {
    let banned = ["utils", "util", "common", "helpers", "helper", "manager", "misc", "types"];
    for file in sources() {
        let stem = file.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        assert!(!banned.contains(&stem), "{} is named after nothing", relative(&file));
    }
}

#[test]
fn the_files_for_deployment_and_the_changelog_have_the_version_of_the_workspace() {
    let version = env!("CARGO_PKG_VERSION");
    for (file, wanted) in [
        ("CHANGELOG.md", format!("\n## {version}")),
        ("deploy/compose/compose.yaml", format!("image: mainstay:{version}\n")),
        ("deploy/helm/Chart.yaml", format!("version: {version}\nappVersion: {version}\n")),
        ("deploy/kubernetes/kustomization.yaml", format!("newTag: {version}}}")),
    ] {
        assert!(read(&root().join(file)).contains(&wanted), "{file} lacks {wanted:?}");
    }
}

/// A separate workspace, which cannot inherit the lints and versions of this one.
#[test]
fn the_workspace_of_etcd_client_keeps_the_same_rules() {
    let directory = root().join("tests/etcd-client");
    let parsed = |path: &Path| -> toml::Table { read(path).parse().expect("is TOML") };
    let lints = |path: &Path| parsed(path)["workspace"]["lints"].clone();
    assert_eq!(lints(&directory.join("Cargo.toml")), lints(&root().join("Cargo.toml")));
    let ours = locked(&root().join("Cargo.lock"));
    for (name, versions) in locked(&directory.join("Cargo.lock")) {
        for version in versions {
            let ours = ours.get(&name).into_iter().flatten();
            let mut compatible =
                ours.filter(|own| compatible_part(own) == compatible_part(&version));
            let other = compatible.find(|own| **own != version);
            assert_eq!(other, None, "{name} is {version} there and another one here");
        }
    }
}

#[test]
fn banned_dependencies_are_not_in_the_lock_files() {
    let deny: toml::Table = read(&root().join("deny.toml")).parse().expect("deny.toml is TOML");
    let banned: BTreeSet<&str> = deny["bans"]["deny"]
        .as_array()
        .expect("a list of bans")
        .iter()
        .filter_map(|ban| ban.get("crate").and_then(toml::Value::as_str))
        .collect();
    assert!(!banned.is_empty(), "deny.toml bans nothing");
    for lock in ["Cargo.lock", "tests/etcd-client/Cargo.lock"] {
        for name in locked(&root().join(lock)).keys() {
            assert!(!banned.contains(name.as_str()), "{name} is banned in deny.toml and in {lock}");
        }
    }
}

/// The packages in a lock file, with their versions.
fn locked(path: &Path) -> BTreeMap<String, BTreeSet<String>> {
    let lock: toml::Table = read(path).parse().expect("a lock file is TOML");
    let mut versions: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for package in lock["package"].as_array().expect("a list of packages") {
        let text = |key| package[key].as_str().expect("is text").to_owned();
        versions.entry(text("name")).or_default().insert(text("version"));
    }
    versions
}

/// The part of a version up to its first non-zero number. Versions with the same part are
/// compatible.
fn compatible_part(version: &str) -> &str {
    let significant = version.find(|digit| matches!(digit, '1'..='9')).unwrap_or(0);
    let end = version[significant..].find('.').map_or(version.len(), |len| significant + len);
    &version[..end]
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests lie in the root").to_path_buf()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).to_string_lossy().into_owned()
}

fn crate_name(manifest: &Path) -> String {
    let parsed: toml::Table = read(manifest).parse().expect("a manifest is TOML");
    let name = parsed["package"]["name"].as_str().expect("a package has a name");
    name.strip_prefix("mainstay-").unwrap_or(name).to_owned()
}

fn manifests() -> Vec<PathBuf> {
    let mut found: Vec<_> = ["crates", "chaos"]
        .into_iter()
        .flat_map(|directory| walk(&root().join(directory)))
        .filter(|path| path.file_name().is_some_and(|name| name == "Cargo.toml"))
        .collect();
    found.push(root().join("tests/Cargo.toml"));
    assert!(found.len() > 5, "the crates were not found");
    found
}

fn sources() -> impl Iterator<Item = PathBuf> {
    ["chaos", "crates", "tests"]
        .into_iter()
        .flat_map(|directory| walk(&root().join(directory)))
        .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))
}

fn walk(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_path_buf()];
    while let Some(directory) = directories.pop() {
        let entries = fs::read_dir(&directory)
            .unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
        for entry in entries {
            let path = entry.expect("a directory can be listed").path();
            if path.is_dir() {
                if !path.ends_with("target") && !path.ends_with("proptest-regressions") {
                    directories.push(path);
                }
            } else {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The lines of code with their numbers, without comments.
fn code_lines(text: &str) -> Vec<(usize, &str)> {
    text.lines()
        .enumerate()
        .filter(|(_number, line)| !line.trim_start().starts_with("//"))
        .map(|(number, line)| (number + 1, line))
        .collect()
}
