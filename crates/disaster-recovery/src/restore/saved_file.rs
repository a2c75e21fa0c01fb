//! Reads a snapshot that was saved to a file: one of this program, clear or encrypted, or a
//! database file of etcd.

#![expect(clippy::disallowed_types, reason = "offline commands are never simulated")]

use std::{
    fs::File,
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_kv::{RestoreError, SnapshotPosition, Store, StoreRestorer};
use mainstay_replica::versions::{UnsupportedFormat, Versions};
use mainstay_storage::LogPosition;
use mainstay_world as world;

use crate::{
    DecryptError, Decryptor, Digest, ENCRYPTED_HEAD_LEN, ENCRYPTED_SNAPSHOT_MAGIC, EncryptionKeys,
    KeyId, ProgressReporter, SNAPSHOT_FILE_MAGIC, SnapshotFileError, SnapshotFileHead,
    SnapshotFilePart, SnapshotFileReader, restore::scratch::ValueScratch,
};

/// The file is read in pieces of this size.
const PIECE_BYTES: usize = 1024 * 1024;

/// The kind of a saved file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavedFileKind {
    /// Written by `mainstay snapshot save`.
    Mainstay,
    /// Written by etcd.
    Etcd {
        /// Whether it had the hash that `etcdctl` appends. Otherwise damage may go unnoticed.
        had_hash: bool,
        /// Whether authentication was enabled in etcd; it is then enabled in the new cluster, too.
        had_authentication: bool,
    },
}

/// A file that cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum SavedFileError {
    /// The file cannot be read.
    #[error("{} cannot be read", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// Neither a snapshot of this program nor of etcd.
    #[error(
        "{} is no snapshot: give a file of `mainstay snapshot save` or `etcdctl snapshot save`, or \
         the URL or directory of an archive",
        path.display()
    )]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// The status was requested for a file that is not a snapshot of this program.
    #[error(
        "{} is not a file of `mainstay snapshot save`; `mainstay restore --from FILE --dry-run` \
         verifies those of etcd",
        path.display()
    )]
    NotOurs {
        /// The file.
        path: PathBuf,
    },
    /// A damaged or incomplete snapshot.
    #[error("{} cannot be restored: {fault}; use another copy of it", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        fault: SnapshotFileError,
    },
    /// The key is missing, or the file fails authentication.
    #[error(
        "{} cannot be restored: {fault}{}",
        path.display(),
        if fault.is_damage() { "; use another copy of it" } else { "" }
    )]
    Decrypt {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        #[source]
        fault: DecryptError,
    },
    /// The content is not a store.
    #[error("{} cannot be restored: {fault}; use another copy of it", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        fault: RestoreError,
    },
    /// The temporary files of cold values cannot be written.
    #[error("nothing was restored: {0}")]
    Values(io::Error),
    /// Written by a newer version.
    #[error("{} cannot be restored: {rules}", path.display())]
    Rules {
        /// The file.
        path: PathBuf,
        /// The rules that it follows.
        #[source]
        rules: UnsupportedFormat,
    },
    /// A snapshot of etcd that cannot be imported.
    #[error("{} cannot be restored: {fault}", path.display())]
    Etcd {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        fault: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// The metadata of a file of `mainstay snapshot save`. Its digest was verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// The cluster, and the last entry.
    pub head: SnapshotFileHead,
    /// The position of the store, and its hash.
    pub position: SnapshotPosition,
    /// The digest of the file, or of its content if it is encrypted.
    pub digest: Digest,
    /// The length of the file.
    pub bytes: u64,
    /// The key with which it is encrypted.
    pub key_id: Option<KeyId>,
}

/// The content of a saved file.
pub struct SnapshotFileContent {
    /// The store.
    pub store: Store,
    /// The last entry in it.
    pub last: LogPosition,
    /// Which program wrote the file.
    pub kind: SavedFileKind,
    /// The cluster that it is of; 0 if that is unknown.
    pub cluster_id: u64,
    /// Its epoch; 0 if that is unknown.
    pub epoch: u64,
    /// What the file has and the store does not, as clauses.
    pub omitted: Vec<String>,
}

/// Moves the values that exceed the cache out of a store that is being built.
pub type TrimValues<'a> = &'a mut dyn FnMut(&mut Store) -> io::Result<()>;

/// Reads an open file of the given length as a database of etcd, whose format this crate does not
/// know.
pub type ReadEtcdDatabase = fn(
    &Path,
    File,
    u64,
    TrimValues<'_>,
    &Arc<dyn ProgressReporter>,
) -> Result<SnapshotFileContent, SavedFileError>;

/// An open file, and what its first bytes say.
struct OpenSnapshotFile {
    /// Positioned after the head if it is encrypted, else at the start.
    file: File,
    len: u64,
    is_ours: bool,
    decryptor: Option<Decryptor>,
}

impl OpenSnapshotFile {
    fn at(path: &Path, keys: &EncryptionKeys) -> Result<Self, SavedFileError> {
        let failed = |source| SavedFileError::Read { path: path.to_path_buf(), source };
        let undecrypted = |fault| SavedFileError::Decrypt { path: path.to_path_buf(), fault };
        let mut file = File::open(path).map_err(failed)?;
        let len = file.metadata().map_err(failed)?.len();
        let mut head = Vec::new();
        (&file).take(ENCRYPTED_HEAD_LEN as u64).read_to_end(&mut head).map_err(failed)?;
        if head.starts_with(ENCRYPTED_SNAPSHOT_MAGIC) {
            let decryptor = Decryptor::of_snapshot(keys, &head).map_err(undecrypted)?;
            return Ok(Self { file, len, is_ours: true, decryptor: Some(decryptor) });
        }
        if !keys.accepts_clear() {
            return Err(undecrypted(DecryptError::Clear));
        }
        file.rewind().map_err(failed)?;
        Ok(Self { file, len, is_ours: head.starts_with(SNAPSHOT_FILE_MAGIC), decryptor: None })
    }
}

/// Reads a whole file into a store.
pub(super) async fn read(
    path: &Path,
    keys: &EncryptionKeys,
    read_etcd_database: ReadEtcdDatabase,
    mut scratch: ValueScratch,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<SnapshotFileContent, SavedFileError> {
    let opened = OpenSnapshotFile::at(path, keys)?;
    progress.begin(format!("reading {}", path.display()), opened.len);
    let (path, reporter) = (path.to_path_buf(), Arc::clone(progress));
    let read = world::offload(move || {
        if opened.is_ours {
            read_snapshot(&path, opened, &mut scratch, &reporter)
        } else {
            let mut trim = |store: &mut Store| scratch.trim_blocking(store);
            read_etcd_database(&path, opened.file, opened.len, &mut trim, &reporter)
        }
    })
    .await;
    progress.end();
    read
}

/// Verifies a file of `mainstay snapshot save` without loading it into a store.
///
/// # Errors
/// [`SavedFileError`].
pub fn snapshot_status(
    path: &Path,
    keys: &EncryptionKeys,
) -> Result<SnapshotStatus, SavedFileError> {
    let opened = OpenSnapshotFile::at(path, keys)?;
    if !opened.is_ours {
        return Err(SavedFileError::NotOurs { path: path.to_path_buf() });
    }
    let (bytes, key_id) = (opened.len, opened.decryptor.as_ref().map(Decryptor::key_id));
    let mut restore = StoreRestorer::new();
    // The first chunk has the position; the others are verified by the digest.
    let on_chunk = |chunk: &[u8]| {
        if restore.stated().is_none() { push(&mut restore, chunk, path) } else { Ok(()) }
    };
    let (head, digest) = read_parts(path, opened, on_chunk, |_len| {})?;
    match restore.stated() {
        Some(position) => Ok(SnapshotStatus { head, position, digest, bytes, key_id }),
        None => Err(SavedFileError::Foreign { path: path.to_path_buf() }),
    }
}

fn push(restore: &mut StoreRestorer, chunk: &[u8], path: &Path) -> Result<(), SavedFileError> {
    restore.push(chunk).map_err(|fault| SavedFileError::Content { path: path.to_path_buf(), fault })
}

/// Reads a file of this program part by part.
fn read_parts(
    path: &Path,
    OpenSnapshotFile { mut file, mut decryptor, .. }: OpenSnapshotFile,
    mut on_chunk: impl FnMut(&[u8]) -> Result<(), SavedFileError>,
    mut on_read: impl FnMut(u64),
) -> Result<(SnapshotFileHead, Digest), SavedFileError> {
    let owned = || path.to_path_buf();
    let damaged = |fault| SavedFileError::Damaged { path: owned(), fault };
    let undecrypted = |fault| SavedFileError::Decrypt { path: owned(), fault };
    let mut reader = SnapshotFileReader::new();
    let (mut head, mut digest) = (None, None);
    let (mut piece, mut clear) = (vec![0; PIECE_BYTES], Vec::new());
    loop {
        let read = file.read(&mut piece);
        let len = read.map_err(|source| SavedFileError::Read { path: owned(), source })?;
        on_read(len as u64);
        if let Some(ended) = decryptor.take_if(|_decryptor| len == 0) {
            ended.finish(&mut clear).map_err(undecrypted)?;
        } else if let Some(decryptor) = &mut decryptor {
            decryptor.push(&piece[..len], &mut clear).map_err(undecrypted)?;
        } else {
            reader.push(&piece[..len]);
        }
        reader.push(&clear);
        clear.clear();
        while let Some(part) = reader.next().map_err(damaged)? {
            match part {
                SnapshotFilePart::Head(found) => head = Some(found),
                SnapshotFilePart::Chunk(chunk) => on_chunk(&chunk)?,
                SnapshotFilePart::End(found) => digest = Some(found),
            }
        }
        if len == 0 {
            break;
        }
    }
    reader.finish().map_err(damaged)?;
    // A reader that has come to the end has returned both.
    head.zip(digest).ok_or_else(|| SavedFileError::Foreign { path: owned() })
}

fn read_snapshot(
    path: &Path,
    opened: OpenSnapshotFile,
    scratch: &mut ValueScratch,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<SnapshotFileContent, SavedFileError> {
    let mut restore = StoreRestorer::new();
    let on_read = |len| progress.advance(len);
    let on_chunk = |chunk: &[u8]| {
        push(&mut restore, chunk, path)?;
        scratch.trim_blocking(&mut restore).map_err(SavedFileError::Values)
    };
    let (head, _digest) = read_parts(path, opened, on_chunk, on_read)?;
    let store = restore.finish();
    let store =
        store.map_err(|fault| SavedFileError::Content { path: path.to_path_buf(), fault })?;
    Versions::default()
        .check_store(&store)
        .map_err(|rules| SavedFileError::Rules { path: path.to_path_buf(), rules })?;
    Ok(SnapshotFileContent {
        store,
        last: head.last,
        kind: SavedFileKind::Mainstay,
        cluster_id: head.written_by.cluster_id,
        epoch: head.written_by.epoch,
        omitted: Vec::new(),
    })
}
