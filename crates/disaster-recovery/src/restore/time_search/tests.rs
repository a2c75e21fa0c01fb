//! Restores by time from archives that were written with wrong clocks.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_kv::{
    Chain, ClockStamp, Command, ENVELOPE_FORMAT, HighWaterMarks, Proposal, Put, Store,
};
use mainstay_site_roles::chain_after;
use mainstay_storage::{Identity, LogEntry, LogPosition};
use mainstay_world::MemoryObjectStore;

use crate::{
    archive::{
        base::{BaseSnapshot, BaseSnapshotPart, SnapshotPartBuffer},
        object_names::BaseSnapshotName,
        point::StoreFingerprint,
        segment::{ChainEnd, ChainEndKind, ChainTail},
    },
    restore::{RestoredState, restore, time_search::*},
};

const MONTHS_MS: i64 = 60 * 24 * 3_600 * 1_000;
const WAIT: Duration = Duration::from_secs(1);

/// A cluster that writes and archives one key every ten seconds, from an hour ago on.
struct ArchivingCluster {
    first: Archive,
    archive: Archive,
    store: Store,
    tail: Option<ChainTail>,
    start_ms: u64,
    writes: u64,
}

impl ArchivingCluster {
    async fn begin() -> Self {
        let archive = Archive::new(Arc::new(MemoryObjectStore::default()), 1).without_retries();
        let start_ms = world::wall_clock_ms() - 3_600_000;
        let first = archive.clone();
        let mut own = Self { first, archive, store: Store::new(), tail: None, start_ms, writes: 0 };
        own.base().await;
        own
    }

    fn identity(&self) -> Identity {
        Identity { cluster_id: self.archive.cluster_id(), node_id: 1, epoch: 1 }
    }

    fn point(&self) -> RestorePoint {
        let Self { store, writes, .. } = self;
        let state = Some(StoreFingerprint { revision: store.revision(), hash: store.hash() });
        let position = LogPosition { index: *writes, term: 1 };
        RestorePoint { position, sequence: store.sequence(), wall_ms: store.wall_ms(), state }
    }

    /// Writes `count` keys; `clock` makes the wall time of each from the true one.
    async fn write(&mut self, count: u64, clock: impl Fn(u64) -> u64) {
        for _ in 0..count {
            let from = self.point();
            self.writes += 1;
            let (key, value) = (self.writes.to_string().into(), Some(Bytes::new()));
            let put = Put { key, value, lease: Some(0), want_previous: false };
            let envelope = Envelope {
                format: ENVELOPE_FORMAT,
                epoch: 1,
                stamp: ClockStamp { term: 1, time_ms: self.writes * 10_000 },
                wall_ms: clock(self.start_ms + self.writes * 10_000),
                proposal: Proposal::unattributed(Command::Put(put)),
            };
            let payload = envelope.to_bytes().expect("encodes");
            self.store.apply(envelope, 1);
            let entries = vec![LogEntry { index: self.writes, term: 1, payload }];
            self.add(ChainTail::next(
                self.tail.as_ref(),
                self.identity(),
                from,
                self.point(),
                entries,
            ))
            .await;
        }
    }

    async fn add(&mut self, segment: Segment) {
        let written = self.archive.create_segment(segment.clone().into(), WAIT).await;
        self.tail = Some(ChainTail::of(&segment, written.expect("is written").expect("is free")));
    }

    async fn base(&mut self) -> BaseSnapshotName {
        let (at, names) = (self.point(), self.archive.names());
        let name = BaseSnapshotName { index: at.position.index, wall_ms: at.wall_ms, upload: 0 };
        let (mut walk, mut buffer) = (self.store.snapshot_begin(), SnapshotPartBuffer::default());
        while let Some(chunk) = self.store.snapshot_next(&mut walk, 1 << 16) {
            assert_eq!(buffer.push(&chunk), None, "one part is enough");
        }
        self.store.snapshot_end(walk);
        let (part, bytes) = BaseSnapshotPart::pack(&buffer.finish().expect("it has chunks"));
        let next_segment = self.tail.as_ref().map_or(1, |tail| tail.number + 1);
        let base =
            BaseSnapshot { written_by: self.identity(), name, at, next_segment, parts: vec![part] };
        self.archive.create(&names.part(&name, 0), bytes, WAIT).await.expect("is new");
        self.archive.create(&names.base(&name), base.to_bytes(), WAIT).await.expect("is new");
        name
    }

    /// Ends the chain, and goes on in the next one with revisions above `jump`.
    async fn fail_over(&mut self, jump: u64) {
        let end =
            ChainEnd { successor: 2, successor_epoch: 2, wall_ms: 0, kind: ChainEndKind::Failover };
        let next = self.archive.sibling(chain_after(Chain::default(), &end).id);
        self.add(ChainTail::end(self.tail.as_ref(), self.identity(), self.point(), end)).await;
        self.store.begin_epoch(HighWaterMarks { sequence: jump, revision: jump });
        (self.archive, self.tail) = (next, None);
        self.base().await;
    }

    /// Restores the state five seconds after the write with this number.
    async fn after(&self, write: u64) -> Result<RestoredState, RestoreFailure> {
        let target = RestoreTarget::Time(self.start_ms + write * 10_000 + 5_000);
        restore(&self.first, target, &|_progress| {}).await
    }

    async fn assert_restores(&self, writes: impl IntoIterator<Item = u64>) {
        for write in writes {
            assert_eq!(self.after(write).await.expect("is restored").store.key_count(), write);
        }
    }
}

fn off_by(error_ms: i64) -> impl Fn(u64) -> u64 {
    move |true_ms| true_ms.saturating_add_signed(error_ms)
}

#[tokio::test(start_paused = true)]
async fn every_time_is_restored_although_entries_and_bases_have_wrong_times() {
    for error_ms in [MONTHS_MS, -MONTHS_MS] {
        let mut writer = ArchivingCluster::begin().await;
        for (count, error_ms) in [(100, 0), (3, error_ms), (60, 0), (40, error_ms), (30, 0)] {
            writer.write(count, off_by(error_ms)).await;
            writer.base().await;
        }
        writer.assert_restores([1, 50, 100, 101, 103, 104, 163, 180, 203, 204, 233]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_time_that_an_earlier_version_pinned_fails_and_names_the_revisions_around_it() {
    let mut writer = ArchivingCluster::begin().await;
    writer.write(10, off_by(0)).await;
    let pinned_ms = off_by(MONTHS_MS)(writer.start_ms);
    writer.write(100, |_true_ms| pinned_ms).await;
    writer.assert_restores([9, 10]).await;
    let message = writer.after(50).await.expect_err("is unknown").to_string();
    for words in ["--revision", "revision 11 of", "revision 52 of"] {
        assert!(message.contains(words), "{message}");
    }
    // A right time after them bounds them.
    writer.write(1, off_by(0)).await;
    writer.assert_restores([50, 111]).await;
}

#[tokio::test(start_paused = true)]
async fn a_time_is_found_in_its_chain_and_revisions_stay_above_those_of_later_chains() {
    const JUMP: u64 = 1 << 50;
    let mut writer = ArchivingCluster::begin().await;
    writer.write(5, off_by(0)).await;
    writer.write(5, off_by(MONTHS_MS)).await;
    writer.fail_over(JUMP).await;
    writer.write(5, off_by(0)).await;
    writer.assert_restores([3, 8, 11, 15]).await;
    assert_eq!(
        writer.after(3).await.expect("is restored").reached,
        writer.store.high_water_marks()
    );
}

#[tokio::test(start_paused = true)]
async fn where_the_segments_have_expired_only_the_times_of_bases_are_restored() {
    let mut writer = ArchivingCluster::begin().await;
    let mut bases = Vec::new();
    for error_ms in [0, -MONTHS_MS, 0, 0] {
        writer.write(5, off_by(error_ms)).await;
        bases.push(writer.base().await);
    }
    for number in 1..=15 {
        writer.archive.delete(&writer.archive.names().segment(number)).await.expect("is there");
    }
    writer.assert_restores([15, 16, 20]).await;
    for write in [3, 7, 12] {
        writer.after(write).await.expect_err("has expired");
    }
    let of_base =
        restore(&writer.first, RestoreTarget::Time(bases[0].wall_ms), &|_progress| {}).await;
    assert_eq!(of_base.expect("is restored").store.key_count(), 5);
}
