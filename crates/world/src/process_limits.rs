//! The resource limits of the process: open files and memory.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::Path,
    sync::OnceLock,
};

use rustix::{
    param::page_size,
    process::{Resource, Rlimit, getrlimit, nice, setrlimit},
};

use crate::clock::is_simulated;

/// The limits of open files that are tried, in this order. The first is not higher, because
/// containers may allow a billion, and some programs allocate tables of this size. The second is
/// `OPEN_MAX` of macOS, which reports no hard limit but may reject a higher soft limit.
const OPEN_FILES_WANTED: [u64; 2] = [1 << 20, 10_240];

/// The open files reserved for other uses than clients: log, snapshots, history, peers, standard
/// streams, and connections that are accepted only to be refused.
const OPEN_FILES_RESERVED: u64 = 128;

/// What a node needs of them in any case, so that value files never get these.
const OPEN_FILES_ESSENTIAL: u64 = 28;

/// This part of a high limit is reserved instead, so that value files can stay open.
const OPEN_FILES_RESERVED_PART: u64 = 16;

/// Raises the soft limit of open files towards the hard limit. Returns the resulting limit.
pub fn raise_open_files_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    for wanted in OPEN_FILES_WANTED.map(|wanted| wanted.min(maximum.unwrap_or(u64::MAX))) {
        if current.is_none_or(|current| current >= wanted)
            || setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok()
        {
            break;
        }
    }
    open_files_max()
}

pub(crate) fn open_files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The limit of client connections that leaves enough descriptors for the node itself.
pub(crate) fn connections_max() -> usize {
    usize::try_from(left_for_clients(open_files_max())).unwrap_or(usize::MAX)
}

/// The number of value files that may stay open: at most half of the descriptors that clients leave.
#[must_use]
pub fn open_value_files_max() -> u64 {
    if is_simulated() {
        return u64::MAX;
    }
    left_for_value_files(open_files_max())
}

fn left_for_value_files(open_files: u64) -> u64 {
    let reserved = open_files - left_for_clients(open_files);
    (reserved / 2).min(reserved.saturating_sub(OPEN_FILES_ESSENTIAL)).max(2)
}

const fn left_for_clients(open_files: u64) -> u64 {
    if open_files / OPEN_FILES_RESERVED_PART > OPEN_FILES_RESERVED {
        open_files - open_files / OPEN_FILES_RESERVED_PART
    } else if open_files >= 2 * OPEN_FILES_RESERVED {
        open_files - OPEN_FILES_RESERVED
    } else {
        open_files / 2
    }
}

/// Gives this process about a tenth of the processor time of a normal one, while both want it. With
/// the lowest priority, it would hardly advance on a busy machine.
pub fn lower_priority() {
    // If the system refuses it, the process runs like any other.
    let _refused = nice(10);
}

/// The memory limit of this process in bytes: the minimum of the machine's memory, the limits of
/// its control groups (such as a container's), and its own resource limits. `None` if the system
/// reports none.
#[must_use]
pub fn memory_bytes_max() -> Option<u64> {
    let root = Path::new("/");
    [address_space_max(), machine_memory(root), control_group_memory(root)]
        .into_iter()
        .flatten()
        .min()
}

/// The lower of `RLIMIT_AS` and `RLIMIT_DATA` in bytes, which also count memory that is not resident.
#[must_use]
pub fn address_space_max() -> Option<u64> {
    [Resource::As, Resource::Data].into_iter().filter_map(|of| getrlimit(of).current).min()
}

/// The resident memory of this process that the system cannot reclaim, in bytes. `None` if the
/// system does not report it, and for a simulated node, which has no process of its own.
#[must_use]
pub fn memory_bytes_used() -> Option<u64> {
    if is_simulated() {
        return None;
    }
    // It stays open, since a busy node asks ten times a second.
    static STATM: OnceLock<File> = OnceLock::new();
    if STATM.get().is_none() {
        drop(STATM.set(File::open("/proc/self/statm").ok()?));
    }
    let mut text = [0; 160];
    let len = STATM.get()?.read_at(&mut text, 0).ok()?;
    Some(anonymous_pages(str::from_utf8(&text[..len]).ok()?)? * page_size() as u64)
}

/// The same for another process; `None` if it has ended.
#[must_use]
pub fn memory_bytes_used_by(process_id: u64) -> Option<u64> {
    let statm = fs::read_to_string(format!("/proc/{process_id}/statm")).ok()?;
    Some(anonymous_pages(&statm)? * page_size() as u64)
}

/// The resident pages that no file backs, from the text of `/proc/self/statm`.
fn anonymous_pages(statm: &str) -> Option<u64> {
    let mut fields = statm.split_whitespace().skip(1).map(str::parse::<u64>);
    let (resident, shared) = (fields.next()?.ok()?, fields.next()?.ok()?);
    Some(resident.saturating_sub(shared))
}

fn machine_memory(root: &Path) -> Option<u64> {
    bytes_in(&root.join("proc/meminfo"), "MemTotal:")
}

/// The size that follows `label` in a file of `/proc`.
fn bytes_in(file: &Path, label: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

/// The lowest limit of the process's control groups and their ancestors, for versions 1 and 2.
fn control_group_memory(root: &Path) -> Option<u64> {
    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limits = memberships.lines().filter_map(|line| {
        // The format is hierarchy:controllers:path; the controllers are empty for version 2.
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, group) = (fields.next()?, fields.next()?);
        let (mount, files): (_, &[&str]) = if controllers.is_empty() {
            ("sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            return None;
        };
        let mount = root.join(mount);
        // In a container the path may be that of the host, of which only the root is visible.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let files = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        files.filter_map(|file| number(&mount.join(file))).min()
    });
    limits.min()
}

/// The number in a file; `None` if there is none, as for "max".
fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_files_do_not_count_as_used_memory() {
        assert_eq!(anonymous_pages("4000 900 250 10 0 700 0\n"), Some(650));
        assert_eq!(anonymous_pages("4000 900"), None);
    }

    fn machine(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("is in a directory")).expect("creates");
            fs::write(path, text).expect("writes");
        }
        root
    }

    #[test]
    fn clients_get_the_descriptors_that_the_node_does_not_reserve() {
        assert_eq!(left_for_clients(65_536), 65_536 - 4_096);
        assert_eq!(left_for_clients(1_024), 1_024 - 128);
        assert_eq!(left_for_clients(256), 128);
        assert_eq!(left_for_clients(100), 50);
    }

    #[test]
    fn value_files_leave_the_essential_descriptors_of_a_low_limit() {
        assert_eq!([65_536, 1_024, 64, 32].map(left_for_value_files), [2_048, 64, 4, 2]);
    }

    #[test]
    fn the_soft_limit_of_open_files_is_raised_to_the_hard_one() {
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        assert!(raise_open_files_limit() >= hard.min(OPEN_FILES_WANTED[0]));
    }

    #[test]
    fn the_lowest_limit_of_the_cgroup_and_its_ancestors_applies() {
        let root = machine(&[
            ("proc/self/cgroup", "0::/pod/node\n"),
            ("sys/fs/cgroup/pod/node/memory.max", "max\n"),
            ("sys/fs/cgroup/pod/node/memory.high", "3000\n"),
            ("sys/fs/cgroup/pod/memory.max", "2000\n"),
        ]);
        assert_eq!(control_group_memory(root.path()), Some(2000));
    }

    #[test]
    fn a_cgroup_v1_limit_is_found_at_the_path_visible_in_a_container() {
        let root = machine(&[
            ("proc/self/cgroup", "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "4096\n"),
        ]);
        assert_eq!(control_group_memory(root.path()), Some(4096));
    }

    #[test]
    fn a_machine_without_limits_reports_its_total_memory() {
        let root = machine(&[("proc/meminfo", "MemTotal:       2048 kB\nMemFree: 1 kB\n")]);
        assert_eq!(machine_memory(root.path()), Some(2 * 1024 * 1024));
        assert_eq!(control_group_memory(root.path()), None);
    }
}
