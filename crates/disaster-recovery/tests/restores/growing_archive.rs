//! Reads an archive while its cluster adds a segment, as every drill does. Each test repeats the
//! read with the segment arriving between any two calls to the store.

use std::sync::Arc;

use mainstay_disaster_recovery::{Archive, RestoreTarget, restore, verify};
use mainstay_world::{Instant, sleep};

use crate::{
    CLUSTER, Recorded, segment_name, small,
    survey::{CALL_TIME, DistantStore},
};

/// `prepare` gives a cluster with entries that are not in a segment yet.
async fn assert_readable_whenever_the_segment_arrives(prepare: impl AsyncFn() -> Recorded) {
    for calls_before in 0.. {
        let mut recorded = prepare().await;
        let archived = recorded.restored(RestoreTarget::Newest).await.store.hash();
        let archive = Archive::new(Arc::new(DistantStore(Arc::clone(&recorded.objects))), CLUSTER);
        let began = Instant::now();
        let arrival = CALL_TIME * calls_before + CALL_TIME / 2;
        let archiving = async {
            sleep(arrival).await;
            recorded.cut().await;
            recorded.record_sites();
        };
        let reading = async {
            let restoring = restore(&archive, RestoreTarget::Newest, &|_progress| {});
            let (restored, verified) = tokio::join!(restoring, verify(&archive, &|_progress| {}));
            (restored, verified, began.elapsed())
        };
        let ((), (restored, verified, reading_time)) = tokio::join!(archiving, reading);

        let restored =
            restored.unwrap_or_else(|error| panic!("after {calls_before} calls: {error}"));
        assert!([archived, recorded.store.hash()].contains(&restored.store.hash()));
        assert_eq!(verified.expect("is listed").problems, [""; 0], "after {calls_before} calls");
        if arrival > reading_time {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_catches_up_with_the_newest_base_is_no_sign_of_lost_segments() {
    assert_readable_whenever_the_segment_arrives(async || {
        let mut recorded = small().await;
        recorded.put("d", "1");
        recorded.base().await;
        recorded
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_segment_after_the_newest_base_needs_no_expired_segment() {
    assert_readable_whenever_the_segment_arrives(async || {
        let mut recorded = small().await;
        recorded.spoil(&segment_name(1), Vec::clear).await;
        recorded.base().await;
        recorded.put("d", "1");
        recorded
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_first_segment_and_the_record_that_follows_it_are_no_sign_of_lost_segments() {
    assert_readable_whenever_the_segment_arrives(async || {
        let mut recorded = Recorded::begin().await;
        recorded.put("a", "1");
        recorded
    })
    .await;
}
