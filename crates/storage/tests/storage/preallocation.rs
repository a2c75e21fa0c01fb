//! Spare segments while they are being filled.

use std::time::Duration;

use mainstay_storage::{FreeSpaceState, Identity, LogEntry, StorageOptions};
use mainstay_world::{Instant, sleep, timeout};

use crate::{
    faulty_disk::FaultyDisk,
    files::{directory_after, disk_with},
    harness::{OURS, append, open_as, read_all, run_process, small},
};

const MIB: u64 = 1024 * 1024;

#[test]
fn a_spare_segment_is_filled_slowly_unless_the_log_needs_it() {
    run_process(async {
        let options = StorageOptions {
            segment_bytes: 2 * MIB,
            first_segment_bytes: 2 * MIB,
            preallocate_step_bytes: MIB,
            ..small()
        };
        let disk = FaultyDisk::new(1);
        let (storage, _recovered) = open_as(&disk, OURS, options).await.expect("opens");
        sleep(Duration::from_millis(9)).await;
        let spare = disk.directory().files().into_iter().find(|(name, _)| name.ends_with(".tmp"));
        assert_eq!(spare.map(|(_name, zeros)| zeros.len()), Some(5 * 64 * 1024));

        let began = Instant::now();
        for index in 1..=4 {
            let entry = LogEntry { index, term: 1, payload: vec![1; 3 << 19].into() };
            append(&storage, vec![entry]).await.expect("is stored");
        }
        assert!(began.elapsed() <= Duration::from_millis(6), "one pause a segment at most");
    });
}

#[test]
fn a_spare_segment_that_is_deleted_while_it_is_filled_is_made_again() {
    run_process(async {
        let disk = FaultyDisk::new(1);
        let (storage, _) = open_as(&disk, OURS, StorageOptions::default()).await.expect("opens");
        sleep(Duration::from_millis(3)).await;
        let spare = disk.directory().files().into_keys().find(|name| name.ends_with(".tmp"));
        disk.lane("side").remove(&spare.expect("is being filled")).await.expect("is removed");
        for index in 1..=16 {
            let entry = LogEntry { index, term: 1, payload: vec![1; 1 << 18].into() };
            append(&storage, vec![entry]).await.expect("is stored");
        }
        assert_eq!(read_all(&storage).await.len(), 16);
    });
}

#[test]
fn the_files_of_a_new_log_are_small_and_a_start_makes_room_by_the_length_of_the_log() {
    let disk = FaultyDisk::new(1);
    let largest = || {
        let mut segments = disk.directory().files();
        segments.retain(|name, _| name.starts_with("log-"));
        segments.values().map(Vec::len).max().unwrap_or(0) as u64
    };
    run_process(async {
        let (storage, _) = open_as(&disk, OURS, StorageOptions::default()).await.expect("opens");
        sleep(Duration::from_secs(5)).await;
        assert!(largest() < 2 * MIB, "{} bytes", largest());
        for index in 1..=16 {
            let entry = LogEntry { index, term: 1, payload: vec![1; 1 << 18].into() };
            append(&storage, vec![entry]).await.expect("is stored");
        }
    });
    let before = disk.directory().files();
    run_process(async {
        let _running = open_as(&disk, OURS, StorageOptions::default()).await.expect("opens");
        let mut new = disk.directory().files();
        new.retain(|name, _| name.starts_with("log-") && !before.contains_key(name));
        let active = new.values().next().expect("a start makes a segment");
        let room = active.iter().rev().take_while(|byte| **byte == 0).count() as u64;
        assert!(room >= 4 * MIB, "{room} bytes");
    });
}

#[test]
fn a_young_log_has_a_whole_segment_in_reserve_when_another_program_fills_the_disk() {
    const ENTRY_BYTES: u64 = 64 * 1024;
    // Three quarters of the reserve leave room for a start; after all of it, none is promised.
    for (reserve_used, must_start) in [(12 * MIB, true), (16 * MIB, false)] {
        let disk = FaultyDisk::new(1);
        let count = reserve_used / ENTRY_BYTES;
        run_process(async {
            let (storage, _) =
                open_as(&disk, OURS, StorageOptions::default()).await.expect("opens");
            sleep(Duration::from_secs(5)).await;
            let used = u64::MAX - disk.directory().free_bytes();
            disk.directory().capacity = used;
            for index in 1..=count {
                // With its frame, an entry takes just this much.
                let payload = vec![1; usize::try_from(ENTRY_BYTES).expect("fits") - 4_096].into();
                let appended = append(&storage, vec![LogEntry { index, term: 1, payload }]);
                let appended = timeout(Duration::from_secs(60), appended).await;
                appended.unwrap_or_else(|_| panic!("entry {index} waits")).expect("is stored");
            }
            assert_eq!(*storage.space().borrow(), FreeSpaceState::ReserveUsed);
        });
        disk.directory().kill_process();
        if must_start {
            run_process(async {
                let (storage, _) =
                    open_as(&disk, OURS, StorageOptions::default()).await.expect("opens");
                assert_eq!(read_all(&storage).await.len() as u64, count);
            });
        }
    }
}

#[test]
fn the_reserve_lasts_through_restarts_while_another_program_takes_all_free_space() {
    let (disk, mut index) = (FaultyDisk::new(1), 0);
    for start in 0..5 {
        run_process(async {
            let opened = open_as(&disk, OURS, StorageOptions::default()).await;
            let (storage, _) = opened.unwrap_or_else(|error| panic!("start {start}: {error}"));
            sleep(Duration::from_secs(2)).await;
            for _entry in 0..3 {
                let used = disk.directory().files().values().map(Vec::len).sum::<usize>();
                disk.directory().capacity = used as u64;
                index += 1;
                let entry = LogEntry { index, term: 1, payload: vec![1; 1 << 19].into() };
                let appended =
                    timeout(Duration::from_secs(60), append(&storage, vec![entry])).await;
                appended.unwrap_or_else(|_| panic!("entry {index} waits")).expect("is stored");
                sleep(Duration::from_secs(1)).await;
            }
        });
        disk.directory().kill_process();
    }
}

#[test]
fn the_files_of_the_reserve_go_when_the_spare_segment_is_a_full_one() {
    let disk = FaultyDisk::new(1);
    let reserved =
        || disk.directory().files().keys().filter(|name| name.starts_with("reserve-")).count();
    run_process(async {
        let options = StorageOptions { segment_bytes: 64 * 1024, ..small() };
        let (storage, _) = open_as(&disk, OURS, options).await.expect("opens");
        sleep(Duration::from_secs(2)).await;
        assert!(reserved() > 0);
        for index in 1..=64 {
            let entry = LogEntry { index, term: 1, payload: vec![1; 2_048].into() };
            append(&storage, vec![entry]).await.expect("is stored");
        }
        sleep(Duration::from_secs(2)).await;
        assert_eq!(reserved(), 0);
    });
}

#[test]
fn a_refused_start_leaves_an_unfinished_segment_in_place() {
    let mut files = directory_after(async |_storage| {});
    files.insert("log-00000000000000000009.tmp".to_owned(), vec![0; 512]);
    let (disk, another) = (disk_with(&files), Identity { cluster_id: 8, ..OURS });
    assert!(run_process(open_as(&disk, another, small())).is_err());
    assert_eq!(disk.directory().files(), files);
}
