//! etcd's data directory: recognised at every start, and converted once.
//!
//! etcd's files are in `member`, and their content never changes. The node's own files go beside them.
//!
//! | module | job |
//! |---|---|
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
//! | `steps` | the changes of files that these two make |
//! | [`survey`] | measures the directory of a running etcd beforehand |
//!
//! Start reading at [`inspect`], then at [`convert`].

mod conversion;
mod copy;
mod error;
mod exchange;
pub mod fence;
mod files;
#[cfg(test)]
mod fixture;
mod marker;
mod members;
mod progress;
pub mod revert;
mod steps;
pub mod survey;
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
    fence::FenceError,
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

/// Finds out whether a node may start in `data_dir`, which is the directory of `disk`. Nothing is
/// changed.
///
/// # Errors
/// [`ConversionError`] if the node would serve an empty or outdated store there.
pub async fn inspect(
    data_dir: &Path,
    disk: &Arc<dyn Disk>,
    may_convert: bool,
) -> Result<DataDirKind, ConversionError> {
    let marker = Marker::load(data_dir, disk).await?;
    let is_fenced = fence::keeps_database(data_dir).map_err(ConversionError::reading(data_dir))?;
    let has_etcd_files = is_fenced || EtcdFiles::exist(data_dir)?;
    if marker.is_none() && !has_etcd_files {
        return Ok(DataDirKind::Native);
    }
    let directory = data_dir.to_path_buf();
    let is_finished = marker.as_ref().is_some_and(|marker| marker.stage == Stage::Finished);
    let owner = match DirectoryOwner::of(disk).await {
        // The start of the node repairs or reports a record that is damaged or missing.
        Ok(DirectoryOwner::Unrecorded) if is_finished => DirectoryOwner::Node { cluster_id: 0 },
        Err(_) if is_finished && data_dir.join("folder").exists() => {
            DirectoryOwner::Node { cluster_id: 0 }
        }
        owner => owner.map_err(ConversionError::reading(data_dir))?,
    };
    match (marker, owner) {
        (Some(marker), DirectoryOwner::Node { .. }) => {
            if EtcdFiles::has_database(data_dir)?
                && EtcdFiles::open(data_dir)?.fingerprint()? != marker.etcd_files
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
        // The node's files were removed, to convert anew.
        _ if may_convert && is_fenced && !EtcdFiles::has_database(data_dir)? => {
            Ok(DataDirKind::Unconverted)
        }
        _ if may_convert => EtcdFiles::open(data_dir).map(|_unused| DataDirKind::Unconverted),
        _ => Err(ConversionError::NotAllowed { directory }),
    }
}

/// Refuses a directory on its way back to etcd, and a new one whose `wal_dir` has a log of etcd.
/// Nothing is changed.
///
/// # Errors
/// [`FenceError`].
pub async fn refuse_partial(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    disk: &Arc<dyn Disk>,
) -> Result<(), FenceError> {
    let (directory, failed) = (data_dir.to_path_buf(), FenceError::in_directory(data_dir));
    if revert::is_interrupted(data_dir).map_err(&failed)? {
        return Err(FenceError::Reverting { directory });
    }
    let Some(wal_dir) = wal_dir else { return Ok(()) };
    let has = |name| steps::exists(&data_dir.join(name).join("db")).map_err(&failed);
    if matches!(DirectoryOwner::of(disk).await, Ok(DirectoryOwner::Nobody))
        && !has(fence::FENCE)?
        && !has(fence::KEPT)?
        && fence::has_log(wal_dir).map_err(&failed)?
    {
        return Err(FenceError::LogAlone { directory, wal_dir: wal_dir.to_path_buf() });
    }
    Ok(())
}

/// Makes a [`DataDirKind::Unconverted`] directory ready for [`convert`]. If it was fenced before,
/// its database moves back, and etcd stays out.
///
/// # Errors
/// [`FenceError`] if it could not be fenced after the conversion.
pub fn prepare(data_dir: &Path) -> Result<(), FenceError> {
    fence::check(data_dir)?;
    let lifted = fence::steps_to_lift(data_dir).and_then(|steps| steps::run(&steps));
    lifted.map_err(FenceError::in_directory(data_dir))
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
