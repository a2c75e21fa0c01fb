//! Reads random logs, whole and damaged, and compares them with what was written.

use std::collections::BTreeMap;

use proptest::{
    prelude::*,
    sample::Index,
    test_runner::{Config, RngSeed, TestRunner},
};

use super::*;
use crate::data_dir::tests::fixture::{CLUSTER_ID, LogWriter, put_request};

/// The contents of files by name.
type Files = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Clone, Copy)]
enum Step {
    /// A put of this many bytes; the empty entry of a leader for 0.
    Append(usize),
    Commit,
    /// A new leader replaces the uncommitted entries.
    Replace,
    Snapshot,
    Cut,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        1 => Just(Step::Append(0)),
        5 => (1..1_200usize).prop_map(Step::Append),
        3 => Just(Step::Commit),
        1 => Just(Step::Replace),
        1 => Just(Step::Snapshot),
        1 => Just(Step::Cut),
    ];
    prop::collection::vec(step, 0..30)
}

fn runner() -> TestRunner {
    let rng_seed = RngSeed::Fixed(1);
    TestRunner::new(Config { cases: 500, rng_seed, failure_persistence: None, ..Config::default() })
}

/// The files after `steps`, and the log that they contain.
fn write(steps: &[Step]) -> (Files, Log) {
    let mut files = LogWriter::new(1);
    let mut log = Log {
        owner: Metadata { member_id: 1, cluster_id: CLUSTER_ID },
        state: HardState::default(),
        snapshot: SnapshotRecord::default(),
        entries: Vec::new(),
    };
    let append = |files: &mut LogWriter, log: &mut Log, len| {
        let (index, term) = (log.last_index() + 1, log.state.term);
        let (data, kind) = match len {
            0 => (Bytes::new(), EntryKind::Inert),
            _ => (put_request(len), EntryKind::Request(put_request(len).into())),
        };
        files.entry(index, term, data);
        log.entries.push(Entry { index, term, kind });
    };
    for step in steps {
        let commit = log.state.commit;
        match *step {
            Step::Append(len) => append(&mut files, &mut log, len),
            Step::Commit => log.state.commit = log.last_index(),
            Step::Replace => {
                log.state.term += 1;
                log.entries.retain(|entry| entry.index <= commit);
                append(&mut files, &mut log, 0);
            }
            Step::Snapshot if commit > log.snapshot.index => {
                log.snapshot = SnapshotRecord { index: commit, term: 1, members: None };
                log.entries.retain(|entry| entry.index > commit);
                files.snapshot(&log.snapshot);
            }
            Step::Snapshot => {}
            Step::Cut => files.cut(),
        }
        files.state(log.state);
    }
    (files.files, log)
}

fn read(files: &Files) -> Result<Log, ConversionError> {
    let names: Vec<String> = files.keys().cloned().collect();
    Log::read(Path::new(""), &names, 0, |path| {
        Ok(files[&path.display().to_string()].clone().into())
    })
}

fn last(files: &mut Files) -> &mut Vec<u8> {
    files.values_mut().next_back().expect("has a file")
}

#[test]
fn a_log_is_read_as_it_was_written() {
    let checked = runner().run(&(steps(), 0..2_000usize), |(steps, zeros)| {
        let (mut files, log) = write(&steps);
        last(&mut files).extend(vec![0; zeros]);
        prop_assert_eq!(read(&files).expect("is sound"), log.clone());
        files.insert("0.tmp".to_owned(), Vec::new());
        prop_assert_eq!(read(&files).expect("is sound"), log);
        Ok(())
    });
    checked.expect("holds");
}

#[test]
fn a_torn_write_loses_only_itself() {
    let checked = runner().run(&(steps(), any::<Index>()), |(mut steps, end)| {
        let (mut whole, log) = write(&steps);
        steps.push(Step::Append(3 * SECTOR_LEN));
        let (mut files, _longer) = write(&steps);
        let (start, file) = (last(&mut whole).len(), last(&mut files));
        let first_lost =
            (start + FRAME_HEAD_LEN + end.index(SECTOR_LEN)).next_multiple_of(SECTOR_LEN);
        file[first_lost..].fill(0);
        prop_assert_eq!(read(&files).expect("is not damaged"), log);
        Ok(())
    });
    checked.expect("holds");
}

#[test]
fn a_flipped_bit_changes_no_entry_and_at_most_looks_like_a_torn_write() {
    let checked = runner().run(&(steps(), any::<[Index; 2]>()), |(steps, [file, bit])| {
        let (mut files, log) = write(&steps);
        let at = file.index(files.len());
        let file = files.values_mut().nth(at).expect("exists");
        let bit = bit.index(file.len() * 8);
        file[bit / 8] ^= 1 << (bit % 8);
        let is_last = at + 1 == files.len();
        if let Ok(found) = read(&files) {
            // A length that points beyond the last file cannot be told from a torn write.
            let mut prefixes = (0..=steps.len()).map(|len| write(&steps[..len]).1.entries);
            let is_torn = is_last && prefixes.any(|entries| entries.ends_with(&found.entries));
            let is_whole = found.last_index() == log.last_index()
                && (found.entries.ends_with(&log.entries) || log.entries.ends_with(&found.entries));
            prop_assert!(is_whole || is_torn);
        }
        Ok(())
    });
    checked.expect("holds");
}

#[test]
fn arbitrary_bytes_after_any_part_of_a_log_cause_no_panic() {
    let garbage = prop::collection::vec(any::<u8>(), 0..100);
    let checked = runner().run(&(steps(), any::<Index>(), garbage), |(steps, end, garbage)| {
        let (mut files, _log) = write(&steps);
        let file = last(&mut files);
        file.truncate(end.index(file.len()));
        file.extend(garbage);
        let _any = read(&files);
        Ok(())
    });
    checked.expect("holds");
}

#[test]
fn a_missing_or_damaged_file_is_named() {
    let steps = [Step::Append(9), Step::Cut, Step::Append(9), Step::Cut, Step::Append(9)];
    let (files, _log) = write(&steps);
    let names: Vec<&String> = files.keys().collect();
    let error = |change: &dyn Fn(&mut Files)| {
        let mut files = files.clone();
        change(&mut files);
        read(&files).expect_err("is damaged").to_string()
    };
    let without_first = error(&|files| drop(files.remove(names[0])));
    assert!(without_first.contains("are not all there"), "{without_first}");
    let without_second = error(&|files| drop(files.remove(names[1])));
    assert!(without_second.contains(names[0].as_str()), "{without_second}");
    let flipped = error(&|files| {
        let file = last(files);
        let value = file.iter().rposition(|byte| *byte == b'v').expect("has a value");
        file[value] = b'w';
    });
    assert!(flipped.contains(names[2].as_str()) && flipped.contains("is damaged"), "{flipped}");
}

#[test]
fn requests_are_told_apart_by_their_field() {
    let request = |tag: u32| {
        // An id, then an empty message in the field.
        let mut bytes = vec![8, 7];
        prost::encoding::bytes::encode(tag, &Vec::<u8>::new(), &mut bytes);
        Bytes::from(bytes)
    };
    for tag in [2, 3, 11, 1012, 1102, 1301] {
        assert_eq!(
            EntryKind::of_request(&request(tag), false),
            Some(EntryKind::Inert),
            "field {tag}"
        );
    }
    for tag in [4, 5, 6, 7, 8, 9, 10, 77, 1000, 1011, 1100, 1204] {
        let kind = EntryKind::Request(request(tag).into());
        assert_eq!(EntryKind::of_request(&request(tag), false), Some(kind), "field {tag}");
    }
}
