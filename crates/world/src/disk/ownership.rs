//! Who owns a data directory.
//!
//! An operator runs `recover` and `restore` as root, while the node runs as a user of its own. So a new
//! directory is given to that user, and a node checks at its start that it can use its files.

use std::{
    fmt, fs, io,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    path::Path,
};

use rustix::{
    fs::{Access, AtFlags, CWD, Dir, Gid, Mode, OFlags, Uid, accessat, chownat, open},
    io::Errno,
    process::{getegid, geteuid},
};

use super::data_dir_lock::{DataDirError, create_private};

/// The user and the group of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    /// The owner of `path`, or of the nearest directory above it that exists.
    #[must_use]
    pub fn of_nearest(path: &Path) -> Option<Self> {
        let path = std::path::absolute(path).ok()?;
        let found = path.ancestors().find_map(|path| fs::metadata(path).ok())?;
        Some(Self { user: found.uid(), group: found.gid() })
    }

    /// The owner of the files that this process creates.
    #[must_use]
    pub fn of_process() -> Self {
        Self { user: geteuid().as_raw(), group: getegid().as_raw() }
    }

    /// Whether the user is root.
    #[must_use]
    pub const fn is_root(self) -> bool {
        self.user == 0
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.user {
            0 => formatter.write_str("root"),
            user => write!(formatter, "the user with the id {user}"),
        }
    }
}

/// A directory that this process has created, and will give to another user when it has filled it.
///
/// It is held open, because that user may own the directory around it. A change of owners by path
/// could then be redirected to other files.
#[derive(Debug)]
pub struct DirectoryForOwner {
    handle: OwnedFd,
    owner: Option<Owner>,
}

impl DirectoryForOwner {
    /// Creates `path`, which must not have any content. Missing parents are created, too, and are given
    /// to `owner` immediately.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn create(path: &Path, owner: Option<Owner>) -> io::Result<Self> {
        let is_missing = |parent: &&Path| !parent.as_os_str().is_empty() && !parent.exists();
        if let Some(parent) = path.parent().filter(is_missing) {
            Self::create(parent, owner)?.give_to_owner()?;
        }
        create_private(path)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = Self { handle: open(path, flags, Mode::empty())?, owner };
        if directory.names()?.is_empty() {
            Ok(directory)
        } else {
            Err(io::ErrorKind::DirectoryNotEmpty.into())
        }
    }

    /// Gives the directory and the files in it to the owner. Does nothing if this process may not do
    /// that.
    ///
    /// # Errors
    /// Any other error of the operating system.
    pub fn give_to_owner(&self) -> io::Result<()> {
        let Some(Owner { user, group }) = self.owner else { return Ok(()) };
        let (user, group) = (Some(Uid::from_raw(user)), Some(Gid::from_raw(group)));
        for name in self.names()?.into_iter().chain([c".".to_owned()]) {
            match chownat(&self.handle, &name, user, group, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::PERM) => return Ok(()),
                changed => changed?,
            }
        }
        Ok(())
    }

    fn names(&self) -> io::Result<Vec<std::ffi::CString>> {
        let entries = Dir::read_from(&self.handle)?;
        let mut names = entries
            .map(|entry| Ok(entry?.file_name().to_owned()))
            .collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| ![c".", c".."].contains(&name.as_c_str()));
        Ok(names)
    }
}

/// Checks that this process may create files in `directory`, and read those for which `is_needed`
/// holds. Every other kind of failure is left to the code that opens them.
///
/// # Errors
/// [`DataDirError::NotWritable`], whose cause names the owner and the remedy.
pub fn check_access(
    directory: &Path,
    is_needed: impl Fn(&str) -> bool,
) -> Result<(), DataDirError> {
    let refuse_if_denied = |path: &Path, access| match accessat(CWD, path, access, AtFlags::EACCESS)
    {
        Err(Errno::ACCESS) => Err(DataDirError::NotWritable {
            path: directory.to_path_buf(),
            source: io::Error::new(io::ErrorKind::PermissionDenied, why_denied(directory, path)),
        }),
        Ok(()) | Err(_) => Ok(()),
    };
    if directory.is_file() {
        return Ok(());
    }
    refuse_if_denied(directory, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK)?;
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(&is_needed) {
            refuse_if_denied(&entry.path(), Access::READ_OK)?;
        }
    }
    Ok(())
}

/// Why this process is denied access to `path`, which is `directory` or a file in it.
fn why_denied(directory: &Path, path: &Path) -> String {
    // If a directory above is closed to this user, that one is the cause.
    let closed = path.ancestors().find(|path| path.exists()).unwrap_or(path);
    let to_change = if closed.starts_with(directory) { directory } else { closed }.display();
    let process = Owner::of_process();
    match Owner::of_nearest(closed).filter(|owner| owner.user != process.user) {
        Some(owner) if closed.starts_with(directory) => format!(
            "{} belongs to {owner}, but the node runs as {process}. Nothing was changed. As root, run \
             chown -R {}:{} {to_change}",
            closed.display(),
            process.user,
            process.group,
        ),
        Some(owner) => format!(
            "the node runs as {process} and may not enter {to_change}, which belongs to {owner}. \
             Nothing was changed. Give that user access to it"
        ),
        None => format!(
            "the permissions of {} exclude its owner. Nothing was changed. Run chmod -R u+rwX {to_change}",
            closed.display()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_created_with_its_parents_but_one_with_content_is_refused() {
        let around = tempfile::tempdir().expect("a directory");
        let path = around.path().join("state/n1");
        let created = DirectoryForOwner::create(&path, Some(Owner::of_process())).expect("is new");
        fs::write(path.join("file"), "").expect("is written");
        created.give_to_owner().expect("it is ours already");
        assert_eq!(Owner::of_nearest(&path.join("missing/deeper")), Some(Owner::of_process()));
        let refused = DirectoryForOwner::create(&path, None).expect_err("it has a file");
        assert_eq!(refused.kind(), io::ErrorKind::DirectoryNotEmpty);
    }

    #[test]
    fn a_link_in_place_of_the_directory_is_not_followed() {
        let around = tempfile::tempdir().expect("a directory");
        fs::create_dir(around.path().join("other")).expect("is made");
        std::os::unix::fs::symlink("other", around.path().join("n1")).expect("is linked");
        assert!(DirectoryForOwner::create(&around.path().join("n1"), None).is_err());
    }
}
