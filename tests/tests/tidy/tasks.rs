//! Checks that the background tasks and threads of a node are supervised.

use std::collections::BTreeMap;

use crate::tidy::{code_lines, read, relative, sources};

/// The crates whose code runs in a node, without `client`, whose tasks serve one connection each.
const OF_A_NODE: &[&str] = &[
    "consensus",
    "disaster-recovery",
    "console",
    "etcd",
    "etcd-migration",
    "http",
    "monitoring",
    "node",
    "object-store",
    "repair",
    "replica",
    "service",
    "storage",
    "tls",
    "world",
];

/// The files that implement spawning.
const MECHANISM: &[&str] = &["world/src/scope.rs", "world/src/task/supervision.rs"];

/// The files that start tasks or threads without supervision: how many, and what they serve.
const UNSUPERVISED: &[(&str, usize, &str)] = &[
    ("consensus/src/leadership/heartbeats.rs", 1, "one call"),
    ("consensus/src/members/autopilot.rs", 2, "one call each"),
    ("consensus/src/members/changes.rs", 1, "one call"),
    ("consensus/src/node/peer_server.rs", 2, "one connection, one call"),
    ("consensus/src/peer/log_stream.rs", 1, "one connection"),
    ("replica/src/applier.rs", 1, "freeing one store"),
    ("consensus/src/planted_bugs.rs", 1, "a planted bug"),
    (
        "disaster-recovery/src/archiver/maintenance.rs",
        3,
        "an audit, a base, a deletion; the archiver awaits",
    ),
    ("disaster-recovery/src/archiver/main_loop/write_segment.rs", 1, "one proposal"),
    ("disaster-recovery/src/restore/read_ahead.rs", 2, "one segment each, awaited"),
    ("disaster-recovery/src/sites/primary_replacement.rs", 1, "one upload of a base"),
    ("disaster-recovery/src/sites/primary_lease/former_witness.rs", 1, "one report"),
    ("disaster-recovery/src/sites/shared_store_proof.rs", 1, "one call"),
    ("service/src/service/lock/acquire.rs", 1, "one request"),
    ("service/src/lock/shared.rs", 1, "the requests that wait for one lock"),
    ("etcd/src/services/maintenance/snapshot.rs", 1, "one request"),
    ("http/src/request_body.rs", 1, "one request"),
    ("http/src/server.rs", 1, "one connection"),
    ("http/src/server/reject.rs", 1, "one connection"),
    ("service/src/pipeline/keep_alive.rs", 1, "one batch of requests"),
    ("service/src/auth/passwords.rs", 1, "one check of a password"),
    ("tls/src/acceptor/handshake_limiter.rs", 1, "one handshake"),
];

#[test]
fn background_tasks_and_threads_are_supervised() {
    let mut found = BTreeMap::new();
    for file in sources() {
        let path = relative(&file);
        let Some(path) = path.strip_prefix("crates/") else { continue };
        let is_of_a_node = OF_A_NODE.iter().any(|name| path.starts_with(&format!("{name}/src/")));
        if !is_of_a_node || path.ends_with("tests.rs") || MECHANISM.contains(&path) {
            continue;
        }
        let text = read(&file);
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let spawns = code_lines(code).iter().filter(|(_at, line)| line.contains("spawn(")).count();
        if spawns > 0 {
            found.insert(path.to_owned(), spawns);
        }
    }
    for (path, spawns, _what) in UNSUPERVISED {
        assert_eq!(found.remove(*path).unwrap_or(0), *spawns, "{path}: {ADVICE}");
    }
    assert!(found.is_empty(), "{found:?}: {ADVICE}");
}

const ADVICE: &str = "background tasks start with spawn_critical or spawn_restarted; a task for one \
    connection, request or call is listed in UNSUPERVISED";
