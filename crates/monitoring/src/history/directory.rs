//! The directory `history`: the current database, its replacement, and the files of earlier
//! releases.
//!
//! The database is `sled-<generation>`. If it fails, grows too large or is from an earlier run, the
//! next generation is written from memory, and then the current one is renamed away. So the lowest
//! generation is always the valid one.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder},
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use mainstay_world::HistoryRecordBuffer;
use tracing::warn;

use super::{
    database::{
        HistoryDatabase, LOADED_MAX, NewestStoredRecords, RecordsByKind, UnwrittenRecords,
        is_damage, sync, wait_until_unlocked,
    },
    records_file,
};

/// The size at which a database is replaced, because sled frees space late. It leaves room below
/// 8 MiB for the files that sled does not count, and for what it writes in the background.
const BYTES_MAX: u64 = 7 * 1024 * 1024;

/// The unit in which sled reuses space; fixed for each database. With its default, which the first
/// release used, the same records take half as much space again.
const SEGMENT_BYTES: usize = 128 * 1024;
const FIRST_RELEASE_SEGMENT_BYTES: usize = 512 * 1024;

const GENERATION: &str = "sled-";

/// A generation that is being deleted.
const REPLACED: &str = "replaced";

/// The last database that was damaged.
const DAMAGED: &str = "damaged";

/// The history on disk. All calls block.
pub(super) struct HistoryDirectory {
    path: PathBuf,
    generation: u64,
    database: Option<HistoryDatabase>,
    /// Whether the current generation exists and is not known to be damaged.
    can_reopen: bool,
    /// Whether this run has yet to write to a database that it found. sled opens some damaged files
    /// without an error, and then loses what is added to them.
    is_from_earlier_run: bool,
    /// The size of the current generation when it was new, or zero if it is from an earlier run.
    first_bytes: u64,
    /// Files of earlier releases, which are deleted once their records are in the database.
    imported: Vec<PathBuf>,
}

impl HistoryDirectory {
    /// Reads the current database, and after its records those of earlier releases. It changes no
    /// file unless one is damaged, because the start of the node may still be refused.
    pub(super) fn load(path: PathBuf) -> io::Result<(Self, RecordsByKind)> {
        let names = names(&path)?;
        let generations = names.iter().filter_map(|name| name.strip_prefix(GENERATION));
        let generation = generations.filter_map(|number| number.parse::<u32>().ok()).min();
        let mut directory = Self {
            path,
            generation: generation.map_or(0, u64::from),
            database: None,
            can_reopen: generation.is_some(),
            is_from_earlier_run: generation.is_some(),
            first_bytes: 0,
            imported: Vec::new(),
        };
        let mut kinds = RecordsByKind::new();
        let current = directory.path_of(directory.generation);
        if directory.can_reopen {
            match read(&current, SEGMENT_BYTES, &mut kinds) {
                Err(error) if is_damage(&error) => {
                    directory.can_reopen = false;
                    // An unfinished replacement would otherwise become the lowest generation.
                    remove(&directory.path_of(directory.generation + 1))?;
                    fs::rename(&current, directory.room_for_damaged(&error)?)?;
                }
                outcome => outcome?,
            }
        } else {
            // With its first database sled allocates 20 MiB of zeroed counters that it never uses.
            // They take no memory only while the allocator has fresh pages, so an empty one is
            // opened now.
            let _only_saves_memory = read_copy(&current, SEGMENT_BYTES, &mut kinds);
        }
        directory.import(&names, &mut kinds)?;
        Ok((directory, kinds))
    }

    /// Reads the sled database that the first release kept in the directory itself, and the
    /// `.records` files of the second.
    fn import(&mut self, names: &BTreeSet<String>, kinds: &mut RecordsByKind) -> io::Result<()> {
        if names.contains("db") {
            let mut earlier = RecordsByKind::new();
            match read(&self.path, FIRST_RELEASE_SEGMENT_BYTES, &mut earlier) {
                Err(error) if is_damage(&error) => {
                    let aside = self.room_for_damaged(&error)?;
                    create_private(&aside)?;
                    for name in sled_files(&self.path)? {
                        fs::rename(self.path.join(&name), aside.join(name))?;
                    }
                }
                outcome => outcome?,
            }
            for (kind, records) in earlier {
                let records = records.iter().map(|record| record.bytes.clone()).collect();
                append_unknown(kinds.entry(kind).or_default(), records);
            }
        }
        self.imported.extend(sled_files(&self.path)?.iter().map(|name| self.path.join(name)));
        for name in names {
            let Some(kind) = name.strip_suffix(".records") else { continue };
            let path = self.path.join(name);
            append_unknown(kinds.entry(kind.to_owned()).or_default(), records_file::read(&path)?);
            self.imported.push(path);
        }
        Ok(())
    }

    /// Reports damage, and returns the free path to which the database is moved.
    fn room_for_damaged(&self, error: &io::Error) -> io::Result<PathBuf> {
        let aside = self.path.join(DAMAGED);
        warn!(
            %error,
            directory = %aside.display(),
            "the history is damaged and is set aside; it continues with the records that were readable"
        );
        remove(&aside).map(|()| aside)
    }

    /// Brings the database up to date. `missing` names the records that a database lacks.
    pub(super) fn write(
        &mut self,
        missing: impl Fn(&NewestStoredRecords) -> Vec<UnwrittenRecords>,
    ) -> io::Result<()> {
        if self.can_reopen && self.is_from_earlier_run {
            self.close();
            // Without room for a second database, the first one is continued.
            if self.replace(missing(&NewestStoredRecords::default())).is_ok() {
                return self.remove_imported();
            }
        }
        if self.can_reopen {
            match self.update(&missing) {
                Ok(bytes) if bytes <= BYTES_MAX.max(self.first_bytes / 4 * 5) => {
                    self.is_from_earlier_run = false;
                    return self.remove_imported();
                }
                Ok(_too_large) => self.close(),
                Err(error) => {
                    self.close();
                    // A second database would not fit either.
                    if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
                        return Err(error);
                    }
                    self.can_reopen = false;
                }
            }
        }
        self.replace(missing(&NewestStoredRecords::default()))?;
        self.remove_imported()
    }

    fn update(
        &mut self,
        missing: impl Fn(&NewestStoredRecords) -> Vec<UnwrittenRecords>,
    ) -> io::Result<u64> {
        let database = match self.database.take() {
            Some(database) => database,
            None => HistoryDatabase::open(
                &self.path_of(self.generation),
                SEGMENT_BYTES,
                &mut RecordsByKind::new(),
            )?,
        };
        let database = self.database.insert(database);
        database.write(missing(&database.stored))
    }

    /// Writes the next generation and makes it the current one.
    fn replace(&mut self, records: Vec<UnwrittenRecords>) -> io::Result<()> {
        let next = self.path_of(self.generation + 1);
        if let Err(error) = self.switch_to(&next, records) {
            self.close();
            return remove(&next).and(Err(error));
        }
        sync(&self.path)?;
        remove(&self.path.join(REPLACED))
    }

    fn switch_to(&mut self, next: &Path, records: Vec<UnwrittenRecords>) -> io::Result<()> {
        let replaced = self.path.join(REPLACED);
        remove(&replaced)?;
        remove(next)?;
        create_private(&self.path)?;
        create_private(next)?;
        let database = self.database.insert(HistoryDatabase::open(
            next,
            SEGMENT_BYTES,
            &mut RecordsByKind::new(),
        )?);
        let bytes = database.write(records)?;
        for path in [&next.join("conf"), next, &self.path] {
            sync(path)?;
        }
        ignore_not_found(fs::rename(self.path_of(self.generation), replaced))?;
        (self.generation, self.first_bytes, self.can_reopen) = (self.generation + 1, bytes, true);
        self.is_from_earlier_run = false;
        Ok(())
    }

    fn remove_imported(&mut self) -> io::Result<()> {
        self.imported.iter().try_for_each(|path| remove(path))?;
        self.imported.clear();
        Ok(())
    }

    /// Closes the database until the next write.
    pub(super) fn close(&mut self) {
        self.database.take().into_iter().for_each(HistoryDatabase::close);
    }

    fn path_of(&self, generation: u64) -> PathBuf {
        self.path.join(format!("{GENERATION}{generation}"))
    }
}

/// Reads the database at `path` into `kinds`. sled writes when it opens a database, so the original
/// is opened only if there is no room for a temporary copy.
fn read(path: &Path, segment_bytes: usize, kinds: &mut RecordsByKind) -> io::Result<()> {
    // A copy of files that are changing would look damaged.
    wait_until_unlocked(&path.join("db"))?;
    match read_copy(path, segment_bytes, kinds) {
        Err(error) if !is_damage(&error) => {
            kinds.clear();
            HistoryDatabase::open(path, segment_bytes, kinds).map(HistoryDatabase::close)
        }
        outcome => outcome,
    }
}

/// Reads a temporary copy of the database at `path`, which counts as empty if it does not exist.
fn read_copy(path: &Path, segment_bytes: usize, kinds: &mut RecordsByKind) -> io::Result<()> {
    let parent = tempfile::tempdir_in("/dev/shm").or_else(|_none| tempfile::tempdir())?;
    let copy = parent.path().join("history");
    create_private(&copy)?;
    create_private(&copy.join("blobs"))?;
    let blobs = names(&path.join("blobs"))?.into_iter().map(|it| format!("blobs/{it}"));
    let files = sled_files(path)?.into_iter().filter(|name| name != "blobs");
    for name in files.chain(blobs) {
        fs::copy(path.join(&name), copy.join(&name))?;
    }
    HistoryDatabase::open(&copy, segment_bytes, kinds)?.close();
    // The copy can be deleted whole only after sled's threads have ended.
    wait_until_unlocked(&copy.join("db"))
}

/// Appends the records after the last one that `kept` has: an interrupted import stored the others.
fn append_unknown(kept: &mut HistoryRecordBuffer, mut records: Vec<Bytes>) {
    let known: BTreeSet<&[u8]> = kept.iter().map(|record| &record.bytes[..]).collect();
    let last_known = records.iter().rposition(|record| known.contains(&record[..]));
    for record in records.split_off(last_known.map_or(0, |at| at + 1)) {
        kept.append(record, LOADED_MAX);
    }
}

/// The names of sled's files in a directory. The first is `db`, without which the others are not
/// read.
fn sled_files(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::from_iter(names(directory)?);
    names.retain(|name| matches!(&name[..], "conf" | "db" | "blobs") || name.starts_with("snap."));
    names.sort_by_key(|name| name != "db");
    Ok(names)
}

/// The names in a directory; none if it does not exist.
fn names(directory: &Path) -> io::Result<BTreeSet<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        entries => entries?.map(|it| Ok(it?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// Creates a directory unless it exists. Parents are not created: a node would take a data directory
/// that the history has created again for somebody else's.
fn create_private(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    ignore_not_found(if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) })
}

fn ignore_not_found(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
