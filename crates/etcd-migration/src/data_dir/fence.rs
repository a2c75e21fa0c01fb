//! Keeps etcd from starting in a directory whose data has moved on. The reasons are in
//! `docs/internals/decisions.md#etcd-is-fenced-off-from-a-converted-directory`.
//!
//! The fence is a file in the place of the directory `member/snap`, which is kept as
//! `member/snap.fenced`. etcd then finds no database and cannot create one, wherever its log is.
//!
//! Releases up to 0.1.2 do not look into `member/mainstay`. They would convert the kept database
//! again, or found an empty cluster, unless they find a `member/wal` without a database. So the
//! fence also renames that file, and makes that directory if it is missing.
//!
//! A rename cannot replace a directory by a file, and without either etcd would rebuild its old data
//! from the log. So every change happens behind a guard: the file `proxy`, with which etcd refuses
//! a directory that has `member`. No file of etcd is changed or deleted.
//!
//! Changing the database so that etcd rejects it would alter the only copy of the old data, and a job
//! that copies it would still succeed. An atomic exchange (`RENAME_EXCHANGE`) would need no guard, but
//! not every file system has it. A program that embeds etcd ignores the guard, and only the fence stops it.

#[cfg(test)]
pub(super) mod tests;

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{self, Path, PathBuf},
};

use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use tracing::info;

use crate::data_dir::{
    files::{LOG, MEMBER},
    steps::{self, Step, exists, is_file},
};

pub(super) const GUARD: &str = "proxy";
pub(super) const FENCE: &str = "member/snap";
pub(super) const KEPT: &str = "member/snap.fenced";

const KEPT_DATABASE: &str = "member/snap.fenced/db.fenced";

/// Its name before and after it is kept, and under release 0.1.2.
const UNRENAMED_DATABASE: &str = "member/snap.fenced/db";

/// The format of the fence that this program reads and writes.
const FORMAT: u32 = 1;

/// For whoever looks into the fence or the guard after etcd has failed.
const NOTE: &str = "Mainstay has the present data of this directory, and this file keeps etcd from \
    serving older data. To go back to etcd, run `mainstay revert-etcd`.";

/// The content of the fence, in JSON.
#[derive(Serialize, Deserialize)]
struct FenceRecord {
    format: u32,
    note: String,
    /// etcd's `--wal-dir`, where the way back must put a new log.
    wal_dir: Option<PathBuf>,
}

/// Why etcd cannot be kept out of a directory, or a node must stay out of it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// A file cannot be examined, moved or written.
    #[error(
        "etcd cannot be fenced off from {}, so the node does not start; no data was changed, and \
         the next start continues; the node must be able to rename `member/snap`",
        directory.display()
    )]
    Files {
        /// The data directory.
        directory: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// `member/snap` cannot be renamed, because it is a mount point.
    #[error(
        "{} is a mount point, so etcd could not be fenced off after the conversion; nothing was \
         changed; mount that volume elsewhere, and make this a symbolic link to it",
        path.display()
    )]
    MountPoint {
        /// The directory of etcd's database.
        path: PathBuf,
    },
    /// The fence was replaced by another database.
    #[error(
        "{} has two databases of etcd: the converted one in `member/snap.fenced`, and in \
         `member/snap` one from a backup or a later run of etcd; nothing was changed. To go on with \
         the node's data, move `member/snap` away; to restore a backup, replace `member` as a whole; \
         for the database in `member/snap`, move `member/snap.fenced` away and run `mainstay \
         revert-etcd --later-writes discard`",
        directory.display()
    )]
    TwoDatabases {
        /// The data directory.
        directory: PathBuf,
    },
    /// The directory is new, but etcd's log is not.
    #[error(
        "{} has a log of etcd, and {} has no data; nothing was changed; correct the data directory, \
         or, for a new member, move that log away",
        wal_dir.display(),
        directory.display()
    )]
    LogAlone {
        /// The data directory.
        directory: PathBuf,
        /// The directory of etcd's log.
        wal_dir: PathBuf,
    },
    /// The way back to etcd was interrupted.
    #[error(
        "{} is on its way back to etcd, which was interrupted; run `mainstay revert-etcd` again to \
         complete it",
        directory.display()
    )]
    Reverting {
        /// The data directory.
        directory: PathBuf,
    },
}

impl FenceError {
    pub(super) fn in_directory(data_dir: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Files { directory: data_dir.to_path_buf(), source }
    }
}

/// What etcd would find in a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EtcdState {
    /// Neither its database nor a part of the fence.
    Absent,
    /// Its directory `member/snap`.
    InPlace,
    /// The fence, or at least the directory behind it.
    Fenced,
}

impl EtcdState {
    pub(super) fn of(data_dir: &Path) -> io::Result<Self> {
        Ok(if has_own_snap(data_dir)? {
            Self::InPlace
        } else if exists(&data_dir.join(FENCE))? || exists(&data_dir.join(KEPT))? {
            Self::Fenced
        } else {
            Self::Absent
        })
    }
}

/// Whether a copy of `member` from release 0.1.2 was laid over this one.
pub(super) fn is_overlaid(data_dir: &Path) -> io::Result<bool> {
    Ok(exists(&data_dir.join(KEPT_DATABASE))? && exists(&data_dir.join(UNRENAMED_DATABASE))?)
}

/// Whether `path` is a file with the content of a fence.
pub(super) fn is_fence(path: &Path) -> bool {
    let is_record = |bytes: Vec<u8>| serde_json::from_slice::<FenceRecord>(&bytes).is_ok();
    path.is_file() && steps::read_small(path).is_ok_and(is_record)
}

/// Fences etcd off from `data_dir`, or completes that. `wal_dir` is etcd's `--wal-dir`. The fence is
/// durable when this returns.
///
/// # Errors
/// [`FenceError`]; the node must not serve.
pub fn raise(data_dir: &Path, wal_dir: Option<&Path>) -> Result<(), FenceError> {
    refuse_two_databases(data_dir)?;
    let raise = || {
        let steps = steps_to_raise(data_dir, wal_dir)?;
        steps::run(&steps)?;
        if steps.contains(&Step::Rename(data_dir.join(FENCE), data_dir.join(KEPT))) {
            info!(
                kept = %data_dir.join(KEPT).display(),
                "etcd cannot start in this directory any more, and backups that copy its database \
                 fail; `mainstay revert-etcd` is the way back"
            );
        }
        // An earlier process may have ended before its last sync.
        steps::sync(&data_dir.join(MEMBER)).and_then(|()| steps::sync(data_dir))
    };
    raise().map_err(FenceError::in_directory(data_dir))
}

/// Whether `path` is a fenced data directory, its `member`, or the place of etcd's database there.
#[must_use]
pub fn hides(path: &Path) -> bool {
    path.parent().is_some_and(|parent| parent.ends_with(FENCE) && parent.is_file())
        || is_fence(&path.join(FENCE))
        || is_fence(&path.join("snap"))
}

/// Finds what would prevent the fence, while etcd's quorum may still be kept. Nothing is changed.
///
/// # Errors
/// [`FenceError`].
pub fn check(data_dir: &Path) -> Result<(), FenceError> {
    refuse_two_databases(data_dir)?;
    let (member, path) = (data_dir.join(MEMBER), data_dir.join(FENCE));
    let is_mount_point = || {
        access(&member, Access::WRITE_OK)?;
        Ok(exists(&path)? && path.symlink_metadata()?.dev() != member.metadata()?.dev())
    };
    if is_mount_point().map_err(FenceError::in_directory(data_dir))? {
        return Err(FenceError::MountPoint { path });
    }
    Ok(())
}

/// Makes etcd fail to start in `data_dir`, and leaves its files where they are.
pub(super) fn guard(data_dir: &Path) -> io::Result<()> {
    guard_step(data_dir).run()
}

pub(super) fn guard_step(data_dir: &Path) -> Step {
    Step::Write(data_dir.join(GUARD), format!("{NOTE}\n").into_bytes())
}

/// Whether etcd's database is kept behind the fence.
pub(super) fn keeps_database(data_dir: &Path) -> io::Result<bool> {
    Ok(exists(&data_dir.join(KEPT_DATABASE))? || exists(&data_dir.join(UNRENAMED_DATABASE))?)
}

/// The `--wal-dir` with which the node ran.
pub(super) fn recorded_wal_dir(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    let path = data_dir.join(FENCE);
    if !is_file(&path)? {
        return Ok(None);
    }
    let record: FenceRecord = serde_json::from_slice(&steps::read_small(&path)?)?;
    if record.format != FORMAT {
        return Err(io::Error::other("`member/snap` is a fence of a newer version"));
    }
    Ok(record.wal_dir)
}

/// The steps that put etcd's database back in its place. The guard stays.
pub(super) fn steps_to_lift(data_dir: &Path) -> io::Result<Vec<Step>> {
    let (fence, kept) = (data_dir.join(FENCE), data_dir.join(KEPT));
    if !exists(&kept)? || has_own_snap(data_dir)? {
        return Ok(Vec::new());
    }
    let mut steps = vec![guard_step(data_dir)];
    steps.extend(step_to_rename_back(data_dir)?);
    steps.extend([Step::Remove(fence.clone()), Step::Rename(kept, fence)]);
    Ok(steps)
}

/// The step that gives the kept database its own name, unless it has that.
pub(super) fn step_to_rename_back(data_dir: &Path) -> io::Result<Option<Step>> {
    let kept = data_dir.join(KEPT_DATABASE);
    Ok(exists(&kept)?.then(|| Step::Rename(kept, data_dir.join(UNRENAMED_DATABASE))))
}

/// Whether the directory has a file of etcd's log.
pub(super) fn has_log(directory: &Path) -> io::Result<bool> {
    Ok(steps::names(directory)?.iter().any(|name| name.ends_with(".wal")))
}

/// The steps that remain until the fence stands.
fn steps_to_raise(data_dir: &Path, wal_dir: Option<&Path>) -> io::Result<Vec<Step>> {
    let fence = data_dir.join(FENCE);
    let wal_dir = wal_dir.map(path::absolute).transpose()?;
    let mut steps = Vec::new();
    if has_own_snap(data_dir)? {
        steps.extend([guard_step(data_dir), Step::Rename(fence.clone(), data_dir.join(KEPT))]);
    } else if !exists(&data_dir.join(MEMBER))? {
        steps.extend([guard_step(data_dir), Step::MakeDirectory(data_dir.join(MEMBER))]);
    }
    if !exists(&data_dir.join(LOG))? {
        steps.push(Step::MakeDirectory(data_dir.join(LOG)));
    }
    let unrenamed = data_dir.join(UNRENAMED_DATABASE);
    if exists(&fence.join("db"))? || exists(&unrenamed)? {
        steps.push(Step::Rename(unrenamed, data_dir.join(KEPT_DATABASE)));
    }
    // A start without the option does not erase it.
    let is_outdated = wal_dir.is_some() && recorded_wal_dir(data_dir).ok().flatten() != wal_dir;
    if is_outdated || !is_file(&fence)? {
        let record = FenceRecord { format: FORMAT, note: NOTE.to_owned(), wal_dir };
        steps.push(Step::Write(fence, serde_json::to_vec(&record)?));
    }
    if !steps.is_empty() || is_file(&data_dir.join(GUARD))? {
        // Only a fence that is durable replaces the guard.
        steps.extend([Step::Sync(data_dir.join(MEMBER)), Step::Remove(data_dir.join(GUARD))]);
    }
    Ok(steps)
}

/// Whether `member/snap` is etcd's directory, or a link to it.
pub(super) fn has_own_snap(data_dir: &Path) -> io::Result<bool> {
    let path = data_dir.join(FENCE);
    Ok(exists(&path)? && !fs::symlink_metadata(path)?.is_file())
}

pub(super) fn refuse_two_databases(data_dir: &Path) -> Result<(), FenceError> {
    let has_two = || Ok(has_own_snap(data_dir)? && exists(&data_dir.join(KEPT))?);
    if has_two().map_err(FenceError::in_directory(data_dir))? {
        return Err(FenceError::TwoDatabases { directory: data_dir.to_path_buf() });
    }
    Ok(())
}
