//! The known correctness bugs of etcd, with scenarios and planted bugs that reproduce them.
//!
//! etcd publishes a list of the bugs that its robustness tests found or reproduced. For each of
//! them that could also occur here, there is a planted bug, a scenario that triggers it, and the
//! rules that detect it. The list is at <https://github.com/etcd-io/etcd/tree/main/tests/robustness>.
//! To see one detected:
//!
//! ```sh
//! chaos run --scenario etcd-crashes --plant apply-again-after-start --seeds 1..30
//! ```
//!
//! Three of etcd's bugs have no entry here:
//!
//! - #14571: members apply the activation of authentication differently, and diverge. Here the
//!   activation is part of the state whose hash the rule `same-state` compares.
//! - #20271: a page of bbolt's file is freed twice, and the next start panics. The store has no page
//!   file. The scenarios `bit-rot`, `damaged-logs`, `lost-disk` and `io-errors` cover damaged files.
//! - 3.6.11: adding a member is rejected although there is a quorum. No rule demands that a change is
//!   allowed, because the checkers know less about the nodes than the leader does. The rules
//!   `change-truth` and `tolerance-kept` judge the rejections.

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
    // Here this concerns a start from a snapshot and the log after it.
    KnownEtcdBug {
        name: "#13766",
        was: "after a crash under load, members disagree about revisions",
        plant: "apply-again-after-start",
        scenario: "etcd-crashes",
    },
    // Here this concerns the log, which reports entries as durable.
    KnownEtcdBug {
        name: "#14370",
        was: "a single node loses an acknowledged write in a crash",
        plant: "ack-before-sync",
        scenario: "etcd-alone",
    },
    // Here this concerns the replacement of files by renaming.
    KnownEtcdBug {
        name: "#14685",
        was: "a crash during a defragmentation leaves an old index with new data",
        plant: "skip-dir-sync",
        scenario: "etcd-crashes",
    },
    // Here this concerns progress notifications and the watch hub.
    KnownEtcdBug {
        name: "#15220",
        was: "a progress notification is sent before earlier events",
        plant: "progress-ahead",
        scenario: "etcd-steady",
    },
    // Here this concerns the watch hub, when a snapshot replaces the store.
    KnownEtcdBug {
        name: "#15271",
        was: "a watch on a node that installs a snapshot receives events twice",
        plant: "watch-ignores-start",
        scenario: "etcd-snapshots",
    },
    // Here this concerns a watch that reads old revisions before the hub takes over.
    KnownEtcdBug {
        name: "#17247",
        was: "a watch that catches up receives an event twice",
        plant: "repeat-watch-event",
        scenario: "etcd-partitions",
    },
    // Here this concerns the bounded queue of a slow watch.
    KnownEtcdBug {
        name: "#17529",
        was: "a watch whose stream is not read loses events",
        plant: "lose-slow-watch",
        scenario: "etcd-slow-watchers",
    },
    // Here this concerns a start from a snapshot that was taken during a compaction.
    KnownEtcdBug {
        name: "#17780",
        was: "a crash during a compaction loses the newest revision",
        plant: "skip-after-start",
        scenario: "etcd-alone",
    },
    // Here this concerns the installation of a snapshot.
    KnownEtcdBug {
        name: "#18055",
        was: "two snapshots in quick succession end the process",
        plant: "one-snapshot-only",
        scenario: "etcd-snapshots",
    },
    // Here this concerns tombstones at the compaction revision.
    KnownEtcdBug {
        name: "#18089",
        was: "a slow watch misses a deletion at the compaction revision",
        plant: "drop-delete-at-compaction",
        scenario: "etcd-slow-disks",
    },
    // Here this concerns the store, which must reject the whole transaction on every node.
    KnownEtcdBug {
        name: "#18667",
        was: "members disagree about a transaction that reads a compacted revision",
        plant: "forgive-compacted-read",
        scenario: "etcd-steady",
    },
    // Here this concerns tombstones at the compaction revision.
    KnownEtcdBug {
        name: "#19179",
        was: "a watch that starts at the compaction revision misses the deletion there",
        plant: "drop-delete-at-compaction",
        scenario: "etcd-steady",
    },
    // Here this concerns the watch hub, which compares revisions with the start of a watch.
    KnownEtcdBug {
        name: "#20221",
        was: "a watch from a future revision receives older events",
        plant: "watch-ignores-start",
        scenario: "etcd-steady",
    },
    // Here this concerns the read index, which a quorum confirms for every batch of reads.
    KnownEtcdBug {
        name: "#20418",
        was: "a leader whose process was paused answers with old values",
        plant: "read-without-index",
        scenario: "etcd-pauses",
    },
    // Here this concerns renewals, which are log entries.
    KnownEtcdBug {
        name: "3.6.5",
        was: "the renewal of a revoked lease is reported as successful",
        plant: "renew-revoked",
        scenario: "etcd-steady",
    },
    // Here this concerns the read index, which must reach the first entry of the term.
    KnownEtcdBug {
        name: "3.6.9",
        was: "a new leader gives a read index before the first entry of its term is committed",
        plant: "index-before-first-entry",
        scenario: "etcd-young-leaders",
    },
    // Here this concerns the checks before a change of voters.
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
}
