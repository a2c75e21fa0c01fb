//! The default quota of a new cluster.

use std::path::Path;

use mainstay_kv::Settings;
use mainstay_service::QUOTA_BYTES_MIN;

/// The default quota is this fraction of the disk, which holds two snapshots or value files of up to
/// twice their live bytes, a third copy while the node catches up, the log and a reserve. Admission
/// control guards the memory.
const QUOTA_SHARE: u64 = 4;

/// The upper limit of the default quota: a larger store takes very long to send to a new member.
const DEFAULT_QUOTA_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;

/// The quota of a new cluster if none is configured.
pub(crate) fn default_quota_bytes(data_dir: &Path) -> u64 {
    let disk_bytes = mainstay_world::capacity_bytes(data_dir).ok();
    // Admission control sees only resident memory, so it cannot guard a limit of the address space.
    quota_within(disk_bytes.into_iter().chain(mainstay_world::address_space_max()).min())
}

fn quota_within(disk_bytes: Option<u64>) -> u64 {
    let share = disk_bytes.map_or(Settings::default().quota_bytes, |disk| disk / QUOTA_SHARE);
    share.clamp(QUOTA_BYTES_MIN, DEFAULT_QUOTA_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_quota_follows_the_disk() {
        const GIB: u64 = 1024 * 1024 * 1024;
        let quotas = [Some(1), Some(100 * GIB), Some(4_096 * GIB), None].map(quota_within);
        assert_eq!(quotas, [QUOTA_BYTES_MIN, 25 * GIB, 64 * GIB, 8 * GIB]);
    }
}
