//! An object store in a local folder, or in one that is mounted from elsewhere.
//!
//! An object is written under a temporary name, synced, and linked to its own name, which fails if
//! that name is taken. So an object is complete as soon as it has a name, and is never overwritten,
//! also when several machines share the folder over NFS.
//!
//! A listing descends only into the folders that can hold names after the wanted one, so its cost
//! depends on the page, not on the size of the archive.

use std::{
    fs::{self, DirEntry, File},
    io::{self, ErrorKind, Write},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;

use crate::{
    BoxFuture,
    error_class::ErrorClass,
    object_store::{OBJECT_PAGE_MAX, ObjectEntry, ObjectError, ObjectErrorKind, ObjectStore},
    scope::random_u64,
};

/// Temporary files begin with this, and objects never do.
const TEMPORARY_PREFIX: &str = ".";

/// How often a file is created again because its folder was removed concurrently.
const ATTEMPTS_MAX: usize = 3;

/// Objects as files below a folder.
#[derive(Debug, Clone)]
pub struct FolderObjects {
    folder: Arc<Path>,
    place: Arc<str>,
}

impl FolderObjects {
    /// Objects below `folder`, which is created with the first of them.
    #[must_use]
    pub fn new(folder: &Path) -> Self {
        Self { folder: folder.into(), place: format!("file://{}", folder.display()).into() }
    }

    /// Runs `work` on a thread that may block.
    fn blocking<'a, T: Send + 'static>(
        &'a self,
        work: impl FnOnce(&Path) -> Result<T, ObjectError> + Send + 'static,
    ) -> BoxFuture<'a, Result<T, ObjectError>> {
        let folder = Arc::clone(&self.folder);
        let working = tokio::task::spawn_blocking(move || work(&folder));
        Box::pin(async move {
            working.await.unwrap_or_else(|_stopped| {
                Err(ObjectError::new(ObjectErrorKind::OutcomeUnknown, "the process is stopping"))
            })
        })
    }
}

impl ObjectStore for FolderObjects {
    fn place(&self) -> &str {
        &self.place
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        let (name, number) = (name.to_owned(), random_u64());
        self.blocking(move |folder| create(&folder.join(name), number, &bytes))
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        let name = name.to_owned();
        self.blocking(move |folder| {
            let path = folder.join(name);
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
    ) -> BoxFuture<'a, Result<Vec<ObjectEntry>, ObjectError>> {
        let (prefix, after) = (prefix.to_owned(), after.to_owned());
        self.blocking(move |folder| {
            let mut found = Vec::new();
            let walk = Walk { folder, after: &after };
            walk.collect(&prefix, &mut found)
                .map_err(|error| failure("list", &folder.join(&prefix), &error))?;
            Ok(found)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        let name = name.to_owned();
        self.blocking(move |folder| {
            let path = folder.join(name);
            match fs::remove_file(&path) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                Err(error) => return Err(failure("delete", &path, &error)),
            }
            // Succeeds for the last object of a folder only.
            if let Some(parent) = path.parent().filter(|parent| *parent != folder) {
                let _ = fs::remove_dir(parent);
            }
            Ok(())
        })
    }
}

/// Writes a file that must not exist yet, durably.
fn create(path: &Path, number: u64, bytes: &[u8]) -> Result<(), ObjectError> {
    let failed = |error: io::Error| failure("write", path, &error);
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(failed(ErrorKind::InvalidInput.into()));
    };
    let name = name.to_string_lossy();
    let temporary = parent.join(format!("{TEMPORARY_PREFIX}{name}.{number:016x}"));
    let mut attempts = 0;
    loop {
        attempts += 1;
        let made = make_folder(parent).and_then(|()| write(&temporary, bytes));
        match made {
            Ok(()) => break,
            // A concurrent deletion removed the folder together with its last object.
            Err(error) if error.kind() == ErrorKind::NotFound && attempts < ATTEMPTS_MAX => {}
            Err(error) => {
                let _ = fs::remove_file(&temporary);
                return Err(failed(error));
            }
        }
    }
    let linked = fs::hard_link(&temporary, path);
    // A temporary file that is left behind is never listed.
    let _ = fs::remove_file(&temporary);
    linked.map_err(failed)?;
    sync_folder(parent).map_err(|error| {
        let why = format!("{} may not be durable: {error}", path.display());
        ObjectError::new(ObjectErrorKind::OutcomeUnknown, why)
    })
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create_new(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Creates a folder and those above it, durably.
fn make_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    let above = folder.parent().filter(|above| !above.as_os_str().is_empty());
    if let Some(above) = above {
        make_folder(above)?;
    }
    match fs::create_dir(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _made => sync_folder(above.unwrap_or_else(|| Path::new("."))),
    }
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// A listing in the order of whole names.
struct Walk<'a> {
    folder: &'a Path,
    after: &'a str,
}

impl Walk<'_> {
    /// Adds the objects whose names begin with `prefix`, the name of a folder.
    fn collect(&self, prefix: &str, found: &mut Vec<ObjectEntry>) -> io::Result<()> {
        let mut names = Vec::new();
        match fs::read_dir(self.folder.join(prefix)) {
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
                continue;
            }
            match fs::metadata(self.folder.join(&name)) {
                Ok(metadata) => found.push(ObjectEntry { name, bytes: metadata.len() }),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The name of a file, or of a folder with a trailing `/`, unless all its objects sort before
    /// the wanted names.
    fn name_of(&self, prefix: &str, entry: &DirEntry) -> io::Result<Option<String>> {
        let own = entry.file_name();
        let Some(own) = own.to_str().filter(|own| !own.starts_with(TEMPORARY_PREFIX)) else {
            return Ok(None);
        };
        let is_folder = entry.file_type()?.is_dir();
        let name = format!("{prefix}{own}{}", if is_folder { "/" } else { "" });
        let is_wanted =
            name.as_str() > self.after || is_folder && self.after.starts_with(name.as_str());
        Ok(is_wanted.then_some(name))
    }
}

fn failure(action: &str, path: &Path, error: &io::Error) -> ObjectError {
    let kind = match error.kind() {
        ErrorKind::AlreadyExists => ObjectErrorKind::AlreadyExists,
        ErrorKind::NotFound => ObjectErrorKind::NotFound,
        _ if ErrorClass::of(error) != ErrorClass::Permanent => ObjectErrorKind::Temporary,
        _ => ObjectErrorKind::Refused,
    };
    ObjectError::new(kind, format!("cannot {action} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryObjects;

    async fn fill(store: &dyn ObjectStore) {
        for name in ["a-b", "a/1/x", "a/1/y", "a/2/x", "b", "c/1"] {
            let bytes = Bytes::from_static(name.as_bytes());
            store.create(name, bytes).await.expect("it is new");
        }
    }

    async fn names(store: &dyn ObjectStore, prefix: &str, after: &str) -> Vec<String> {
        let listed = store.list(prefix, after).await.expect("it lists");
        listed.into_iter().map(|entry| entry.name).collect()
    }

    #[tokio::test]
    async fn a_folder_and_memory_list_the_same_names_in_the_same_order() {
        let folder = tempfile::tempdir().expect("a folder");
        let (memory, files) = (MemoryObjects::default(), FolderObjects::new(folder.path()));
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
    async fn an_object_is_created_once_and_read_as_it_was_written() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = FolderObjects::new(&folder.path().join("new"));
        store.create("a/b", Bytes::from_static(b"one")).await.expect("it is new");
        let again = store.create("a/b", Bytes::from_static(b"two")).await.expect_err("it is not");
        assert_eq!(again.kind, ObjectErrorKind::AlreadyExists);
        assert_eq!(store.get("a/b", 3).await.expect("it is there"), "one");
        let large = store.get("a/b", 2).await.expect_err("it is larger");
        assert_eq!(large.kind, ObjectErrorKind::Refused);
        let left = fs::read_dir(folder.path().join("new/a")).expect("a folder").count();
        assert_eq!(left, 1, "no temporary file is left");
        store.delete("a/b").await.expect("it goes");
        store.delete("a/b").await.expect("there is nothing to delete");
        let gone = store.get("a/b", 3).await.expect_err("it is gone");
        assert_eq!(gone.kind, ObjectErrorKind::NotFound);
    }
}
