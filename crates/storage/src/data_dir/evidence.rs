//! Keeps damaged files as evidence, under names that no start reads.

use std::{io, sync::Arc};

use bytes::Bytes;
use mainstay_world::{Disk, FileId};

use crate::{
    data_dir::entry_names::DAMAGED_PREFIX,
    disk::{SECTOR_LEN, retrying_disk::RetryingDisk},
};

/// The bytes that are copied at a time.
const COPY_BYTES: usize = 256 * 1024;

/// Renames the file `name` to `damaged-<n>-<name>`, where `n` is above that of every such file in
/// the directory. Returns the new name, which is durable.
///
/// # Errors
/// The error of the disk; the file then has one of the two names.
pub async fn set_aside(disk: &Arc<dyn Disk>, name: &str) -> io::Result<String> {
    let disk = RetryingDisk::over(Arc::clone(disk));
    let kept = evidence_name(&disk, name).await?;
    disk.rename(name, &kept).await?;
    disk.sync_directory().await?;
    Ok(kept)
}

/// As [`set_aside`], for a file that is still in use: keeps a copy, with zeros in the place of
/// sectors that cannot be read.
///
/// # Errors
/// The error of the disk; no part of a copy is left.
pub async fn keep_copy(disk: &Arc<dyn Disk>, name: &str) -> io::Result<String> {
    let disk = RetryingDisk::over(Arc::clone(disk));
    let kept = evidence_name(&disk, name).await?;
    let original = disk.open(name).await?;
    let copied = async {
        let copy = disk.create(&kept).await?;
        let copied = copy_content(&disk, original, copy).await;
        drop(disk.close(copy));
        if copied.is_err() {
            drop(disk.remove(&kept).await);
        }
        copied
    };
    let copied = copied.await;
    drop(disk.close(original));
    copied?;
    disk.sync_directory().await?;
    Ok(kept)
}

/// As [`keep_copy`] for a file whose content does not change; `None` if it has a copy already, or
/// is missing.
///
/// # Errors
/// As [`keep_copy`].
pub async fn keep_first_copy(disk: &Arc<dyn Disk>, name: &str) -> io::Result<Option<String>> {
    let names = disk.list().await?;
    let is_kept = names.iter().any(|other| original_name(other) == Some(name));
    if is_kept || names.iter().all(|other| other != name) {
        return Ok(None);
    }
    keep_copy(disk, name).await.map(Some)
}

/// The number of kept files.
///
/// # Errors
/// The error of the disk.
pub async fn count_kept_files(disk: &Arc<dyn Disk>) -> io::Result<usize> {
    Ok(disk.list().await?.iter().filter_map(|name| original_name(name)).count())
}

/// Removes the oldest kept files while all together have more than `bytes_max`, but never the
/// newest. Returns their names.
///
/// # Errors
/// The error of the disk; some may have been removed.
pub async fn trim_kept_files(disk: &Arc<dyn Disk>, bytes_max: u64) -> io::Result<Vec<String>> {
    let mut names = disk.list().await?;
    names.retain(|name| original_name(name).is_some());
    names.sort_by_key(|name| evidence_number(name));
    let (mut bytes, mut removed) = (0, Vec::new());
    for (age, name) in names.into_iter().rev().enumerate() {
        let file = disk.open(&name).await?;
        let length = disk.length(file);
        drop(disk.close(file));
        bytes += length.await?;
        if age > 0 && bytes > bytes_max {
            disk.remove(&name).await?;
            removed.push(name);
        }
    }
    Ok(removed)
}

async fn copy_content(disk: &Arc<dyn Disk>, from: FileId, to: FileId) -> io::Result<()> {
    let len = disk.length(from).await?;
    // The log needs room, too.
    if disk.free_bytes().await? < len.saturating_mul(2) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    for offset in (0..len).step_by(COPY_BYTES) {
        if let Ok(bytes) = disk.read_at(from, offset, COPY_BYTES).await {
            disk.write_at(to, offset, bytes).await?;
            continue;
        }
        for at in (offset..len.min(offset + COPY_BYTES as u64)).step_by(SECTOR_LEN) {
            let sector = disk.read_at(from, at, SECTOR_LEN).await;
            let zeros = |_unreadable| Bytes::from_static(&[0; SECTOR_LEN]);
            disk.write_at(to, at, sector.unwrap_or_else(zeros)).await?;
        }
    }
    disk.sync_data(to).await
}

/// The name that a file had before it was set aside; `None` if it was not.
pub(crate) fn original_name(name: &str) -> Option<&str> {
    evidence_number(name)?;
    Some(name.strip_prefix(DAMAGED_PREFIX)?.split_once('-')?.1)
}

async fn evidence_name(disk: &Arc<dyn Disk>, name: &str) -> io::Result<String> {
    let highest = disk.list().await?.iter().filter_map(|name| evidence_number(name)).max();
    Ok(format!("{DAMAGED_PREFIX}{}-{name}", highest.unwrap_or(0).saturating_add(1)))
}

fn evidence_number(name: &str) -> Option<u64> {
    name.strip_prefix(DAMAGED_PREFIX)?.split_once('-')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use mainstay_world::RealDisk;

    use super::*;
    use crate::data_dir::inventory::is_node_file;

    #[tokio::test]
    async fn files_of_the_same_name_are_all_kept_and_belong_to_no_node() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::start(directory.path(), "log").expect("a thread"));
        let name = "snapshot-7-1-2";
        for number in 1..=2 {
            std::fs::write(directory.path().join(name), [number]).expect("writes");
            let kept = set_aside(&disk, name).await.expect("renames");
            assert_eq!(kept, format!("damaged-{number}-{name}"));
            assert_eq!(std::fs::read(directory.path().join(&kept)).expect("is there"), [number]);
            assert!(!is_node_file(&kept));
        }
        assert!(set_aside(&disk, name).await.is_err(), "the original is gone");
    }
}
