//! Metrics of the file descriptors of the process, with the names that etcd's alerts use.
//!
//! They are read from `/proc`, and are missing where it is not available.

use std::{fmt, fs};

use crate::metrics::page::MetricsEncoder;

pub(super) fn encode(page: &mut MetricsEncoder<'_>) -> fmt::Result {
    if let Some(open) = open() {
        page.gauges(&[("process_open_fds", "Open file descriptors", open)])?;
    }
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    if let Some(limit) = soft_limit(&limits) {
        page.gauges(&[("process_max_fds", "The limit of open file descriptors", limit)])?;
    }
    Ok(())
}

fn open() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // Since Linux 6.2 the size is the number of entries, which saves listing every connection.
    match fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(fs::read_dir(DIRECTORY).ok()?.count() as u64),
        count => Some(count),
    }
}

fn soft_limit(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_open_files_is_the_soft_one() {
        let limits = "Max processes   63   63   processes\nMax open files   1024   4096   files\n";
        assert_eq!((soft_limit(limits), soft_limit("")), (Some(1024), None));
    }
}
