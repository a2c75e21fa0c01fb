//! Whether memory and disk suffice for etcd's data.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

use mainstay_etcd_migration::data_dir::survey::Survey;
use mainstay_node::FIXED_MEMORY_PERCENT;
use mainstay_world::free_bytes;

use super::finding::{Finding, Status};

const MIB: u64 = 1024 * 1024;

/// The memory of a node with an empty store.
const PROCESS_BYTES: u64 = 32 * MIB;

pub(super) fn size(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(MIB))
}

/// The node will run where etcd runs, so etcd's limit counts, not that of this command.
pub(super) fn memory(data_dir: &Path, survey: &Survey) -> Finding {
    let limit = process_with(&data_dir.join("member/snap/db"));
    judge_memory(survey.memory_bytes, limit.and_then(|id| memory_limit(Path::new("/"), &id)))
}

fn judge_memory(store_bytes: u64, limit: Option<u64>) -> Finding {
    let needed = (store_bytes + PROCESS_BYTES) * 100 / FIXED_MEMORY_PERCENT;
    let (status, limit) = match limit {
        Some(limit) if limit >= needed => (Status::Ok, format!("etcd may use {}", size(limit))),
        Some(limit) => {
            let remedy = "raise that limit, or compact etcd's history";
            (Status::Fail, format!("etcd may use only {}; {remedy}", size(limit)))
        }
        None => {
            let why = "etcd's limit is unknown, since its process is not found; run this while \
                etcd runs, as its user or as root";
            (Status::Unknown, why.to_owned())
        }
    };
    let found = format!("a node needs a limit of {} for this data, and {limit}", size(needed));
    Finding::new(status, "memory", found)
}

pub(super) fn disk(data_dir: &Path, survey: &Survey) -> Finding {
    let needed = survey.database_bytes;
    let (status, free) = match free_bytes(data_dir) {
        Ok(free) if free >= needed => (Status::Ok, format!("{} are free", size(free))),
        Ok(free) => (Status::Fail, format!("only {} MiB are free; make room", free / MIB)),
        Err(error) => (Status::Unknown, format!("the free space is unknown: {error}")),
    };
    Finding::new(status, "disk", format!("the conversion needs {}, and {free}", size(needed)))
}

/// The id of the process that has opened `database` for writing, also in another container.
fn process_with(database: &Path) -> Option<String> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    let wanted = identity(database)?;
    let has_it = |process: &fs::DirEntry| {
        let mut files = fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten();
        files.any(|file| {
            // The mode of the link is that in which the file was opened.
            fs::read_link(file.path()).is_ok_and(|target| target.ends_with("db"))
                && file.metadata().is_ok_and(|link| link.mode() & 0o200 != 0)
                && identity(&file.path()) == Some(wanted)
        })
    };
    fs::read_dir("/proc").ok()?.flatten().find(has_it)?.file_name().into_string().ok()
}

/// The least of the machine's memory and the limits of the control groups of the process `id`.
/// `None` also if one of its groups cannot be seen from here.
fn memory_limit(root: &Path, id: &str) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).ok();
    let machine = read(Path::new("proc/meminfo"))?;
    let machine = machine.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let mut limit = machine.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024;
    for line in read(&Path::new("proc").join(id).join("cgroup"))?.lines() {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, files): (_, &[&str]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => continue,
        };
        // A group outside this namespace.
        if group.starts_with("/..") {
            return None;
        }
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limits = files.iter().filter_map(|it| read(&Path::new(mount).join(group).join(it)));
            limit = limits.filter_map(|text| text.trim().parse().ok()).fold(limit, u64::min);
        }
    }
    Some(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_fits_only_under_a_limit_that_is_known_and_lets_the_node_accept_writes() {
        let status = |limit: Option<u64>| judge_memory(368 * MIB, limit.map(|it| it * MIB)).status;
        let found = [Some(1_000), Some(999), None].map(status);
        assert_eq!(found, [Status::Ok, Status::Fail, Status::Unknown]);
    }

    #[test]
    fn the_limit_is_that_of_etcds_control_group_or_of_one_above() {
        let root = tempfile::tempdir().expect("a directory");
        for (path, text) in [
            ("proc/meminfo", "MemTotal:  4096 kB\n"),
            ("proc/7/cgroup", "0::/pods/etcd\n"),
            ("proc/8/cgroup", "0::/\n"),
            ("proc/9/cgroup", "0::/../other\n"),
            ("sys/fs/cgroup/pods/etcd/memory.max", "max\n"),
            ("sys/fs/cgroup/pods/memory.max", "1000\n"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("has one")).expect("is made");
            fs::write(path, text).expect("is written");
        }
        let limits = ["7", "8", "9", "10"].map(|id| memory_limit(root.path(), id));
        assert_eq!(limits, [Some(1_000), Some(4_096 * 1024), None, None]);
    }
}
