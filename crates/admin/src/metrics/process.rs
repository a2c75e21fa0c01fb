//! The metrics of the process: its version, resources, background tasks and certificates.
//!
//! Those that are read from `/proc` are missing where it is not available.

use std::fs;

use mainstay_etcd::ETCD_VERSION;
use mainstay_monitoring::{VERSION, process::cpu_time};
use mainstay_world::TaskReport;

use super::page::{Page, seconds};
use crate::{node::Node, report::measurements};

pub(super) fn write(node: &Node, page: &mut Page<'_>) {
    let version = [([("version", VERSION.to_owned())], 1.0)];
    page.gauges(("mainstay_build_info", "The version of the binary"), version);
    let help = "The version of etcd whose API this node serves";
    page.gauges(("etcd_server_version", help), [([("server_version", ETCD_VERSION.into())], 1.0)]);
    page.part(&measurements::capacity(node, None));
    let started = seconds(node.started_wall_ms);
    page.gauge("process_start_time_seconds", "The Unix time at which the node started", started);
    if let Some(used) = cpu_time() {
        page.counter("process_cpu_seconds", "Processor time of the process", used.as_secs_f64());
    }
    if let Some(open) = open() {
        page.gauge("process_open_fds", "Open file descriptors", open);
    }
    if let Some(limit) = soft_limit(&fs::read_to_string("/proc/self/limits").unwrap_or_default()) {
        page.gauge("process_max_fds", "The limit of open file descriptors", limit);
    }

    let tasks = node.reliability.tasks.reports();
    let label = |task: &TaskReport| [("task", task.name.to_owned())];
    let failing = tasks.iter().map(|task| (label(task), f64::from(task.failing.is_some())));
    let help = "Whether a background task has failed in the last minute";
    page.gauges(("mainstay_task_failing", help), failing);
    let failures = tasks.iter().map(|task| (label(task), task.failures));
    let help = "Panics and unexpected ends of a background task";
    page.counters(("mainstay_task_failures", help), failures);

    let certificates = (node.certificates)();
    let expiry = ["client", "peer"].into_iter().filter_map(|listener| {
        let of_listener = certificates.iter().filter(|it| it.listener == listener);
        let first_ms = of_listener.map(|it| it.expires_at_ms).min()?;
        Some(([("listener", listener.to_owned())], seconds(first_ms)))
    });
    let help = "The Unix time at which the certificate for clients or peers expires";
    page.gauges(("mainstay_certificate_expiry_timestamp_seconds", help), expiry);
}

/// The number of open file descriptors.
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
