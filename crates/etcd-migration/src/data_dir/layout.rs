//! Where in a data directory the files of the node are.
//!
//! etcd keeps everything in `member`, and its operators copy, restore and remove just that. So a node
//! in etcd's place keeps everything in `member/mainstay`. Any other node uses the data directory
//! itself, as did releases up to 0.1.2, `mainstay restore` and `mainstay recover`; such files move
//! when the node starts in etcd's place.

mod error;
mod start_count;
#[cfg(test)]
mod tests;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use mainstay_storage::{
    NODE_RECORD_FILE, PEER_SECRET_FILE,
    entry_names::{
        ARCHIVE_DEVICE_FILE, BEFORE_FORCED_PREFIX, DAMAGED_PREFIX, FORCED_MARKER,
        FORCED_MOVING_DIR, HISTORY_DIR, REMOVED_PREFIX,
    },
    is_node_file, is_state_file,
};
use mainstay_world::LOCK_FILE;
use tracing::{info, warn};

pub use self::error::LayoutError;
use crate::data_dir::{
    fence,
    files::{MARKER, MEMBER},
    steps::{self, Step, exists},
};

/// Where a node keeps its files in a data directory of etcd's layout.
pub const NODE_DIR: &str = "member/mainstay";

/// Its name until it has all files, so that no copy of `member` has a part of them under the other.
const UNFINISHED: &str = "member/mainstay.moving";

/// The beginnings of the names of what a node keeps besides its storage and its history.
const KEPT_BY_THE_NODE: [&str; 7] = [
    ARCHIVE_DEVICE_FILE,
    MARKER,
    start_count::NAME,
    FORCED_MARKER,
    BEFORE_FORCED_PREFIX,
    DAMAGED_PREFIX,
    REMOVED_PREFIX,
];

/// Where a starting node finds its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// In the data directory itself.
    Flat,
    /// There, and they belong into `member`: see [`move_into_member`].
    ToBeMoved,
    /// The same, and some have moved already.
    PartlyMoved,
    /// In `member/mainstay`, which may not exist yet.
    InMember,
}

impl Layout {
    /// Examines `data_dir`, and changes nothing. `replaces_etcd` says whether the node may convert.
    ///
    /// # Errors
    /// [`LayoutError`] if a node would found a new cluster there, or serve old data.
    pub fn of(data_dir: &Path, replaces_etcd: bool) -> Result<Self, LayoutError> {
        // The lock of the directory has the better message.
        if !data_dir.is_dir() {
            let is_new = replaces_etcd && !data_dir.exists();
            return Ok(if is_new { Self::InMember } else { Self::Flat });
        }
        let member = data_dir.join(MEMBER);
        if member.is_symlink() && !member.exists() {
            return Err(LayoutError::Dangling(member));
        }
        Contents::read(data_dir).map_err(in_directory(data_dir))?.layout(data_dir, replaces_etcd)
    }

    /// The directory with the node's files.
    #[must_use]
    pub fn node_dir(self, data_dir: &Path) -> PathBuf {
        match self {
            Self::InMember => data_dir.join(NODE_DIR),
            Self::Flat | Self::ToBeMoved | Self::PartlyMoved => data_dir.to_path_buf(),
        }
    }
}

/// The directory with the files of the stopped node whose data directory, or copy of `member`, is
/// `path`. Whether they are all there is not checked.
///
/// # Errors
/// [`LayoutError`] if there are none, or they are in two places or of two times.
pub fn find_node_dir(path: &Path) -> Result<PathBuf, LayoutError> {
    let has_node_dir = path.join(NODE_DIR).is_dir();
    match Layout::of(path, has_node_dir) {
        Ok(Layout::PartlyMoved) => Err(LayoutError::Moving { directory: path.to_path_buf() }),
        Ok(layout) => Ok(layout.node_dir(path)),
        Err(LayoutError::IsMember(_)) if path.join("mainstay").is_dir() => {
            Ok(path.join("mainstay"))
        }
        Err(LayoutError::Incomplete { .. }) if has_node_dir => Ok(path.join(NODE_DIR)),
        // Reading the directory says what is wrong with it.
        Err(LayoutError::Files { .. }) => Ok(path.to_path_buf()),
        Err(error) => Err(error),
    }
}

/// The data directory around `path` if that is a `member/mainstay`, and otherwise `path`.
#[must_use]
pub fn data_dir_of(path: &Path) -> &Path {
    match path.ancestors().nth(2).filter(|_around| path.ends_with(NODE_DIR)) {
        Some(around) if around.as_os_str().is_empty() => Path::new("."),
        Some(around) => around,
        None => path,
    }
}

/// Moves the node's files from `data_dir` into `member`, or completes that. The caller holds the
/// lock of `data_dir`, and has raised the fence if the node has data.
///
/// # Errors
/// [`LayoutError::Files`].
pub fn move_into_member(data_dir: &Path) -> Result<(), LayoutError> {
    let to = data_dir.join(NODE_DIR);
    let run = || {
        // What a start has left that was refused, or waited for other members.
        for name in steps::names(&to)? {
            if name == HISTORY_DIR {
                fs::remove_dir_all(to.join(name))?;
            } else if name == LOCK_FILE || name.starts_with(start_count::NAME) {
                fs::remove_file(to.join(name))?;
            }
        }
        steps::run(&steps_to_move(data_dir)?)
    };
    run().map_err(in_directory(data_dir))?;
    info!(directory = %to.display(), "the node's files have moved, so that a copy of `member` has them");
    Ok(())
}

/// Counts a start in `member/mainstay`, whose lock the caller holds. A full disk does not prevent it.
pub fn count_start(data_dir: &Path) {
    let steps = start_count::steps_to_count(&data_dir.join(NODE_DIR));
    if let Err(error) = steps.and_then(|steps| steps::run(&steps)) {
        warn!(%error, "this start is not counted, so an older copy over `member` may go unnoticed");
    }
}

fn steps_to_move(data_dir: &Path) -> io::Result<Vec<Step>> {
    let (unfinished, to) = (data_dir.join(UNFINISHED), data_dir.join(NODE_DIR));
    let mut steps = vec![Step::MakeDirectory(data_dir.join(MEMBER))];
    steps.push(Step::MakeDirectory(unfinished.clone()));
    // The votes go first: without them, an earlier release does not use the rest. The lock
    // goes last, and so shows whether all files have moved.
    let names = own_names(data_dir)?.into_iter().rev().chain([LOCK_FILE.to_owned()]);
    steps.extend(names.map(|name| Step::Move(data_dir.join(&name), unfinished.join(name))));
    steps.push(Step::Rename(unfinished, to));
    Ok(steps)
}

/// The sorted names of what belongs to the node in `directory`, without its lock.
pub(super) fn own_names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = steps::names(directory)?;
    names.retain(|name| {
        is_node_file(name)
            || name == HISTORY_DIR
            || KEPT_BY_THE_NODE.iter().any(|beginning| name.starts_with(beginning))
    });
    Ok(names)
}

/// How much of a node a directory has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NodeFiles {
    None,
    /// Files that no new node has, but none by which a start knows that it is not new.
    Traces,
    /// Enough that its start finds out what is missing.
    Identified,
}

impl NodeFiles {
    fn of(directory: &Path) -> io::Result<Self> {
        let of_name = |name: String| match name.as_str() {
            // Or the node was interrupted while it replaced its files.
            NODE_RECORD_FILE | FORCED_MOVING_DIR => Self::Identified,
            name if name
                .strip_prefix(REMOVED_PREFIX)
                .is_some_and(|id| id.parse::<u64>().is_ok()) =>
            {
                Self::Identified
            }
            PEER_SECRET_FILE | MARKER => Self::Traces,
            name if is_state_file(name) && name.starts_with("values-") => Self::Traces,
            name if is_state_file(name) => Self::Identified,
            _ => Self::None,
        };
        Ok(steps::names(directory)?.into_iter().map(of_name).max().unwrap_or(Self::None))
    }
}

/// What decides the layout.
struct Contents {
    outer: NodeFiles,
    inner: NodeFiles,
    etcd: fence::EtcdState,
    is_partly_moved: bool,
    is_converted: bool,
    is_member: bool,
    is_member_a_data_dir: bool,
    is_overlaid: bool,
}

impl Contents {
    fn read(data_dir: &Path) -> io::Result<Self> {
        let has = |name: &str| exists(&data_dir.join(name));
        Ok(Self {
            outer: NodeFiles::of(data_dir)?,
            inner: NodeFiles::of(&data_dir.join(NODE_DIR))?,
            etcd: fence::EtcdState::of(data_dir)?,
            // A copy of `member` that was made meanwhile has neither lock.
            is_partly_moved: has(UNFINISHED)?
                && (has(LOCK_FILE)? || exists(&data_dir.join(UNFINISHED).join(LOCK_FILE))?),
            is_converted: has(MARKER)?,
            is_member: has("snap/db")? || fence::is_fence(&data_dir.join("snap")),
            is_member_a_data_dir: has("member/member")? || has("member/folder")?,
            is_overlaid: start_count::is_overlaid(&data_dir.join(NODE_DIR))?
                || fence::is_overlaid(data_dir)?,
        })
    }

    fn layout(&self, data_dir: &Path, replaces_etcd: bool) -> Result<Layout, LayoutError> {
        use fence::EtcdState::{Absent, Fenced};

        let directory = data_dir.to_path_buf();
        let found = self.outer.max(self.inner);
        if self.outer > NodeFiles::None && self.inner > NodeFiles::None {
            return Err(LayoutError::TwoNodes { directory });
        }
        if self.is_overlaid {
            return Err(LayoutError::Overlaid { directory });
        }
        if self.is_partly_moved && self.inner == NodeFiles::None {
            return Ok(Layout::PartlyMoved);
        }
        match (found, self.etcd) {
            (NodeFiles::None | NodeFiles::Traces, Fenced) => {
                return Err(LayoutError::Incomplete { directory });
            }
            (NodeFiles::Traces, Absent) if replaces_etcd || self.inner == found => {
                return Err(LayoutError::Incomplete { directory });
            }
            (NodeFiles::None, Absent) if self.is_member => {
                return Err(LayoutError::IsMember(directory));
            }
            (NodeFiles::None, Absent) if self.is_member_a_data_dir => {
                return Err(LayoutError::MemberIsDataDir(data_dir.join(MEMBER)));
            }
            _ => {}
        }
        let belongs_into_member = replaces_etcd
            || self.is_converted
            || self.etcd == Fenced
            || self.inner > NodeFiles::None;
        Ok(match (belongs_into_member, self.outer) {
            (false, _) => Layout::Flat,
            (true, NodeFiles::None) => Layout::InMember,
            (true, NodeFiles::Traces | NodeFiles::Identified) => Layout::ToBeMoved,
        })
    }
}

fn in_directory(data_dir: &Path) -> impl Fn(io::Error) -> LayoutError {
    move |source| LayoutError::Files { directory: data_dir.to_path_buf(), source }
}
