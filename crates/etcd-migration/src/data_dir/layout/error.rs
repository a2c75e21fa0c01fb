//! Why a data directory has no place for a node, and the way on.

use std::{io, path::PathBuf};

/// Why a data directory has no place for a node. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LayoutError {
    /// A node has run there, and its files are missing.
    #[error(
        "{} has a part of a Mainstay node, and lacks its log, vote and snapshot in \
         `member/mainstay`; nothing was changed. A copy of `member` that was made under release 0.1.2 \
         has none of them: they were beside `member`. Restore a whole copy; or remove `member` to \
         begin as a new member; or, for etcd's older data if it is still there, run `mainstay \
         revert-etcd --later-writes discard`",
        directory.display()
    )]
    Incomplete {
        /// The data directory.
        directory: PathBuf,
    },
    /// There are files of a node in both places.
    #[error(
        "{} has the files of two nodes, one in `member/mainstay` and one beside `member`; nothing \
         was changed. To go on with the first, move everything but `member` away; for the second, \
         move `member` away",
        directory.display()
    )]
    TwoNodes {
        /// The data directory.
        directory: PathBuf,
    },
    /// It has what belongs into `member`.
    #[error(
        "{} is a copy of `member`, and not a data directory; nothing was changed. Move it to \
         DIR/member, and give DIR as the data directory",
        .0.display()
    )]
    IsMember(PathBuf),
    /// `member` has what belongs beside it or into `member/mainstay`.
    #[error(
        "{} is a data directory itself, or a copy of `member/mainstay`; nothing was changed. Give it \
         as the data directory, or put it in the place of the present one",
        .0.display()
    )]
    MemberIsDataDir(PathBuf),
    /// It has the files of two times.
    #[error(
        "an older copy of `member` was laid over the node's newer files in {}, and replaces only some \
         of them; nothing was changed. To restore the copy, remove `member` first, and copy it again; \
         to go on with the newer data, remove `member/mainstay/start-count`, and \
         `member/snap.fenced/db` if that is there",
        directory.display()
    )]
    Overlaid {
        /// The data directory.
        directory: PathBuf,
    },
    /// `member` is a link to nothing.
    #[error("{} is a symbolic link to nothing; mount or restore what it points to", .0.display())]
    Dangling(PathBuf),
    /// An interrupted move has left the files in two places.
    #[error(
        "the node of {} was interrupted while it moved its files into `member`; start it once, which \
         completes that",
        directory.display()
    )]
    Moving {
        /// The data directory.
        directory: PathBuf,
    },
    /// A file cannot be examined or moved.
    #[error(
        "the files in {} cannot be examined, or moved into `member/mainstay`; nothing is lost, and \
         the next start continues",
        directory.display()
    )]
    Files {
        /// The data directory.
        directory: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
}
