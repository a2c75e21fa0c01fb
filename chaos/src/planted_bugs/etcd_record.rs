//! The known correctness bugs of etcd, with scenarios and planted bugs that reproduce them.
//!
//! etcd publishes a list of the bugs that its robustness tests found or reproduced. For each of
//! them that could also occur here, there is a planted bug, a scenario that triggers it, and the
//! rules that detect it. `docs/internals/etcd-record.md` describes all of them, including those that cannot
//! occur here.

use crate::{checkers::Rule, planted_bugs};

/// A bug in etcd's list that could occur here.
#[derive(Debug, Clone, Copy)]
pub struct KnownEtcdBug {
    /// etcd's name for it: an issue, or the release that fixed it.
    pub name: &'static str,
    /// A summary in one line.
    pub was: &'static str,
    /// The planted bug that reproduces it.
    pub plant: &'static str,
    /// The scenario that triggers it.
    pub scenario: &'static str,
}

impl KnownEtcdBug {
    /// The rules that detect it.
    #[must_use]
    pub fn rules(&self) -> &'static [Rule] {
        planted_bugs::find(self.plant).map_or(&[], |plant| plant.rules)
    }
}

/// All entries, in etcd's order.
pub const ENTRIES: &[KnownEtcdBug] = &[
    KnownEtcdBug {
        name: "#13766",
        was: "after a crash under load, members disagree about revisions",
        plant: "apply-again-after-start",
        scenario: "etcd-crashes",
    },
    KnownEtcdBug {
        name: "#14370",
        was: "a single node loses an acknowledged write in a crash",
        plant: "ack-before-sync",
        scenario: "etcd-alone",
    },
    KnownEtcdBug {
        name: "#14685",
        was: "a crash during a defragmentation leaves an old index with new data",
        plant: "skip-dir-sync",
        scenario: "etcd-crashes",
    },
    KnownEtcdBug {
        name: "#15220",
        was: "a progress notification is sent before earlier events",
        plant: "progress-ahead",
        scenario: "etcd-steady",
    },
    KnownEtcdBug {
        name: "#15271",
        was: "a watch on a node that installs a snapshot receives events twice",
        plant: "watch-ignores-start",
        scenario: "etcd-snapshots",
    },
    KnownEtcdBug {
        name: "#17247",
        was: "a watch that catches up receives an event twice",
        plant: "repeat-watch-event",
        scenario: "etcd-partitions",
    },
    KnownEtcdBug {
        name: "#17529",
        was: "a watch whose stream is not read loses events",
        plant: "lose-slow-watch",
        scenario: "etcd-slow-watchers",
    },
    KnownEtcdBug {
        name: "#17780",
        was: "a crash during a compaction loses the newest revision",
        plant: "skip-after-start",
        scenario: "etcd-alone",
    },
    KnownEtcdBug {
        name: "#18055",
        was: "two snapshots in quick succession end the process",
        plant: "one-snapshot-only",
        scenario: "etcd-snapshots",
    },
    KnownEtcdBug {
        name: "#18089",
        was: "a slow watch misses a deletion at the compaction revision",
        plant: "drop-delete-at-compaction",
        scenario: "etcd-slow-disks",
    },
    KnownEtcdBug {
        name: "#18667",
        was: "members disagree about a transaction that reads a compacted revision",
        plant: "forgive-compacted-read",
        scenario: "etcd-steady",
    },
    KnownEtcdBug {
        name: "#19179",
        was: "a watch that starts at the compaction revision misses the deletion there",
        plant: "drop-delete-at-compaction",
        scenario: "etcd-steady",
    },
    KnownEtcdBug {
        name: "#20221",
        was: "a watch from a future revision receives older events",
        plant: "watch-ignores-start",
        scenario: "etcd-steady",
    },
    KnownEtcdBug {
        name: "#20418",
        was: "a leader whose process was paused answers with old values",
        plant: "read-without-index",
        scenario: "etcd-pauses",
    },
    KnownEtcdBug {
        name: "3.6.5",
        was: "the renewal of a revoked lease is reported as successful",
        plant: "renew-revoked",
        scenario: "etcd-steady",
    },
    KnownEtcdBug {
        name: "3.6.9",
        was: "a new leader gives a read index before the first entry of its term is committed",
        plant: "index-before-first-entry",
        scenario: "etcd-young-leaders",
    },
    KnownEtcdBug {
        name: "3.6.12",
        was: "an update of a member promotes a learner that is behind",
        plant: "promote-unready",
        scenario: "join-under-load",
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_names_a_bug_that_exists() {
        for entry in ENTRIES {
            assert!(planted_bugs::find(entry.plant).is_some(), "{}: {}", entry.name, entry.plant);
            assert!(!entry.rules().is_empty(), "{} breaks no rule", entry.name);
        }
    }

    #[test]
    fn the_page_has_a_row_for_every_entry_with_its_scenario_and_its_bug() {
        let page = include_str!("../../../docs/internals/etcd-record.md");
        for KnownEtcdBug { name, plant, scenario, .. } in ENTRIES {
            let row = page.lines().find(|line| line.starts_with(&format!("| {name} ")));
            let row = row.unwrap_or_else(|| panic!("{name} has no row"));
            for wanted in [plant, scenario] {
                assert!(row.contains(&format!("`{wanted}`")), "the row of {name} lacks {wanted}");
            }
        }
    }
}
