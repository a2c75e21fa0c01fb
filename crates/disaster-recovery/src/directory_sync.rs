//! Makes the creation, renaming or removal of a file durable, outside a running node.

use std::{fs, io, path::Path};

/// Syncs the directory around `path`, which makes its creation or renaming durable.
#[expect(clippy::disallowed_types, reason = "offline commands are never simulated")]
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    fs::File::open(parent.unwrap_or_else(|| Path::new(".")))?.sync_all()
}
