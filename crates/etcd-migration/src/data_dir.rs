//! etcd's data directory: recognised at every start, and converted once.
//!
//! etcd's files are in `member`, and their content never changes. The node's own files go there, too.
//!
//! | module | job |
//! |---|---|
//! | [`layout`] | where the node's own files are |
//! | `files` | finds, locks and reads etcd's files |
//! | `wal` | etcd's write-ahead log |
//! | `members` | the members according to database, snapshot and log |
//! | `progress` | how far a member has applied its log, and what it may have acknowledged |
//! | `copy` | the replicated data of one member, in memory |
//! | `exchange` | what converting members ask each other on their peer ports |
//! | `conversion` | the steps of a member until all have written the same state |
//! | `marker` | the file that records these steps |
//! | [`fence`] | keeps etcd from starting there afterwards |
//! | [`revert`] | the way back to etcd |
//! | `steps` | the changes of files that these two and `layout` make |
//! | [`survey`] | measures the directory of a running etcd beforehand |
//!
//! Start reading at [`layout::Layout`] and [`inspect`], then at [`convert`].

mod conversion;
mod copy;
mod error;
mod exchange;
pub mod fence;
mod files;
pub mod layout;
mod marker;
mod members;
mod progress;
pub mod revert;
mod steps;
pub mod survey;
#[cfg(test)]
mod tests;
mod wal;

use std::{path::Path, sync::Arc};

use mainstay_consensus::DirectoryOwner;
use mainstay_world::Disk;
use tracing::warn;

pub use self::{
    conversion::{ConversionOptions, convert},
    error::ConversionError,
};
use self::{
    fence::{EtcdState, FenceError},
    files::EtcdFiles,
    marker::{Marker, Stage},
};

/// What a data directory has to do with etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataDirKind {
    /// Nothing.
    Native,
    /// It is etcd's; a node starts there only after [`convert`].
    Unconverted,
    /// It was converted, and etcd has not run on it since.
    Converted,
}

/// Finds out whether a node may start in `data_dir`, whose [layout](layout::Layout) is sound.
/// `disk` has the node's files. Nothing is changed.
///
/// # Errors
/// [`ConversionError`] if the node would serve an empty or outdated store there.
pub async fn inspect(
    data_dir: &Path,
    disk: &Arc<dyn Disk>,
    may_convert: bool,
) -> Result<DataDirKind, ConversionError> {
    let marker = Marker::load(data_dir, disk).await?;
    let has_database = EtcdFiles::has_database(data_dir)?;
    if marker.is_none() && !has_database && !has_unexplained_log(data_dir, disk).await? {
        return Ok(DataDirKind::Native);
    }
    let directory = data_dir.to_path_buf();
    let is_finished = marker.as_ref().is_some_and(|marker| marker.stage == Stage::Finished);
    let owner = match DirectoryOwner::of(disk).await {
        // The start of the node repairs or reports a record that is damaged or missing.
        Ok(DirectoryOwner::Unrecorded) | Err(_) if is_finished => {
            DirectoryOwner::Node { cluster_id: 0 }
        }
        owner => owner.map_err(ConversionError::reading(data_dir))?,
    };
    match (marker, owner) {
        (Some(marker), DirectoryOwner::Node { .. }) => {
            // Inside `member`, a node has the guard until the fence stands. Without both, somebody has
            // put the database back.
            let is_in_member = files::exists(&data_dir.join(layout::NODE_DIR).join(files::MARKER))?;
            let is_put_back =
                is_finished && is_in_member && !files::exists(&data_dir.join(fence::GUARD))?;
            if has_database
                && (EtcdFiles::open(data_dir)?.fingerprint()? != marker.etcd_files || is_put_back)
            {
                return Err(ConversionError::EtcdRanAgain { directory });
            }
            Ok(DataDirKind::Converted)
        }
        (Some(Marker { stage: Stage::Finished, .. }), _) => {
            Err(ConversionError::Lost { directory })
        }
        // Earlier releases founded a cluster beside etcd's files, and it may be in use.
        (None, DirectoryOwner::Node { cluster_id: 1.. }) if !may_convert => {
            warn!(
                directory = %data_dir.join(files::MEMBER).display(),
                "these files of etcd are not used: the node has data of its own"
            );
            Ok(DataDirKind::Native)
        }
        (None, DirectoryOwner::Node { .. } | DirectoryOwner::Unrecorded) => {
            Err(ConversionError::Unrelated { directory })
        }
        _ if may_convert => EtcdFiles::open(data_dir).map(|_unused| DataDirKind::Unconverted),
        _ => Err(ConversionError::NotAllowed { directory }),
    }
}

/// Whether there is a `member/wal`, and neither the fence nor a node: beside one of these, it is what
/// remains of an etcd that was replaced.
async fn has_unexplained_log(
    data_dir: &Path,
    disk: &Arc<dyn Disk>,
) -> Result<bool, ConversionError> {
    Ok(files::exists(&data_dir.join(files::LOG))?
        && EtcdState::of(data_dir).map_err(ConversionError::reading(data_dir))?
            != EtcdState::Fenced
        && matches!(DirectoryOwner::of(disk).await, Ok(DirectoryOwner::Nobody)))
}

/// Refuses a directory on its way back to etcd, and one with two databases. Nothing is changed.
///
/// # Errors
/// [`FenceError`].
pub fn refuse_undecided(data_dir: &Path) -> Result<(), FenceError> {
    if revert::is_interrupted(data_dir).map_err(FenceError::in_directory(data_dir))? {
        return Err(FenceError::Reverting { directory: data_dir.to_path_buf() });
    }
    fence::refuse_two_databases(data_dir)
}

/// Refuses a new directory whose `wal_dir` has a log of etcd. Nothing is changed.
///
/// # Errors
/// [`FenceError`].
pub async fn refuse_log_alone(
    data_dir: &Path,
    wal_dir: &Path,
    disk: &Arc<dyn Disk>,
) -> Result<(), FenceError> {
    let failed = FenceError::in_directory(data_dir);
    if matches!(DirectoryOwner::of(disk).await, Ok(DirectoryOwner::Nobody))
        && !steps::exists(&data_dir.join(files::DATABASE)).map_err(&failed)?
        && EtcdState::of(data_dir).map_err(&failed)? != EtcdState::Fenced
        && fence::has_log(wal_dir).map_err(&failed)?
    {
        let (directory, wal_dir) = (data_dir.to_path_buf(), wal_dir.to_path_buf());
        return Err(FenceError::LogAlone { directory, wal_dir });
    }
    Ok(())
}

/// Repeats the last step of the conversion of a [`DataDirKind::Converted`] directory, if a crash
/// has prevented it.
///
/// # Errors
/// [`ConversionError`] if the disk fails.
pub async fn complete(data_dir: &Path, disk: &Arc<dyn Disk>) -> Result<(), ConversionError> {
    match Marker::load(data_dir, disk).await? {
        Some(marker) if marker.stage != Stage::Finished => {
            Marker::new(marker.etcd_files, Stage::Finished).save(data_dir, disk).await
        }
        Some(_) | None => Ok(()),
    }
}
