//! The process's use of memory and CPU time for metrics, and the default quota of a new cluster.
//!
//! Memory and CPU time are read from `/proc`. Where it is not available, these metrics are missing.

use std::{path::Path, time::Duration};

use crate::config::QUOTA_BYTES_MIN;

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

/// The unit of times in `/proc`: `USER_HZ`, which is 100 on all supported architectures.
const TICKS_PER_SECOND: u64 = 100;

/// The resident memory of this process.
pub(crate) fn resident_bytes() -> Option<u64> {
    resident_of(&std::fs::read_to_string("/proc/self/status").ok()?)
}

fn resident_of(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

/// How long a thread of the event loop has been busy, on average. Unlike the processor time, it
/// excludes the disk threads and includes the wait for a processor.
pub(crate) fn busy_time() -> Duration {
    let runtime = tokio::runtime::Handle::current().metrics();
    let threads = runtime.num_workers();
    let busy: Duration = (0..threads).map(|at| runtime.worker_total_busy_duration(at)).sum();
    busy.div_f64(threads as f64)
}

/// The user and system time of this process.
pub(crate) fn cpu_time() -> Option<Duration> {
    cpu_of(&std::fs::read_to_string("/proc/self/stat").ok()?)
}

fn cpu_of(stat: &str) -> Option<Duration> {
    // The second field is the program's name in parentheses, which may contain any character.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(Duration::from_millis((user + system) * 1_000 / TICKS_PER_SECOND))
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

    #[test]
    fn memory_and_cpu_time_are_parsed_from_proc() {
        assert_eq!(resident_of("Name:\tx\nVmRSS:\t    2048 kB\n"), Some(2 * 1024 * 1024));
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 3 0 5 6 7";
        assert_eq!(cpu_of(stat), Some(Duration::from_secs(3)));
        assert_eq!((resident_of(""), cpu_of("7 (x) S 1")), (None, None));
    }
}
