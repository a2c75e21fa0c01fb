//! Changes of files as values, so that a test can stop after each.
//!
//! A step is durable before the next begins. What it creates belongs to the owner of the directory
//! around it, since root may run the way back for an etcd that has a user of its own.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, lchown},
    path::{Path, PathBuf},
};

/// The most bytes of a record.
const RECORD_BYTES_MAX: u64 = 64 * 1024;

/// One change. It is made once: the steps that remain follow from what is where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Creates or replaces a file as a whole.
    Write(PathBuf, Vec<u8>),
    /// The same with the content of the first file, which may be on another file system.
    Copy(PathBuf, PathBuf),
    MakeDirectory(PathBuf),
    Rename(PathBuf, PathBuf),
    /// The same for a file or a directory whose new place may be on another file system.
    Move(PathBuf, PathBuf),
    /// Removes a file, if it is there.
    Remove(PathBuf),
    /// Removes an empty directory.
    RemoveDirectory(PathBuf),
    Sync(PathBuf),
}

impl Step {
    pub(super) fn run(&self) -> io::Result<()> {
        let (Self::Write(path, _)
        | Self::Copy(_, path)
        | Self::MakeDirectory(path)
        | Self::Rename(path, _)
        | Self::Move(path, _)
        | Self::Remove(path)
        | Self::RemoveDirectory(path)
        | Self::Sync(path)) = self;
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        self.change().and_then(|()| sync(parent(path))).map_err(named)
    }

    fn change(&self) -> io::Result<()> {
        match self {
            Self::Write(path, bytes) => replace(path, &mut &bytes[..]),
            Self::Copy(from, to) => replace(to, &mut File::open(from)?),
            Self::MakeDirectory(path) => {
                DirBuilder::new().recursive(true).mode(0o700).create(path)?;
                inherit_owner(path)
            }
            Self::Rename(from, to) => fs::rename(from, to).and_then(|()| sync(parent(to))),
            Self::Move(from, to) => match fs::rename(from, to) {
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    move_by_copy(from, to)
                }
                renamed => renamed.and_then(|()| sync(parent(to))),
            },
            Self::Remove(path) => remove(path),
            Self::RemoveDirectory(path) => fs::remove_dir(path),
            Self::Sync(path) => sync(path),
        }
    }
}

pub(super) fn run(steps: &[Step]) -> io::Result<()> {
    steps.iter().try_for_each(Step::run)
}

pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Gives `path` to the owner of the directory around it, if this process may do that.
pub(super) fn inherit_owner(path: &Path) -> io::Result<()> {
    let (around, own) = (parent(path).metadata()?, path.metadata()?);
    if own.uid() == 0 && around.uid() != 0 {
        match lchown(path, Some(around.uid()), Some(around.gid())) {
            // Root in a container may lack the capability.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            changed => changed?,
        }
    }
    Ok(())
}

/// A path that cannot be examined is an error, and a link to nowhere exists.
pub(super) fn exists(path: &Path) -> io::Result<bool> {
    Ok(kind(path)?.is_some())
}

pub(super) fn is_file(path: &Path) -> io::Result<bool> {
    Ok(kind(path)?.is_some_and(|kind| kind.is_file()))
}

/// The sorted names in a directory; none if it is missing.
pub(super) fn names(directory: &Path) -> io::Result<Vec<String>> {
    if !exists(directory)? {
        return Ok(Vec::new());
    }
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().display().to_string());
    let mut names = fs::read_dir(directory)?.map(name).collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok(names)
}

pub(super) fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(RECORD_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn kind(path: &Path) -> io::Result<Option<fs::FileType>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match path.symlink_metadata() {
        Ok(found) => Ok(Some(found.file_type())),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Removes each file once its copy is durable, so a second call completes an interrupted one.
fn move_by_copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.symlink_metadata()?.is_dir() {
        return Step::Copy(from.into(), to.into()).run().and_then(|()| fs::remove_file(from));
    }
    Step::MakeDirectory(to.into()).run()?;
    names(from)?.iter().try_for_each(|name| move_by_copy(&from.join(name), &to.join(name)))?;
    fs::remove_dir(from)
}

fn replace(path: &Path, content: &mut impl Read) -> io::Result<()> {
    let temporary = path.with_added_extension("tmp");
    remove(&temporary)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    io::copy(content, &mut file)?;
    file.flush()?;
    inherit_owner(&temporary)?;
    file.sync_all()?;
    fs::rename(temporary, path)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::fence::tests::write;

    #[test]
    fn a_move_by_copy_completes_one_that_was_interrupted() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name| directory.path().join(name);
        for name in ["to/moved", "to/inner/left.tmp", "from/inner/left", "from/both", "to/both"] {
            write(&path(name), name);
        }
        move_by_copy(&path("from"), &path("to")).expect("moves");
        let found = ["to/moved", "to/inner/left", "to/both"].map(|it| fs::read(path(it)).ok());
        assert_eq!(found, ["to/moved", "from/inner/left", "from/both"].map(|it| Some(it.into())));
        assert_eq!(names(&path("to/inner")).expect("lists"), ["left"]);
        assert!(!path("from").exists());
    }
}
