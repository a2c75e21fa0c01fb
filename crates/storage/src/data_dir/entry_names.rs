//! The names of what a node keeps in its data directory beside the files of its storage.
//!
//! Higher crates create most of these. The names are here because other code has to recognise
//! them when it moves a directory, or decides whether that belongs to a node.

/// The directory of the node's local history.
pub const HISTORY_DIR: &str = "history";

/// The file that says on which file system the archive's directory was last seen.
pub const ARCHIVE_DEVICE_FILE: &str = "archive-device";

/// The prefix of the damaged files that a repair has set aside.
pub const DAMAGED_PREFIX: &str = "damaged-";

/// The prefix of the directory with the files of a removed node; its id follows.
pub const REMOVED_PREFIX: &str = "removed-";

/// The empty file that marks a node that was forced to form a new cluster. It is also the prefix of
/// the two directories of that change.
pub const FORCED_MARKER: &str = "forced";

/// The directory with that new cluster, while the node's earlier files move away.
pub const FORCED_NEW_DIR: &str = "forced-new";

/// The same directory, while its files move into the data directory.
pub const FORCED_MOVING_DIR: &str = "forced-moving";

/// The prefix of the directories that keep the node's earlier files; a number follows.
pub const BEFORE_FORCED_PREFIX: &str = "before-forced-";
