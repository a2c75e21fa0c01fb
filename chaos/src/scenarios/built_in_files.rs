//! The scenario files in `chaos/scenarios`, which are part of the program.

use std::{
    path::Path,
    sync::{Arc, LazyLock},
};

use mainstay_tools::scenario::ScenarioFile;

use super::FileScenario;

macro_rules! files {
    ($($name:literal,)+) => {
        &[$(($name, include_str!(concat!("../../scenarios/", $name, ".toml"))),)+]
    };
}

/// Their names and texts.
const TEXTS: &[(&str, &str)] = files![
    "lost-zone",
    "site-failover",
    "isolate-the-leader",
    "split-brain",
    "one-way-cuts",
    "bridge",
    "shaky-links",
    "wrong-mtu",
    "wrong-mtu-everywhere",
    "slow-connections",
    "narrow-links",
    "round-trip-leap",
    "distant-nodes",
    "stuck-connections",
    "undialable-node",
    "paused-leader",
    "silent-leader",
    "restart-storm",
    "power-loss-of-all",
    "stalled-disk",
    "resource-exhaustion",
    "flooding-client",
    "lagging-follower",
    "cascading-failures",
    "raft-under-chaos",
    "steady",
    "jitter",
    "jitter-for-an-hour",
    "slow-disks",
    "clock-rates",
    "skewed-clocks",
    "stale-reads",
    "lost-disk",
    "io-errors",
    "failed-sync-then-power-loss",
    "etcd-steady",
    "etcd-crashes",
    "etcd-alone",
    "etcd-partitions",
    "etcd-pauses",
    "etcd-slow-disks",
    "etcd-snapshots",
    "etcd-slow-watchers",
];

pub(super) static ALL: LazyLock<Vec<Arc<FileScenario>>> = LazyLock::new(|| {
    let parse = |(name, text): &(&str, &str)| {
        let file = ScenarioFile::parse(text, Path::new(name)).expect("a built-in file is valid");
        Arc::new(FileScenario { name: (*name).to_owned(), path: None, file })
    };
    TEXTS.iter().map(parse).collect()
});

/// The text of the built-in file with this name.
pub(crate) fn text_of(name: &str) -> Option<&'static str> {
    TEXTS.iter().find(|(own, _text)| *own == name).map(|(_name, text)| *text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_directory_is_built_in_and_has_a_summary() {
        let directory = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios"));
        assert_eq!(directory.expect("is there").count(), ALL.len());
        assert!(ALL.iter().all(|scenario| !scenario.file.summary.is_empty()));
    }
}
