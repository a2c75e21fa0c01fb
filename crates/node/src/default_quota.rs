//! The default quota of a new cluster.

use std::path::Path;

use mainstay_service::QUOTA_BYTES_MIN;

/// The default quota is this fraction of the memory or the disk, whichever is smaller. During the
/// installation of a snapshot a node holds two states in memory, besides its other data; the disk
/// holds two snapshots, the log and a reserve.
const QUOTA_SHARE: u64 = 4;

/// The upper limit of the default quota: a larger store takes minutes to load and to send.
const DEFAULT_QUOTA_BYTES_MAX: u64 = 8 * 1024 * 1024 * 1024;

/// The quota of a new cluster if none is configured.
pub(crate) fn default_quota_bytes(data_dir: &Path) -> u64 {
    quota_within(mainstay_world::memory_bytes_max(), mainstay_world::capacity_bytes(data_dir).ok())
}

fn quota_within(memory_bytes: Option<u64>, disk_bytes: Option<u64>) -> u64 {
    let least = memory_bytes.into_iter().chain(disk_bytes).min();
    least.map_or(DEFAULT_QUOTA_BYTES_MAX, |least| {
        (least / QUOTA_SHARE).clamp(QUOTA_BYTES_MIN, DEFAULT_QUOTA_BYTES_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_quota_follows_the_smaller_of_memory_and_disk() {
        const GIB: u64 = 1024 * 1024 * 1024;
        assert_eq!(quota_within(Some(4 * GIB), Some(100 * GIB)), GIB);
        assert_eq!(quota_within(Some(64 * GIB), Some(10 * GIB)), 10 * GIB / 4);
        assert_eq!(quota_within(Some(512 * GIB), Some(512 * GIB)), 8 * GIB);
        assert_eq!(quota_within(Some(1), None), QUOTA_BYTES_MIN);
        assert_eq!(quota_within(None, None), 8 * GIB);
    }
}
