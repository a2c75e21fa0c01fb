//! Finds the processes below a process, from `/proc`. On systems without it, none are found.

use std::{collections::BTreeMap, fs, path::Path};

/// The children of process `root`, their children and so on; parents come first. The processes in
/// `except` and their descendants are left out.
pub fn descendants(root: u32, except: &[u32]) -> Vec<u32> {
    let mut children = children_by_parent();
    let mut tree = vec![root];
    let mut next = 0;
    while let Some(parent) = tree.get(next) {
        let found = children.remove(parent).unwrap_or_default();
        tree.extend(found.into_iter().filter(|child| !except.contains(child)));
        next += 1;
    }
    tree.split_off(1)
}

fn children_by_parent() -> BTreeMap<u32, Vec<u32>> {
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    // In the `/proc` of another PID namespace, the same numbers mean other processes.
    let own = std::process::id().to_string();
    if !fs::read_link("/proc/self").is_ok_and(|link| link == Path::new(&own)) {
        return children;
    }
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        // A process may end at any moment.
        if let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok())
            && let Ok(stat) = fs::read(entry.path().join("stat"))
            && let Some(parent) = parent_in(&String::from_utf8_lossy(&stat))
        {
            children.entry(parent).or_default().push(pid);
        }
    }
    children
}

fn parent_in(stat: &str) -> Option<u32> {
    // The second field is the program's name in parentheses, which may contain any character.
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_program_cannot_pose_as_its_parent() {
        assert_eq!(parent_in("7 (a) S 1 (b) S 42 7 7 0 -1"), Some(42));
        assert_eq!((parent_in(""), parent_in("7 (a) S")), (None, None));
    }
}
