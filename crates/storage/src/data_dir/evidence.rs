//! Keeps damaged files as evidence, under names that no start reads. Nothing removes them.

use std::{io, sync::Arc};

use mainstay_world::Disk;

use crate::disk::retrying_disk::RetryingDisk;

const PREFIX: &str = "damaged-";

/// Renames the file `name` to `damaged-<n>-<name>`, where `n` is above that of every such file in
/// the directory. Returns the new name, which is durable.
///
/// # Errors
/// The error of the disk; the file then has one of the two names.
pub async fn set_aside(disk: &Arc<dyn Disk>, name: &str) -> io::Result<String> {
    let disk = RetryingDisk::over(Arc::clone(disk));
    let highest = disk.list().await?.iter().filter_map(|name| evidence_number(name)).max();
    let kept = format!("{PREFIX}{}-{name}", highest.unwrap_or(0).saturating_add(1));
    disk.rename(name, &kept).await?;
    disk.sync_directory().await?;
    Ok(kept)
}

fn evidence_number(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX)?.split_once('-')?.0.parse().ok()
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
