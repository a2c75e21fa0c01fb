//! Restores whose values do not fit into the cache.

use std::{assert_matches, fs, path::Path};

use bytes::Bytes;
use mainstay_disaster_recovery::{
    Destination, RestoreFailureCause, RestoreTarget, RestoredCluster, TimeLines, ValueScratch,
    restore_within,
};
use mainstay_kv::{Command, KeyRange, Put, RangeQuery};
use mainstay_world::{Scope, test_support::temporary_directory};

use crate::{Recorded, pairs, plan, silent};

const VALUE_BYTES: usize = 2_000;
const CACHE_BYTES: u64 = 4_096;

/// 30 versions in a store of the oldest format, 10 of them in a base. Each put reads the value
/// that it replaces.
async fn recorded() -> Recorded {
    let mut recorded = Recorded::begin().await;
    for round in 0..3 {
        for key in 0..10 {
            let value = Some(Bytes::from(vec![10 * round + key; VALUE_BYTES]));
            let key = Bytes::from(vec![b'a' + key]);
            recorded.write(Command::Put(Put { key, value, lease: Some(0), want_previous: true }));
        }
        recorded.cut().await;
        if round == 0 {
            recorded.base().await;
        }
    }
    recorded
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("exists").flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

#[tokio::test]
async fn a_restore_with_a_tiny_cache_reaches_the_same_hash_with_nearly_all_values_cold() {
    let (recorded, directory) = (recorded().await, temporary_directory());
    let scratch = ValueScratch::new(directory.path().to_path_buf(), CACHE_BYTES);
    let restoring = restore_within(&recorded.archive, RestoreTarget::Newest, scratch, &|_| {});
    let store = Scope::production().run(restoring).await.expect("can be restored").store;
    assert_eq!(store.hash(), recorded.store.hash());
    assert!(store.cold_value_bytes() >= 30 * VALUE_BYTES as u64 - CACHE_BYTES);
    assert_eq!(names(directory.path()), [""; 0]);
}

#[tokio::test]
async fn cold_values_can_be_read_and_become_value_files_of_the_new_cluster() {
    let (recorded, directory) = (recorded().await, temporary_directory());
    let scratch = || ValueScratch::new(directory.path().to_path_buf(), CACHE_BYTES);
    let (archive, newest, progress) = (&recorded.archive, RestoreTarget::Newest, silent());
    let lines = TimeLines::read(archive).await.expect("can be listed");
    let restoring = RestoredCluster::of_archive(&lines, archive, newest, scratch(), &progress);
    let restored = Scope::production().run(Box::pin(restoring)).await.expect("can be restored");
    let found = restored.pairs(&RangeQuery::new(KeyRange::all())).await.expect("can be read");
    assert_eq!(found, pairs(&recorded.store));

    let into = directory.path().join("new");
    let destination = Destination::NewDirectory(into.clone());
    let plan = Scope::production().run(plan(archive, None, newest, scratch())).await;
    let creating = plan.create_cluster(&destination, "n1".to_owned(), &progress);
    Box::pin(creating).await.expect("reads back as it was written");
    assert_eq!(names(directory.path()), ["new"]);
    assert!(names(&into).iter().any(|name| name.starts_with("values-")), "{:?}", names(&into));
}

#[tokio::test]
async fn a_place_that_cannot_be_written_is_named_and_the_archive_is_not_blamed() {
    let (recorded, directory) = (recorded().await, temporary_directory());
    let scratch = ValueScratch::new(directory.path().join("missing"), CACHE_BYTES);
    let restoring = restore_within(&recorded.archive, RestoreTarget::Newest, scratch, &|_| {});
    let refused = Scope::production().run(restoring).await.expect_err("has no place");
    assert_matches!(*refused.failure, RestoreFailureCause::Values(_), "{refused}");
    assert!(refused.to_string().contains("missing"), "{refused}");
    assert_eq!(names(directory.path()), [""; 0]);
}
