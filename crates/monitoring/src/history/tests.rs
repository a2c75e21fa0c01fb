//! Tests of the stored history: restarts, bounds, imports and damage.

use std::{fs, ops::Range, os::unix::fs::MetadataExt as _, path::PathBuf};

use parking_lot::MutexGuard;
use proptest::{prelude::*, sample::Index, test_runner::RngSeed};
use tempfile::TempDir;

use super::{database::HistoryDatabase, *};

const KIND: &str = "elections";
const KEEP: usize = 10_000;

/// The directory's blocking calls, without the thread.
struct Opened {
    directory: HistoryDirectory,
    kinds: RecordsByKind,
}

impl Opened {
    fn at(path: &Path) -> Self {
        let (directory, kinds) = HistoryDirectory::load(path.to_owned()).expect("loads");
        Self { directory, kinds }
    }

    fn store(&mut self, numbers: Range<u32>, len: usize) -> &mut Self {
        for number in numbers {
            self.kinds.entry(KIND.to_owned()).or_default().append(record(number, len), KEEP);
        }
        self.directory.write(|stored| stored.missing(&self.kinds)).expect("is written");
        self
    }

    /// Oldest first.
    fn numbers(&self) -> Vec<u32> {
        self.kinds.get(KIND).into_iter().flat_map(|kind| kind.iter()).map(number_of).collect()
    }
}

fn record(number: u32, len: usize) -> Bytes {
    number.to_be_bytes().repeat(len / 4).into()
}

fn number_of(record: &HistoryRecord) -> u32 {
    let number = u32::from_be_bytes(*record.bytes.first_chunk().expect("has a number"));
    assert_eq!(record.bytes, self::record(number, record.bytes.len()));
    number
}

/// A temporary directory of which only one exists at a time, as a node has only one history. sled
/// reuses no space while a thread is stalled in any database of the process.
struct ExclusiveDirectory {
    directory: TempDir,
    _only_one: MutexGuard<'static, ()>,
}

impl ExclusiveDirectory {
    fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn temporary() -> ExclusiveDirectory {
    static ONLY_ONE: Mutex<()> = Mutex::new(());
    ExclusiveDirectory {
        directory: mainstay_world::test_support::temporary_directory(),
        _only_one: ONLY_ONE.lock(),
    }
}

/// All files below `path`, sorted.
fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut files: Vec<_> = entries.flat_map(|entry| files(&entry.unwrap().path())).collect();
    files.sort();
    files
}

fn names(path: &Path) -> Vec<String> {
    let entries = fs::read_dir(path).expect("is listed");
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn write_records_file(directory: &Path, numbers: Range<u32>) {
    let mut file = Vec::new();
    for (sequence, number) in (0_u64..).zip(numbers) {
        let checked = [&sequence.to_le_bytes()[..], &record(number, 4)].concat();
        file.extend([4, crc32c::crc32c(&checked)].map(u32::to_le_bytes).concat());
        file.extend(checked);
    }
    fs::write(directory.join("elections.records"), file).expect("is written");
}

/// Writes a database as the first release did.
fn write_first_release(directory: &Path, numbers: Range<u32>) {
    let database = sled::open(directory).expect("opens");
    let tree = database.open_tree(KIND).expect("opens");
    for (sequence, number) in (0_u64..).zip(numbers) {
        tree.insert(sequence.to_be_bytes(), &record(number, 4)[..]).expect("is written");
    }
}

#[tokio::test]
async fn the_newest_records_survive_restarts_in_a_private_directory() {
    let parent = temporary();
    let path = parent.path().join("history");
    for number in 0..5 {
        let history = SledHistory::open(&path).await;
        history.append(KIND, record(number, 4), 3);
        history.shared.close();
        history.shared.ended.notified().await;
    }
    let records = SledHistory::open(&path).await.newest(KIND, 9);
    assert_eq!(records.iter().map(number_of).collect::<Vec<_>>(), [4, 3, 2]);
    assert_eq!(fs::metadata(path).expect("exists").mode() & 0o777, 0o700);
}

#[test]
fn the_history_does_not_create_a_deleted_data_directory_and_is_complete_once_that_is_back() {
    let data_dir = temporary();
    let path = data_dir.path().join("history");
    let mut opened = Opened::at(&path);
    opened.store(0..3, 4).directory.close();
    fs::remove_dir_all(data_dir.path()).expect("is removed");
    assert!(opened.directory.write(|stored| stored.missing(&opened.kinds)).is_err());
    assert!(!data_dir.path().exists());
    fs::create_dir(data_dir.path()).expect("is created");
    opened.store(3..4, 4).directory.close();
    assert_eq!(Opened::at(&path).kinds[KIND].iter().count(), 4);
}

#[test]
fn a_deferred_record_is_written_only_with_another_or_at_the_end() {
    let history = SledHistory { shared: Arc::default() };
    history.append_deferred(KIND, record(1, 4), KEEP);
    assert_eq!(history.newest(KIND, 9).len(), 1);
    assert!(history.shared.state.lock().unwritten_kinds.is_empty());
    history.append(KIND, record(2, 4), KEEP);
    assert_eq!(history.shared.next_write(false), Some(false));
    history.append_deferred(KIND, record(3, 4), KEEP);
    history.shared.close();
    assert_eq!(history.shared.next_write(false), Some(true));
    assert_eq!(history.shared.next_write(false), None);
}

#[tokio::test]
async fn a_start_that_fails_leaves_the_files_of_an_earlier_release() {
    let path = temporary();
    write_records_file(path.path(), 0..3);
    let history = SledHistory::open(path.path()).await;
    history.append_deferred(KIND, record(3, 4), KEEP);
    history.close().await;
    assert_eq!(names(path.path()), ["elections.records"]);
}

#[tokio::test]
async fn a_history_that_cannot_be_read_is_left_alone_and_kept_in_memory() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let history = SledHistory::open(file.path()).await;
    history.append(KIND, record(1, 4), KEEP);
    history.close().await;
    assert_eq!(history.newest(KIND, 9).len(), 1);
    assert!(file.path().is_file());
}

#[test]
#[ignore = "second tier"]
fn the_directory_stays_small_under_a_flood_of_short_or_long_records() {
    for (count, len) in [(100_000, 160), (20_000, 1_200)] {
        let path = temporary();
        let mut opened = Opened::at(path.path());
        let mut largest = 0;
        for first in (0..count).step_by(500) {
            opened.store(first..first + 500, len);
            let sizes = files(path.path()).into_iter().filter_map(|it| fs::metadata(it).ok());
            largest = largest.max(sizes.map(|file| file.len()).sum());
        }
        assert!(largest < 8 * 1024 * 1024, "{largest} bytes");
        let numbers = opened.numbers();
        assert_eq!(numbers.len(), KEEP.min(2 * 1024 * 1024 / len));
        drop(opened);
        assert_eq!(Opened::at(path.path()).numbers(), numbers);
    }
}

#[test]
fn a_database_that_grows_too_large_is_replaced_with_all_its_records() {
    let path = temporary();
    let mut opened = Opened::at(path.path());
    for number in 0..40 {
        opened.store(number..number + 1, 400_000);
    }
    drop(opened);
    let names = names(path.path());
    assert!(names.len() == 1 && names[0] != "sled-1", "{names:?}");
    assert_eq!(Opened::at(path.path()).numbers(), [35, 36, 37, 38, 39]);
}

#[test]
fn the_database_of_an_earlier_run_is_replaced_by_the_first_write_only() {
    let path = temporary();
    Opened::at(path.path()).store(0..2, 4);
    Opened::at(path.path()).store(2..3, 4).store(3..4, 4);
    assert_eq!(names(path.path()), ["sled-2"]);
    assert_eq!(Opened::at(path.path()).numbers(), [0, 1, 2, 3]);
}

#[test]
fn a_database_opens_right_after_it_was_closed() {
    let path = temporary();
    for number in 0..100 {
        let mut kinds = RecordsByKind::new();
        let mut database =
            HistoryDatabase::open(path.path(), 128 * 1024, &mut kinds).expect("opens");
        let kept = kinds.entry(KIND.to_owned()).or_default();
        assert_eq!(kept.iter().map(number_of).next_back(), u32::checked_sub(number, 1));
        kept.append(record(number, 20_000), 2);
        database.write(database.stored.missing(&kinds)).expect("is written");
        database.close();
    }
}

#[test]
#[ignore = "second tier"]
fn a_database_that_stays_in_use_is_neither_read_nor_set_aside() {
    let path = temporary();
    let mut first = Opened::at(path.path());
    first.store(0..3, 4);
    let error = HistoryDirectory::load(path.path().to_owned()).err().expect("is refused");
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    assert_eq!(names(path.path()), ["sled-1"]);
    drop(first);
    assert_eq!(Opened::at(path.path()).numbers(), [0, 1, 2]);
}

#[test]
fn an_unfinished_replacement_or_snapshot_is_ignored() {
    let path = temporary();
    Opened::at(path.path()).store(0..5, 4);
    write_first_release(&path.path().join("sled-2"), 0..2);
    fs::write(path.path().join("sled-1/snap.FF.generating"), "").expect("is written");
    assert_eq!(Opened::at(path.path()).numbers(), [0, 1, 2, 3, 4]);
    Opened::at(path.path()).store(5..6, 4);
    assert_eq!(names(path.path()), ["sled-2"]);
    assert_eq!(Opened::at(path.path()).numbers(), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn an_import_that_is_interrupted_at_any_record_loses_and_repeats_nothing() {
    for stored in 0..=6 {
        let path = temporary();
        Opened::at(path.path()).store(0..stored, 4);
        write_first_release(path.path(), 0..3);
        write_records_file(path.path(), 3..6);
        assert_eq!(Opened::at(path.path()).numbers(), [0, 1, 2, 3, 4, 5], "before a write");
        Opened::at(path.path()).store(6..7, 4);
        assert_eq!(names(path.path()).len(), 1, "{:?}", names(path.path()));
        assert_eq!(Opened::at(path.path()).numbers(), [0, 1, 2, 3, 4, 5, 6]);
    }
}

#[test]
fn a_records_file_ends_at_a_torn_or_damaged_record() {
    let directory = temporary();
    write_records_file(directory.path(), 0..3);
    let path = directory.path().join("elections.records");
    let whole = fs::read(&path).expect("is read");
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x80;
        for damaged in [&whole[..at], &flipped] {
            fs::write(&path, damaged).expect("is written");
            assert_eq!(records_file::read(&path).expect("is read").len(), at / 20, "{at}");
        }
    }
}

#[test]
fn a_damaged_database_is_set_aside_whichever_release_wrote_it() {
    let path = temporary();
    Opened::at(path.path()).store(0..3, 4);
    for database in [path.path().join("sled-1"), path.path().to_owned()] {
        if database == path.path() {
            write_first_release(&database, 0..3);
        }
        fs::write(database.join("snap.7"), "no snapshot of sled").expect("is written");
        Opened::at(path.path()).store(7..8, 4);
        assert!(path.path().join("damaged/snap.7").exists());
        assert_eq!(Opened::at(path.path()).numbers().last(), Some(&7));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    })]

    #[test]
    #[ignore = "second tier"]
    fn after_garbage_or_truncation_no_record_is_wrong_and_new_ones_are_stored(
        file: Index,
        at: Index,
        garbage in prop::option::of(prop::collection::vec(any::<u8>(), 1..600)),
    ) {
        let path = temporary();
        Opened::at(path.path()).store(0..300, 400).store(300..301, 200_000);
        Opened::at(path.path()).store(301..600, 400);
        // Half of the cases strike the largest file.
        let mut files = files(path.path());
        files.extend(vec![path.path().join("sled-2/db"); files.len()]);
        // sled removes some files in the background, also after it was closed.
        let files = files.iter().filter_map(|file| Some((file, fs::read(file).ok()?)));
        let (file, mut bytes) = file.get(&Vec::from_iter(files)).clone();
        let at = at.index(bytes.len());
        match garbage {
            Some(garbage) => bytes[at..].iter_mut().zip(garbage).for_each(|(old, new)| *old = new),
            None => bytes.truncate(at),
        }
        fs::write(file, bytes).unwrap();

        let numbers = Opened::at(path.path()).store(600..601, 4).numbers();
        prop_assert!(numbers.is_sorted_by(|a, b| a < b));
        prop_assert_eq!(Opened::at(path.path()).numbers(), numbers);
    }
}
