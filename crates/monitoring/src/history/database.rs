//! One sled database: a tree for each kind of record, keyed by the big-endian sequence.

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use bytes::Bytes;
use mainstay_world::{HistoryRecord, HistoryRecordBuffer};

/// The bytes of pages that sled keeps in memory. Writes touch only the two ends of each tree.
const CACHE_BYTES: u64 = 256 * 1024;

/// The records after which a long write waits for sled, whose buffers and garbage are not bounded.
const FLUSH_RECORDS: usize = 100;

/// How often, and after which pause, the lock of a database is tried: for five seconds in all.
const LOCK_ATTEMPTS: usize = 1_000;
const LOCK_PAUSE: Duration = Duration::from_millis(5);

/// The most records of a kind that are read: more than any kind keeps.
pub(super) const LOADED_MAX: usize = 20_000;

/// The records that are kept, by kind.
pub(super) type RecordsByKind = BTreeMap<String, HistoryRecordBuffer>;

/// An open database.
pub(super) struct HistoryDatabase {
    sled: sled::Db,
    path: PathBuf,
    pub(super) stored: NewestStoredRecords,
}

/// The sequence of the newest record of each kind in a database.
#[derive(Default)]
pub(super) struct NewestStoredRecords(BTreeMap<String, u64>);

/// The records of one kind that a database lacks.
pub(super) struct UnwrittenRecords {
    kind: String,
    records: Vec<HistoryRecord>,
    /// The sequence of the oldest record that is kept.
    oldest: u64,
}

impl NewestStoredRecords {
    /// What the database lacks of `kinds`.
    pub(super) fn missing(&self, kinds: &RecordsByKind) -> Vec<UnwrittenRecords> {
        let missing = kinds.iter().filter_map(|(kind, kept)| {
            let newest = self.0.get(kind).copied();
            let records: Vec<_> =
                kept.iter().filter(|record| Some(record.sequence) > newest).cloned().collect();
            let oldest = kept.iter().next()?.sequence;
            (!records.is_empty()).then(|| UnwrittenRecords { kind: kind.clone(), records, oldest })
        });
        missing.collect()
    }
}

impl HistoryDatabase {
    /// Opens or creates the database in the directory `path`, and reads its records into `kinds`.
    /// After an error `kinds` has those that could be read. `WouldBlock` means that it is in use.
    pub(super) fn open(
        path: &Path,
        segment_bytes: usize,
        kinds: &mut RecordsByKind,
    ) -> io::Result<Self> {
        wait_until_unlocked(&path.join("db"))?;
        // A crash or a full disk can leave a partial snapshot, which sled would take for the newest.
        for entry in fs::read_dir(path)? {
            let file = entry?.path();
            if file.extension().is_some_and(|extension| extension == "generating") {
                fs::remove_file(file)?;
            }
        }
        caught(|| {
            let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES);
            let sled = config.segment_size(segment_bytes).flush_every_ms(None).open()?;
            let (mut stored, mut outcome) = (NewestStoredRecords::default(), Ok(()));
            for name in sled.tree_names().into_iter().filter(|name| *name != sled.name()) {
                let kind = String::from_utf8_lossy(&name).into_owned();
                let records = kinds.entry(kind.clone()).or_default();
                outcome = outcome.and(read(&sled.open_tree(name)?, records));
                stored.0.extend(records.iter().next_back().map(|last| (kind, last.sequence)));
            }
            outcome.map(|()| Self { sled, path: path.to_owned(), stored })
        })
    }

    /// Adds records, removes those that are no longer kept, and syncs. Returns the size on disk.
    /// After an error sled refuses all writes until it is opened again.
    pub(super) fn write(&mut self, missing: Vec<UnwrittenRecords>) -> io::Result<u64> {
        let size = caught(|| {
            for UnwrittenRecords { kind, records, oldest } in missing {
                let tree = self.sled.open_tree(&kind)?;
                for batch in records.chunks(FLUSH_RECORDS) {
                    for record in batch {
                        tree.insert(record.sequence.to_be_bytes(), &record.bytes[..])?;
                    }
                    if batch.len() == FLUSH_RECORDS {
                        self.sled.flush()?;
                    }
                }
                for key in tree.range(..oldest.to_be_bytes()).keys() {
                    tree.remove(key?)?;
                }
                self.stored.0.extend(records.last().map(|last| (kind, last.sequence)));
            }
            self.sled.flush()?;
            self.sled.size_on_disk()
        })?;
        // sled's flush leaves the data in the disk's cache, and does not cover its large values.
        let blobs = self.path.join("blobs");
        for blob in fs::read_dir(&blobs)? {
            match sync(&blob?.path()) {
                // sled removes old ones in the background.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                synced => synced?,
            }
        }
        sync(&blobs)?;
        sync(&self.path.join("db"))?;
        Ok(size)
    }

    /// Closes the database; sled panics if its last sync fails.
    pub(super) fn close(self) {
        let _closed = catch_unwind(AssertUnwindSafe(|| drop(self)));
    }
}

/// sled's threads still change the files of a closed database, and hold its lock until they end.
pub(super) fn wait_until_unlocked(path: &Path) -> io::Result<()> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return file.unlock(),
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::new(ErrorKind::WouldBlock, "the database is still in use"))
}

fn read(tree: &sled::Tree, records: &mut HistoryRecordBuffer) -> sled::Result<()> {
    for entry in tree {
        let (key, value) = entry?;
        let key = key[..].try_into().or(Err(io::Error::from(ErrorKind::InvalidData)))?;
        let bytes = Bytes::copy_from_slice(&value);
        records.push(HistoryRecord { sequence: u64::from_be_bytes(key), bytes }, LOADED_MAX);
    }
    Ok(())
}

/// Makes calls to sled, which may panic on damaged files. All but I/O errors become `InvalidData`.
fn caught<T>(calls: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(calls)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::new(ErrorKind::InvalidData, error.to_string())),
        Err(_panic) => Err(io::Error::new(ErrorKind::InvalidData, "sled panicked")),
    }
}

/// Whether an error of [`HistoryDatabase::open`] is caused by the files, and so would recur.
pub(super) fn is_damage(error: &io::Error) -> bool {
    use ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof)
}

/// Makes a file or the entries of a directory durable.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
