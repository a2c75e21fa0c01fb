//! Puts the files of a new cluster in the place of a node's files, within its data directory.
//!
//! The directory may be a mount point and hold files of others, so it cannot be renamed. The new
//! cluster is written into a subdirectory instead, and the files are exchanged in two steps. The
//! subdirectory's name says which step is due, so any later start completes an interrupted exchange:
//!
//! 1. `forced-new`: the node's files move to `before-forced-N`, where they stay.
//! 2. `forced-moving`: the new files move up.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use mainstay_storage::{
    NODE_RECORD_FILE as RECORD,
    entry_names::{BEFORE_FORCED_PREFIX, FORCED_MARKER, FORCED_MOVING_DIR, FORCED_NEW_DIR},
    is_node_file,
};
use mainstay_world::DirectoryForOwner;
use tracing::info;

use crate::{directory_sync::sync_parent, offline::owner_for};

/// The most directories with earlier files.
const BEFORE_MAX: u32 = 1_000;

/// Where the new cluster has to be for the exchange to begin.
pub(crate) fn staging_directory(data_dir: &Path) -> PathBuf {
    data_dir.join(FORCED_NEW_DIR)
}

/// Does what remains of the exchange, if one has begun.
pub(crate) fn complete(data_dir: &Path) -> io::Result<()> {
    let (written, moving) = (data_dir.join(FORCED_NEW_DIR), data_dir.join(FORCED_MOVING_DIR));
    if written.try_exists()? {
        let before = before_directory(data_dir)?;
        if !before.try_exists()? {
            DirectoryForOwner::create(&before, owner_for(data_dir, None))?.give_to_owner()?;
        }
        sync_parent(&before)?;
        move_node_files(data_dir, &before)?;
        fs::rename(&written, &moving)?;
        sync_parent(&moving)?;
        info!("the node's earlier files stay in {BEFORE_FORCED_PREFIX}* until you delete them");
    }
    if moving.try_exists()? {
        move_node_files(&moving, data_dir)?;
        mark(data_dir)?;
        fs::remove_dir_all(&moving)?;
        sync_parent(&moving)?;
    }
    Ok(())
}

/// The first directory for earlier files without a complete set of them.
fn before_directory(data_dir: &Path) -> io::Result<PathBuf> {
    for path in
        (1..=BEFORE_MAX).map(|number| data_dir.join(format!("{BEFORE_FORCED_PREFIX}{number}")))
    {
        if !path.join(RECORD).try_exists()? {
            return Ok(path);
        }
    }
    Err(io::Error::other(format!("there are too many directories {BEFORE_FORCED_PREFIX}*")))
}

/// Moves the files of a node durably, the record last.
fn move_node_files(from: &Path, to: &Path) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if is_node_file(&name) {
            names.push(name);
        }
    }
    names.sort_by_key(|name| name == RECORD);
    for name in names {
        fs::rename(from.join(&name), to.join(&name))?;
    }
    sync_parent(&to.join(RECORD))?;
    sync_parent(&from.join(RECORD))
}

/// Records that the node has been made the only member of a new cluster.
pub(crate) fn mark(data_dir: &Path) -> io::Result<()> {
    let marker = data_dir.join(FORCED_MARKER);
    // One that root has made may not be writable for the node.
    if !marker.try_exists()? {
        fs::write(&marker, "")?;
    }
    sync_parent(&marker)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const FILES: [&str; 3] = ["log-00000000000000000001", "vote-00000000000000000001", RECORD];

    /// The content of all files below `directory`, by their relative paths.
    fn contents(directory: &Path) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for entry in fs::read_dir(directory).expect("lists").flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() {
                let inner = contents(&entry.path()).into_iter();
                all.extend(inner.map(|(path, text)| (format!("{name}/{path}"), text)));
            } else {
                all.insert(name, fs::read_to_string(entry.path()).expect("reads"));
            }
        }
        all
    }

    #[test]
    fn an_exchange_is_completed_wherever_it_was_interrupted() {
        let mut renames: Vec<_> =
            FILES.map(|name| (name.to_owned(), format!("{BEFORE_FORCED_PREFIX}2/{name}"))).into();
        renames.push((FORCED_NEW_DIR.to_owned(), FORCED_MOVING_DIR.to_owned()));
        renames.extend(FILES.map(|name| (format!("{FORCED_MOVING_DIR}/{name}"), name.to_owned())));
        for done in 0..=renames.len() {
            let directory = tempfile::tempdir().expect("a directory");
            let data_dir = directory.path();
            let mut wanted = BTreeMap::from([(FORCED_MARKER.to_owned(), String::new())]);
            let mut write = |path: &str, text: &str, ends_at: &str| {
                let path = data_dir.join(path);
                fs::create_dir_all(path.parent().expect("has one")).expect("is made");
                fs::write(path, text).expect("is written");
                wanted.insert(ends_at.to_owned(), text.to_owned());
            };
            for name in FILES {
                write(name, "old", &format!("{BEFORE_FORCED_PREFIX}2/{name}"));
                write(&format!("{FORCED_NEW_DIR}/{name}"), "new", name);
            }
            for stays in [
                "LOCK",
                "secret.key",
                "log-config.yaml",
                "member/snap/db",
                "before-forced-1/folder",
            ] {
                write(stays, "stays", stays);
            }
            fs::create_dir(data_dir.join(format!("{BEFORE_FORCED_PREFIX}2"))).expect("is made");
            for (from, to) in &renames[..done] {
                fs::rename(data_dir.join(from), data_dir.join(to)).expect("is moved");
            }
            for _start in 0..2 {
                complete(data_dir).expect("completes");
                assert_eq!(contents(data_dir), wanted, "after {done} renames");
            }
        }
    }
}
