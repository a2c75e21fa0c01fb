//! An object store in a local directory, or in one that is mounted from elsewhere.
//!
//! An object is written under a temporary name, synced, and linked to its own name, which fails if
//! that name is taken. So an object is complete as soon as it has a name, and is never overwritten,
//! also when several machines share the directory over NFS.
//!
//! A listing descends only into the directories that can hold names after the wanted one, so its
//! cost depends on the page, not on the size of the archive.
//!
//! A mount point without its file system looks like an empty directory, so calls fail while the
//! directory is empty and on another device than before. A node keeps that device in a file, because it
//! may start before the mount. New files and directories are for their owner only.

use std::{
    fs::{self, DirBuilder, DirEntry, File},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tracing::warn;

use crate::{
    BoxFuture,
    disk::data_dir_lock::{DIRECTORY_MODE, FILE_MODE},
    error_class::{ErrorClass, is_file_server_outage},
    object_store::{OBJECT_PAGE_MAX, ObjectError, ObjectErrorKind, ObjectStore},
    scope::random_u64,
};

/// Temporary files begin with this, and objects never do.
const TEMPORARY_PREFIX: &str = ".";

/// The directory at the top of a file system that only root can read.
const LOST_AND_FOUND: &str = "lost+found";

/// How often a file is created again because its directory was removed concurrently.
const ATTEMPTS_MAX: usize = 3;

/// Objects as files below a directory.
#[derive(Debug, Clone)]
pub struct FileSystemObjectStore {
    directory: Arc<Path>,
    place: Arc<str>,
    mount: Arc<MountGuard>,
}

/// The device on which the directory was last seen with content.
#[derive(Debug, Default)]
struct MountGuard {
    device: Mutex<Option<u64>>,
    /// The file that keeps it for the next process: the number, a space and the directory, as one line.
    record: Option<PathBuf>,
}

impl MountGuard {
    /// Begins with the device in `record`, if that is about `directory`.
    fn recorded_in(record: PathBuf, directory: &Path) -> Self {
        let text = fs::read_to_string(&record).unwrap_or_default();
        let device = text.strip_suffix(&Self::record_end(directory)).and_then(|it| it.parse().ok());
        Self { device: Mutex::new(device), record: Some(record) }
    }

    fn record_end(directory: &Path) -> String {
        format!(" {}\n", directory.components().as_path().display())
    }

    fn note(&self, device: u64, directory: &Path) {
        let mut seen = self.device.lock();
        let is_new = seen.replace(device) != Some(device);
        let Some(record) = self.record.as_ref().filter(|_record| is_new) else { return };
        // A torn record counts as none, and is written again at the next start.
        let _absent = fs::remove_file(record);
        let text = format!("{device}{}", Self::record_end(directory));
        if let Err(error) = write(record, text.as_bytes()) {
            // The archive must go on working while the node's own disk is full or has failed.
            warn!(%error, file = %record.display(), "the archive's file system cannot be recorded");
        }
    }

    /// Fails if the file system that held `directory` is no longer mounted. One that is mounted
    /// again may have a new device number, and is recognised by its content.
    fn check(&self, directory: &Path) -> Result<(), ObjectError> {
        let mut around = directory.ancestors().map(fs::metadata);
        let nearest =
            around.find(|found| !found.as_ref().is_err_and(|it| it.kind() == ErrorKind::NotFound));
        let Some(nearest) = nearest else { return Ok(()) };
        let device = nearest.map_err(|error| failure("read", directory, &error))?.dev();
        let before = *self.device.lock();
        if before == Some(device) {
            return Ok(());
        }
        if fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
            self.note(device, directory);
        } else if before.is_some() {
            let why = format!(
                "{0} is empty and on another file system than before: mount that again. To begin a \
                 new archive there, without the earlier backups, create the file {0}/.new-archive",
                directory.display()
            );
            return Err(ObjectError::new(ObjectErrorKind::Temporary, why));
        }
        Ok(())
    }
}

impl FileSystemObjectStore {
    /// Objects below `directory`, which is created with the first of them.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let place = format!("file://{}", directory.display()).into();
        Self { directory: directory.into(), place, mount: Arc::default() }
    }

    /// Keeps in the file `record` on which file system the directory was, so that a missing mount is
    /// noticed after a restart too.
    #[must_use]
    pub fn with_mount_record(self, record: Option<PathBuf>) -> Self {
        let Some(record) = record else { return self };
        Self { mount: Arc::new(MountGuard::recorded_in(record, &self.directory)), ..self }
    }

    /// Runs `work` on a thread that may block.
    fn blocking<'a, T: Send + 'static>(
        &'a self,
        work: impl FnOnce(&Path) -> Result<T, ObjectError> + Send + 'static,
    ) -> BoxFuture<'a, Result<T, ObjectError>> {
        let (directory, mount) = (Arc::clone(&self.directory), Arc::clone(&self.mount));
        let working = tokio::task::spawn_blocking(move || {
            mount.check(&directory)?;
            work(&directory)
        });
        Box::pin(async move {
            working.await.unwrap_or_else(|_stopped| {
                Err(ObjectError::new(ObjectErrorKind::OutcomeUnknown, "the process is stopping"))
            })
        })
    }
}

impl ObjectStore for FileSystemObjectStore {
    fn location(&self) -> &str {
        &self.place
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        let (name, number) = (name.to_owned(), random_u64());
        self.blocking(move |directory| create(&directory.join(name), number, &bytes))
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        let name = name.to_owned();
        self.blocking(move |directory| {
            let path = directory.join(name);
            let failed = |error| failure("read", &path, &error);
            let len = fs::metadata(&path).map_err(failed)?.len();
            if len > bytes_max as u64 {
                let why = format!("{} has {len} bytes, more than {bytes_max}", path.display());
                return Err(ObjectError::new(ObjectErrorKind::Refused, why));
            }
            fs::read(&path).map(Bytes::from).map_err(failed)
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, ObjectError>> {
        let (prefix, after) = (prefix.to_owned(), after.to_owned());
        self.blocking(move |directory| {
            let mut found = Vec::new();
            let walk = SortedListing { directory, after: &after };
            walk.collect(&prefix, &mut found)
                .map_err(|error| failure("list", &directory.join(&prefix), &error))?;
            Ok(found)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        let name = name.to_owned();
        self.blocking(move |directory| {
            let path = directory.join(name);
            match fs::remove_file(&path) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                Err(error) => return Err(failure("delete", &path, &error)),
            }
            // Succeeds for the last object of a directory only.
            if let Some(parent) = path.parent().filter(|parent| *parent != directory) {
                let _ = fs::remove_dir(parent);
            }
            Ok(())
        })
    }
}

/// Writes a file that must not exist yet, durably.
fn create(path: &Path, number: u64, bytes: &[u8]) -> Result<(), ObjectError> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(failure("write", path, &ErrorKind::InvalidInput.into()));
    };
    let name = name.to_string_lossy();
    let temporary = parent.join(format!("{TEMPORARY_PREFIX}{name}.{number:016x}"));
    let mut attempts = 0;
    loop {
        attempts += 1;
        let made = make_directory(parent).and_then(|()| write(&temporary, bytes));
        match made {
            Ok(()) => break,
            // A concurrent deletion removed the directory together with its last object.
            Err(error) if error.kind() == ErrorKind::NotFound && attempts < ATTEMPTS_MAX => {}
            Err(error) => {
                let _ = fs::remove_file(&temporary);
                return Err(failure_before_link(path, &error));
            }
        }
    }
    let linked = fs::hard_link(&temporary, path);
    // A temporary file that is left behind is never listed.
    let _ = fs::remove_file(&temporary);
    linked.map_err(|error| failure_of_link(path, &error))?;
    sync_directory(parent).map_err(|error| {
        let why = format!("{} may not be durable: {error}", path.display());
        ObjectError::new(ObjectErrorKind::OutcomeUnknown, why)
    })
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(FILE_MODE).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Creates a directory and those above it, durably.
fn make_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    let above = directory.parent().filter(|above| !above.as_os_str().is_empty());
    if let Some(above) = above {
        make_directory(above)?;
    }
    match DirBuilder::new().mode(DIRECTORY_MODE).create(directory) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _made => sync_directory(above.unwrap_or_else(|| Path::new("."))),
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// A listing in the order of whole names.
struct SortedListing<'a> {
    directory: &'a Path,
    after: &'a str,
}

impl SortedListing<'_> {
    /// Adds the objects whose names begin with `prefix`, the name of a directory.
    fn collect(&self, prefix: &str, found: &mut Vec<String>) -> io::Result<()> {
        let mut names = Vec::new();
        match fs::read_dir(self.directory.join(prefix)) {
            Ok(entries) => {
                for entry in entries {
                    names.extend(self.name_of(prefix, &entry?)?);
                }
            }
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        }
        names.sort_unstable();
        for name in names {
            if found.len() == OBJECT_PAGE_MAX {
                break;
            }
            if name.ends_with('/') {
                self.collect(&name, found)?;
            } else {
                found.push(name);
            }
        }
        Ok(())
    }

    /// The name of a file, or of a directory with a trailing `/`, unless all its objects sort before
    /// the wanted names.
    fn name_of(&self, prefix: &str, entry: &DirEntry) -> io::Result<Option<String>> {
        let own = entry.file_name();
        let is_listed = |own: &&str| !own.starts_with(TEMPORARY_PREFIX) && *own != LOST_AND_FOUND;
        let Some(own) = own.to_str().filter(is_listed) else {
            return Ok(None);
        };
        let is_directory = entry.file_type()?.is_dir();
        let name = format!("{prefix}{own}{}", if is_directory { "/" } else { "" });
        let is_wanted =
            name.as_str() > self.after || is_directory && self.after.starts_with(name.as_str());
        Ok(is_wanted.then_some(name))
    }
}

fn failure(action: &str, path: &Path, error: &io::Error) -> ObjectError {
    let kind = match error.kind() {
        ErrorKind::AlreadyExists => ObjectErrorKind::AlreadyExists,
        ErrorKind::NotFound => ObjectErrorKind::NotFound,
        _ if ErrorClass::of(error) != ErrorClass::Permanent => ObjectErrorKind::Temporary,
        _ if is_file_server_outage(error) => ObjectErrorKind::Temporary,
        _ => ObjectErrorKind::Refused,
    };
    ObjectError::new(kind, format!("cannot {action} {}: {error}", path.display()))
}

/// The error of writing the temporary file, which says nothing about the object: NFS reports a file
/// as existing when it repeats the request that created it.
fn failure_before_link(path: &Path, error: &io::Error) -> ObjectError {
    let mut failed = failure("write", path, error);
    if matches!(failed.kind, ObjectErrorKind::AlreadyExists | ObjectErrorKind::NotFound) {
        failed.kind = ObjectErrorKind::Temporary;
    }
    failed
}

/// The error of giving the object its name. A server that did not respond may have done it.
fn failure_of_link(path: &Path, error: &io::Error) -> ObjectError {
    let mut failed = failure("make the hard link", path, error);
    if is_file_server_outage(error) || failed.kind == ObjectErrorKind::NotFound {
        failed.kind = ObjectErrorKind::OutcomeUnknown;
    }
    failed
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;
    use crate::MemoryObjectStore;

    async fn fill(store: &dyn ObjectStore) {
        for name in ["a-b", "a/1/x", "a/1/y", "a/2/x", "b", "c/1"] {
            let bytes = Bytes::from_static(name.as_bytes());
            store.create(name, bytes).await.expect("it is new");
        }
    }

    async fn names(store: &dyn ObjectStore, prefix: &str, after: &str) -> Vec<String> {
        store.list(prefix, after).await.expect("it lists")
    }

    #[tokio::test]
    async fn a_directory_and_memory_list_the_same_names_in_the_same_order() {
        let directory = tempfile::tempdir().expect("a directory");
        let (memory, files) =
            (MemoryObjectStore::default(), FileSystemObjectStore::new(directory.path()));
        assert_eq!(names(&files, "", "").await, [""; 0], "nothing is there yet");
        fill(&memory).await;
        fill(&files).await;
        assert_eq!(names(&files, "", "").await, memory.names());
        for prefix in ["", "a/", "a/1/", "c/", "d/"] {
            for after in ["", "a", "a-b", "a/", "a/1/x", "a/1/xx", "a/1/z", "a/2/", "b", "c/1"] {
                let after = if after.starts_with(prefix) { after } else { "" };
                let expected = names(&memory, prefix, after).await;
                assert_eq!(names(&files, prefix, after).await, expected, "{prefix:?} {after:?}");
            }
        }
    }

    #[tokio::test]
    async fn objects_and_their_directories_are_for_their_owner_only() {
        let root = tempfile::tempdir().expect("a directory");
        fill(&FileSystemObjectStore::new(&root.path().join("new"))).await;
        let mode = |name| fs::metadata(root.path().join(name)).expect("is there").mode() & 0o777;
        assert_eq!(
            ["new", "new/a", "new/a/1", "new/a/1/x"].map(mode),
            [0o700, 0o700, 0o700, 0o600]
        );
    }

    #[tokio::test]
    async fn the_directory_that_a_file_system_keeps_for_root_is_not_entered() {
        let root = tempfile::tempdir().expect("a directory");
        let store = FileSystemObjectStore::new(root.path());
        store.create("lost+found/1", Bytes::from_static(b"1")).await.expect("it is new");
        assert_eq!(names(&store, "", "").await, [""; 0]);
    }

    #[tokio::test]
    async fn nothing_is_written_to_a_mount_point_whose_file_system_is_gone() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("archive");
        let store = FileSystemObjectStore::new(&directory);
        let change_device = || *store.mount.device.lock().as_mut().expect("was seen") ^= 1;
        let create = || store.create("a", Bytes::from_static(b"1"));
        fill(&store).await;
        change_device();
        assert_eq!(names(&store, "c/", "").await, ["c/1"], "mounted again, with its content");
        fs::remove_dir_all(&directory).expect("is removed");
        create().await.expect("an emptied directory on the same device is filled again");

        fs::remove_dir_all(&directory).expect("is removed");
        change_device();
        let error = create().await.expect_err("it is not mounted");
        assert!(error.is_retryable() && error.why.contains("mount that again"), "{error}");
        store.list("", "").await.expect_err("it does not count as empty");
        assert!(!directory.exists());
    }

    #[tokio::test]
    async fn the_file_system_of_a_directory_is_remembered_across_a_restart() {
        let root = tempfile::tempdir().expect("a directory");
        let (directory, record) = (root.path().join("archive"), root.path().join("record"));
        let start =
            |path: &Path| FileSystemObjectStore::new(path).with_mount_record(Some(record.clone()));
        fill(&start(&directory)).await;
        let device = fs::metadata(&directory).expect("is there").dev();
        let golden = |device| format!("{device} {}\n", directory.display());
        assert_eq!(fs::read_to_string(&record).expect("is written"), golden(device));
        fs::remove_dir_all(&directory).expect("is removed");
        assert_eq!(names(&start(&directory), "", "").await, [""; 0], "only emptied");

        fs::write(&record, golden(device ^ 1)).expect("is written");
        assert_eq!(names(&start(&root.path().join("other")), "", "").await, [""; 0]);
        let store = start(&directory.join(""));
        let error = store.list("", "").await.expect_err("it is not mounted");
        assert!(error.is_retryable() && error.why.contains(".new-archive"), "{error}");
        fs::create_dir(&directory).expect("is made");
        fs::write(directory.join(".new-archive"), "").expect("is written");
        assert_eq!(names(&store, "", "").await, [""; 0]);
        assert_eq!(fs::read_to_string(&record).expect("is written"), golden(device));
    }

    #[test]
    fn the_errors_of_a_lost_file_server_may_pass_and_never_prove_an_object() {
        let path = Path::new("a");
        for errno in [Errno::STALE, Errno::IO, Errno::TIMEDOUT] {
            assert_eq!(failure("read", path, &errno.into()).kind, ObjectErrorKind::Temporary);
            assert_eq!(failure_of_link(path, &errno.into()).kind, ObjectErrorKind::OutcomeUnknown);
        }
        let exists = Errno::EXIST.into();
        assert_eq!(failure_before_link(path, &exists).kind, ObjectErrorKind::Temporary);
        assert_eq!(failure("read", path, &Errno::ACCESS.into()).kind, ObjectErrorKind::Refused);
    }

    #[tokio::test]
    async fn an_object_is_created_once_and_read_as_it_was_written() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = FileSystemObjectStore::new(&directory.path().join("new"));
        store.create("a/b", Bytes::from_static(b"one")).await.expect("it is new");
        let again = store.create("a/b", Bytes::from_static(b"two")).await.expect_err("it is not");
        assert_eq!(again.kind, ObjectErrorKind::AlreadyExists);
        assert_eq!(store.get("a/b", 3).await.expect("it is there"), "one");
        let large = store.get("a/b", 2).await.expect_err("it is larger");
        assert_eq!(large.kind, ObjectErrorKind::Refused);
        let left = fs::read_dir(directory.path().join("new/a")).expect("a directory").count();
        assert_eq!(left, 1, "no temporary file is left");
        store.delete("a/b").await.expect("it goes");
        store.delete("a/b").await.expect("there is nothing to delete");
        let gone = store.get("a/b", 3).await.expect_err("it is gone");
        assert_eq!(gone.kind, ObjectErrorKind::NotFound);
    }
}
