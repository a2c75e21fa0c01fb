//! The process's use of memory and CPU time.
//!
//! Memory and CPU time are read from `/proc`. Where it is not available, these metrics are missing.

use std::time::Duration;

/// The unit of times in `/proc`: `USER_HZ`, which is 100 on all supported architectures.
const TICKS_PER_SECOND: u64 = 100;

/// The resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    resident_of(&std::fs::read_to_string("/proc/self/status").ok()?)
}

fn resident_of(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

/// How long a thread of the event loop has been busy, on average. Unlike the processor time, it
/// excludes the disk threads and includes the wait for a processor.
pub fn busy_time() -> Duration {
    let runtime = tokio::runtime::Handle::current().metrics();
    let threads = runtime.num_workers();
    let busy: Duration = (0..threads).map(|at| runtime.worker_total_busy_duration(at)).sum();
    busy.div_f64(threads as f64)
}

/// The user and system time of this process.
pub fn cpu_time() -> Option<Duration> {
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
    fn memory_and_cpu_time_are_parsed_from_proc() {
        assert_eq!(resident_of("Name:\tx\nVmRSS:\t    2048 kB\n"), Some(2 * 1024 * 1024));
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 3 0 5 6 7";
        assert_eq!(cpu_of(stat), Some(Duration::from_secs(3)));
        assert_eq!((resident_of(""), cpu_of("7 (x) S 1")), (None, None));
    }
}
