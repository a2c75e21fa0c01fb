//! The history of a production node: in memory, and in a folder with one file for each kind.
//!
//! Records are read from memory. A background thread writes new ones to disk, so appending never
//! blocks. If the disk was full or failed, the records are written from memory once it works again.
//!
//! The file `<kind>.records` contains the records, oldest first, little endian:
//!
//! ```text
//! 0    length of the record     u32
//! 4    CRC32C of what follows   u32
//! 8    sequence                 u64
//! 16   the record
//! ```
//!
//! The file ends at the first incomplete or invalid record. When it contains twice as many records
//! as are kept, it is replaced by one with only those. Appended records are not synced, so a power
//! loss may lose those of the last half minute.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::{Buf, Bytes};
use tracing::{info, warn};

use crate::{
    folder_lock::{FILE_MODE, create_private},
    history::{History, HistoryRecord, Records},
};

const SUFFIX: &str = "records";
const HEAD_LEN: usize = 16;
/// The most bytes that are read of a file: many times what all kinds together need.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The pause before a retry after a failed write, unless a new record arrives first.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// How long dropping the history waits for the last records to be written.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// See the module comment.
pub struct FileHistory {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when there are new records, the history is closed, or the thread has ended.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    kinds: BTreeMap<String, Records>,
    has_news: bool,
    is_closed: bool,
    has_ended: bool,
}

impl FileHistory {
    /// Reads the history in `folder`, which is created with the first record.
    ///
    /// # Errors
    /// If a file cannot be read or the thread cannot be started. Nothing was changed.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let (kinds, files) = read_folder(folder)?;
        let state = State { kinds, ..State::default() };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
        let mut writer = Writer { shared: Arc::clone(&shared), folder: folder.to_owned(), files };
        crate::spawn_restarted_thread("history", move || writer.run())?;
        Ok(Self { shared })
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl History for FileHistory {
    fn append(&self, kind: &'static str, record: Bytes, keep: usize) {
        let mut state = self.shared.state();
        match state.kinds.get_mut(kind) {
            Some(records) => records.append(record, keep),
            None => state.kinds.entry(kind.to_owned()).or_default().append(record, keep),
        }
        state.has_news = true;
        self.shared.changed.notify_all();
    }

    fn newest(&self, kind: &'static str, limit: usize) -> Vec<HistoryRecord> {
        self.shared.state().kinds.get(kind).map(|kind| kind.newest(limit)).unwrap_or_default()
    }
}

impl Drop for FileHistory {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.is_closed = true;
        self.shared.changed.notify_all();
        // Do not let a hanging disk block the end of the process; the last records may be lost
        // then.
        let _in_time = self.shared.changed.wait_timeout_while(state, CLOSE_MAX, |s| !s.has_ended);
    }
}

impl std::fmt::Debug for FileHistory {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("FileHistory").finish_non_exhaustive()
    }
}

/// The background thread that writes records to disk.
struct Writer {
    shared: Arc<Shared>,
    folder: PathBuf,
    files: BTreeMap<String, RecordFile>,
}

impl Writer {
    fn run(&mut self) {
        let mut has_failed = false;
        loop {
            let (kinds, is_closed) = self.next_records(has_failed);
            match self.write(kinds) {
                Ok(()) if has_failed => info!("the history is complete on disk again"),
                Ok(()) => {}
                Err(error) if !has_failed => {
                    warn!(%error, "the history cannot be written; it is kept in memory meanwhile");
                }
                Err(_still) => {}
            }
            has_failed = self.files.values().any(|file| !file.is_sound);
            if is_closed {
                self.shared.state().has_ended = true;
                return self.shared.changed.notify_all();
            }
        }
    }

    /// Waits for work, and collects the records that the files lack.
    fn next_records(&self, has_failed: bool) -> (Vec<Missing>, bool) {
        let state = self.shared.state();
        let is_idle = |state: &mut State| !state.has_news && !state.is_closed;
        let changed = &self.shared.changed;
        let mut state = if has_failed {
            let waited = changed.wait_timeout_while(state, RETRY_PAUSE, is_idle);
            waited.unwrap_or_else(PoisonError::into_inner).0
        } else {
            changed.wait_while(state, is_idle).unwrap_or_else(PoisonError::into_inner)
        };
        state.has_news = false;
        let missing = state.kinds.iter().filter_map(|(kind, Records(kept))| {
            let file = self.files.get(kind).filter(|file| file.takes_more(kept.len()));
            let written = file.map_or(0, |file| {
                kept.partition_point(|record| record.sequence < file.next_sequence)
            });
            let records: Vec<_> = kept.iter().skip(written).cloned().collect();
            let replaces_file = file.is_none();
            (!records.is_empty()).then(|| Missing { kind: kind.clone(), records, replaces_file })
        });
        (missing.collect(), state.is_closed)
    }

    /// Writes as much as possible; returns the first error.
    fn write(&mut self, missing: Vec<Missing>) -> io::Result<()> {
        let mut outcome = Ok(());
        for missing in missing {
            let path = self.folder.join(&missing.kind).with_extension(SUFFIX);
            let file = self.files.entry(missing.kind).or_default();
            outcome = outcome.and(file.write(&path, &missing.records, missing.replaces_file));
        }
        outcome
    }
}

/// The records of one kind that its file lacks.
struct Missing {
    kind: String,
    records: Vec<HistoryRecord>,
    /// Whether to write all kept records to a new file, because the old one is missing, damaged or
    /// too long.
    replaces_file: bool,
}

/// The state of a kind's file.
#[derive(Debug, Default)]
struct RecordFile {
    /// Whether the file ends with a complete record, so that more can be appended.
    is_sound: bool,
    /// The number of records in the file.
    len: usize,
    /// The sequence after the last record.
    next_sequence: u64,
}

impl RecordFile {
    const fn takes_more(&self, kept: usize) -> bool {
        self.is_sound && self.len <= 2 * kept
    }

    fn write(&mut self, path: &Path, records: &[HistoryRecord], replaces: bool) -> io::Result<()> {
        let bytes = encode(records);
        self.is_sound = false;
        if replaces {
            path.parent().map_or(Ok(()), create_private)?;
            let beside = path.with_extension("tmp");
            let mut options = OpenOptions::new();
            options.write(true).create(true).truncate(true).mode(FILE_MODE);
            let mut file = options.open(&beside)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
            fs::rename(beside, path)?;
            self.len = 0;
        } else {
            OpenOptions::new().append(true).open(path)?.write_all(&bytes)?;
        }
        self.is_sound = true;
        self.len += records.len();
        self.next_sequence = records.last().map_or(0, |last| last.sequence + 1);
        Ok(())
    }
}

fn encode(records: &[HistoryRecord]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in records {
        let sequence = record.sequence.to_le_bytes();
        let len = u32::try_from(record.bytes.len()).expect("a record is a few hundred bytes");
        bytes.extend_from_slice(&len.to_le_bytes());
        bytes.extend_from_slice(&checksum(&sequence, &record.bytes).to_le_bytes());
        bytes.extend_from_slice(&sequence);
        bytes.extend_from_slice(&record.bytes);
    }
    bytes
}

fn checksum(sequence: &[u8], record: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(sequence), record)
}

/// Takes one record off `bytes`; `None` if it is incomplete or invalid.
fn decode(bytes: &mut Bytes) -> Option<HistoryRecord> {
    let (head, rest) = bytes.split_first_chunk::<HEAD_LEN>()?;
    let (len, sum, sequence) = (&head[..4], &head[4..8], &head[8..]);
    let len = u32::from_le_bytes(*len.first_chunk()?) as usize;
    let is_whole = checksum(sequence, rest.get(..len)?).to_le_bytes() == sum;
    let sequence = u64::from_le_bytes(*sequence.first_chunk()?);
    if !is_whole || sequence == u64::MAX {
        return None;
    }
    bytes.advance(HEAD_LEN);
    Some(HistoryRecord { sequence, bytes: bytes.split_to(len) })
}

/// The records and the files of a folder; empty if the folder does not exist.
fn read_folder(
    folder: &Path,
) -> io::Result<(BTreeMap<String, Records>, BTreeMap<String, RecordFile>)> {
    let (mut kinds, mut files) = (BTreeMap::new(), BTreeMap::new());
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((kinds, files)),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let Some(kind) = path.file_stem().and_then(|stem| stem.to_str()) else { continue };
        if path.extension().is_none_or(|extension| extension != SUFFIX) {
            continue;
        }
        let mut bytes = Vec::new();
        File::open(&path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        let mut bytes = Bytes::from(bytes);
        let records = Records(std::iter::from_fn(|| decode(&mut bytes)).collect());
        let next_sequence = records.0.back().map_or(0, |newest| newest.sequence + 1);
        let file = RecordFile { is_sound: bytes.is_empty(), len: records.0.len(), next_sequence };
        files.insert(kind.to_owned(), file);
        kinds.insert(kind.to_owned(), records);
    }
    Ok((kinds, files))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(history: &FileHistory, numbers: std::ops::Range<u8>) {
        for number in numbers {
            history.append("elections", Bytes::copy_from_slice(&[number; 3]), 4);
        }
    }

    fn numbers(history: &FileHistory) -> Vec<u8> {
        history.newest("elections", 100).iter().map(|record| record.bytes[0]).collect()
    }

    #[test]
    fn golden_bytes_of_a_record() {
        let record = HistoryRecord { sequence: 7, bytes: Bytes::from_static(b"abc") };
        let bytes = encode(std::slice::from_ref(&record));
        assert_eq!(bytes[..4], [3, 0, 0, 0]);
        assert_eq!(bytes[8..], *b"\x07\0\0\0\0\0\0\0abc");
        assert_eq!(decode(&mut bytes.into()), Some(record));
    }

    #[test]
    fn records_survive_a_restart_and_both_memory_and_file_stay_bounded() {
        let root = tempfile::tempdir().expect("a folder");
        let folder = root.path().join("history");
        for round in 0..20 {
            let history = FileHistory::open(&folder).expect("opens");
            append(&history, round * 3..round * 3 + 3);
        }
        let history = FileHistory::open(&folder).expect("opens again");
        assert_eq!(numbers(&history)[..4], [59, 58, 57, 56]);
        append(&history, 60..61);
        assert_eq!(numbers(&history), [60, 59, 58, 57]);
        assert_eq!(history.newest("elections", 1)[0].sequence, 60);
        let len = fs::metadata(folder.join("elections.records")).expect("is there").len();
        assert!(len <= 12 * (HEAD_LEN as u64 + 3), "{len} bytes");
    }

    #[test]
    fn records_missed_by_a_failed_write_are_written_with_the_next_record() {
        let root = tempfile::tempdir().expect("a folder");
        let path = root.path().join("gone").join("elections.records");
        let record = |sequence| HistoryRecord { sequence, bytes: Bytes::from_static(b"abc") };
        let mut file = RecordFile { is_sound: true, len: 1, next_sequence: 1 };
        file.write(&path, &[record(1)], false).expect_err("there is no such file");
        assert!(!file.takes_more(9), "the next write brings everything");
        file.write(&path, &[record(0), record(1), record(2)], true).expect("writes");
        assert!(file.takes_more(9));
        let (kinds, _files) = read_folder(&root.path().join("gone")).expect("reads");
        assert_eq!(kinds["elections"].0, [record(0), record(1), record(2)]);
    }

    #[test]
    fn a_torn_or_damaged_record_ends_the_file_and_the_next_one_mends_it() {
        let root = tempfile::tempdir().expect("a folder");
        append(&FileHistory::open(root.path()).expect("opens"), 0..3);
        let path = root.path().join("elections.records");
        let whole = fs::read(&path).expect("reads");
        for cut in 1..HEAD_LEN + 3 {
            fs::write(&path, &whole[..whole.len() - cut]).expect("writes");
            let history = FileHistory::open(root.path()).expect("opens");
            assert_eq!(numbers(&history), [1, 0], "{cut} bytes are missing");
            append(&history, 7..8);
            drop(history);
            assert_eq!(numbers(&FileHistory::open(root.path()).expect("opens")), [7, 1, 0]);
        }
    }

    #[test]
    fn the_folder_and_its_files_are_for_their_owner_only() {
        use std::os::unix::fs::MetadataExt;
        let root = tempfile::tempdir().expect("a folder");
        append(&FileHistory::open(&root.path().join("history")).expect("opens"), 0..1);
        let mode = |name| fs::metadata(root.path().join(name)).expect("is there").mode() & 0o777;
        assert_eq!(["history", "history/elections.records"].map(mode), [0o700, 0o600]);
    }

    #[test]
    fn files_of_others_in_the_folder_are_left_alone() {
        let root = tempfile::tempdir().expect("a folder");
        fs::write(root.path().join("db"), b"an earlier release's").expect("writes");
        append(&FileHistory::open(root.path()).expect("opens"), 0..1);
        assert_eq!(numbers(&FileHistory::open(root.path()).expect("opens")), [0]);
        assert_eq!(fs::read(root.path().join("db")).expect("reads"), b"an earlier release's");
    }
}
