//! Spare segments while they are being filled.

use std::time::Duration;

use mainstay_storage::{Identity, LogEntry, StorageOptions};
use mainstay_world::{Instant, sleep};

use crate::{
    faulty_disk::FaultyDisk,
    files::{directory_after, disk_with},
    harness::{OURS, append, open_as, run_process, small},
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
fn a_refused_start_leaves_an_unfinished_segment_in_place() {
    let mut files = directory_after(async |_storage| {});
    files.insert("log-00000000000000000009.tmp".to_owned(), vec![0; 512]);
    let (disk, another) = (disk_with(&files), Identity { cluster_id: 8, ..OURS });
    assert!(run_process(open_as(&disk, another, small())).is_err());
    assert_eq!(disk.directory().files(), files);
}
