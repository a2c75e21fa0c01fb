//! Finds out until when the last run of a node lasted, which a crash does not record.

use std::{
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use mainstay_storage::is_node_file;

/// When a file of the node's storage was last written, as time since 1970; zero if unknown. A
/// running node writes its log or its probe at least once an hour, unless the probe is off. Other
/// files do not count: a start writes some before it gets here, also one that is refused.
pub(super) fn last_write(node_dir: &Path) -> Duration {
    let entries = node_dir.read_dir().into_iter().flatten().flatten();
    let own = entries.filter(|entry| is_node_file(&entry.file_name().to_string_lossy()));
    let newest = own.filter_map(|entry| entry.metadata().ok()?.modified().ok()).max();
    newest.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn a_file_that_the_next_start_has_written_does_not_lengthen_the_last_run() {
        let directory = tempfile::tempdir().expect("a directory");
        for (name, seconds) in [("folder", 1), ("probe", 2), ("start-count", 3)] {
            let file = File::create(directory.path().join(name)).expect("is made");
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).expect("is set");
        }
        assert_eq!(last_write(directory.path()), Duration::from_secs(2));
    }
}
