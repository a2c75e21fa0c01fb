//! Checks that code which serves clients does not read the store as if no value could be cold.

use crate::tidy::{code_lines, read, relative, sources};

/// The crates that read the store of a running node.
const READERS: &[&str] = &["etcd", "http", "monitoring", "node", "service"];

/// The reads that panic at a cold value.
const IN_MEMORY_ONLY: &[&str] = &[
    "store.range(",
    "store.page(",
    "store.read(&",
    "store.dry_run(",
    "store.changes(",
    "store.changes_of(",
    "store.changes_in_parts(",
    "store.history_next(",
];

/// The lines before such a call in which its query must ask for keys only.
const QUERY_LINES: usize = 8;

#[test]
fn a_node_reads_values_only_through_the_methods_that_load_cold_ones() {
    for file in sources() {
        let path = relative(&file);
        let is_reader = READERS.iter().any(|name| path.starts_with(&format!("crates/{name}/src/")));
        if !is_reader || path.contains("test") {
            continue;
        }
        let text = read(&file);
        let lines = code_lines(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default());
        for (at, (number, line)) in lines.iter().enumerate() {
            let query = &lines[at.saturating_sub(QUERY_LINES)..=at];
            assert!(
                !IN_MEMORY_ONLY.iter().any(|call| line.contains(call))
                    || query.iter().any(|(_number, line)| line.contains("keys_only: true")),
                "{path}:{number}: use a read of crates/kv/src/store/cold_reads.rs"
            );
        }
    }
}
