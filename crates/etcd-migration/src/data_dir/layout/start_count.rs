//! Notices an older copy of `member` that was laid over a newer one.
//!
//! Every start gives log and vote new names, so such a copy replaces none of them, and the restore
//! would have no effect. The number of starts is therefore kept twice: in a file, which the copy
//! overwrites, and in the name of another, which stays. The opposite, a newer copy over an older one,
//! is how incremental backups are made, and is sound.

use std::{io, path::Path};

use crate::data_dir::steps::{self, Step};

pub(super) const NAME: &str = "start-count";

/// The numbers in the names, in ascending order, and that in the file.
fn read(node_dir: &Path) -> io::Result<(Vec<u64>, Option<u64>)> {
    let number = |name: &String| name.strip_prefix(NAME)?.strip_prefix('-')?.parse().ok();
    let mut named: Vec<u64> = steps::names(node_dir)?.iter().filter_map(number).collect();
    named.sort_unstable();
    let bytes = steps::read_small(&node_dir.join(NAME)).unwrap_or_default();
    Ok((named, String::from_utf8_lossy(&bytes).trim().parse().ok()))
}

pub(super) fn is_overlaid(node_dir: &Path) -> io::Result<bool> {
    let (named, stored) = read(node_dir)?;
    Ok(stored.is_some_and(|stored| named.last() > Some(&stored)))
}

/// The file goes first, so that an interruption never looks like an older copy.
pub(super) fn steps_to_count(node_dir: &Path) -> io::Result<Vec<Step>> {
    let (named, stored) = read(node_dir)?;
    let next = named.last().copied().max(stored).unwrap_or(0).saturating_add(1);
    let path = |number| node_dir.join(format!("{NAME}-{number}"));
    let mut steps = vec![Step::Write(node_dir.join(NAME), format!("{next}\n").into_bytes())];
    steps.push(Step::Write(path(next), Vec::new()));
    steps.extend(named.into_iter().filter(|old| *old != next).map(path).map(Step::Remove));
    Ok(steps)
}
