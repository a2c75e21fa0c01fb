//! Restores from archives in memory, whose every revision was recorded while they were written.

mod cold_values;
mod encrypted;
mod growing_archive;
mod role_changes;
mod survey;
mod time_lines;

use std::{assert_matches, collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use mainstay_disaster_recovery::{
    Archive, BaseSnapshot, BaseSnapshotName, BaseSnapshotPart, Digest, NewClusterPlan, OwnArchive,
    ProgressReporter, RestoreFailure, RestoreFailureCause, RestorePoint, RestoreTarget,
    RestoredState, Segment, SegmentContent, Sources, StoreFingerprint, TimeLines, ValueScratch,
    Wanted, restore, verify,
};
use mainstay_kv::{
    ClockStamp, Command, Delete, ENVELOPE_FORMAT, Envelope, HighWaterMarks, KeyRange, KeyValue,
    Proposal, Put, RangeQuery, Store,
};
use mainstay_storage::{Identity, LogEntry, LogPosition};
use mainstay_world::{MemoryObjectStore, ObjectStore, test_support::WAIT_TIMEOUT};
use proptest::prelude::*;

const CLUSTER: u64 = 7;

const WRITTEN_BY: Identity = Identity { cluster_id: CLUSTER, node_id: 1, epoch: 3 };
const TERM: u64 = 2;

/// A cluster that archives what it does.
struct Recorded {
    objects: Arc<MemoryObjectStore>,
    /// The first chain.
    archive: Archive,
    /// The writer of the present chain.
    written_by: Identity,
    store: Store,
    time_ms: u64,
    last: LogPosition,
    /// The end of the last segment.
    cut: RestorePoint,
    entries: Vec<LogEntry>,
    /// The number of chains so far.
    chains: usize,
    segments: u64,
    unbroken_since: u64,
    previous: Digest,
    /// All pairs after each entry, by the revision and time that it led to.
    states: Vec<(u64, u64, Vec<KeyValue>)>,
}

fn pairs(store: &Store) -> Vec<KeyValue> {
    store.range(&RangeQuery::new(KeyRange::all())).expect("the present").pairs
}

impl Recorded {
    async fn begin() -> Self {
        let objects = Arc::new(MemoryObjectStore::default());
        let archive = Archive::new(Arc::clone(&objects) as Arc<dyn ObjectStore>, CLUSTER);
        let store = Store::new();
        let last = LogPosition { index: 0, term: 1 };
        let cut = point(&store, last);
        let mut recorded = Self {
            objects,
            archive: archive.without_retries(),
            written_by: WRITTEN_BY,
            time_ms: 1_000,
            last,
            cut,
            entries: Vec::new(),
            chains: 1,
            segments: 0,
            unbroken_since: 1,
            previous: Digest::default(),
            states: vec![(1, 0, Vec::new())],
            store,
        };
        recorded.base().await;
        recorded
    }

    fn envelope(&self, command: Command) -> Envelope {
        Envelope {
            format: ENVELOPE_FORMAT,
            epoch: self.written_by.epoch,
            stamp: ClockStamp { term: TERM, time_ms: self.time_ms },
            wall_ms: 1_000_000 + self.time_ms,
            proposal: Proposal::unattributed(command),
        }
    }

    fn write(&mut self, command: Command) {
        let envelope = self.envelope(command);
        let payload = envelope.to_bytes().expect("encodes");
        self.last = LogPosition { index: self.last.index + 1, term: TERM };
        self.entries.push(LogEntry { index: self.last.index, term: TERM, payload });
        self.store.apply(envelope, TERM);
        self.states.push((self.store.revision(), self.store.wall_ms(), pairs(&self.store)));
    }

    fn put(&mut self, key: &str, value: &str) {
        self.write(put(key, value, 0));
    }

    /// Ends a segment.
    async fn cut(&mut self) {
        if self.entries.is_empty() {
            return;
        }
        let content = SegmentContent::Entries(std::mem::take(&mut self.entries));
        self.add_segment(point(&self.store, self.last), content).await;
    }

    async fn add_segment(&mut self, to: RestorePoint, content: SegmentContent) {
        self.segments += 1;
        let Self { written_by, segments: number, previous, unbroken_since, cut: from, .. } = *self;
        let segment = Segment { written_by, number, previous, unbroken_since, from, to, content };
        let chain = Archive::new(Arc::clone(&self.objects) as _, written_by.cluster_id);
        let written = chain.create_segment(segment.into(), WAIT_TIMEOUT).await.expect("is written");
        self.previous = written.expect("the number is free");
        self.cut = to;
    }

    /// Gives the next segment this number, as a primary does that has lost its newest segments.
    const fn restart_at(&mut self, number: u64) {
        (self.segments, self.unbroken_since) = (number - 1, number);
    }

    /// Uploads a base.
    async fn base(&mut self) {
        self.base_in(&format!("{:016x}", self.written_by.cluster_id)).await;
    }

    async fn base_in(&mut self, directory: &str) {
        let at = point(&self.store, self.last);
        let name = BaseSnapshotName { index: at.position.index, wall_ms: at.wall_ms, upload: 0 };
        let mut walk = self.store.snapshot_begin();
        let mut parts = Vec::new();
        // Two chunks in a part.
        while let Some(first) = self.store.snapshot_next(&mut walk, 500) {
            let second = self.store.snapshot_next(&mut walk, 500);
            let object = part([Some(first), second]);
            let location = format!("{directory}/parts/{name}/{:06}", parts.len());
            self.objects.create(&location, object.clone()).await.expect("is new");
            let bytes = u32::try_from(object.len()).expect("is small");
            parts.push(BaseSnapshotPart { bytes, digest: Digest::of(&object) });
        }
        self.store.snapshot_end(walk);
        let next_segment = self.segments + 1;
        let base = BaseSnapshot { written_by: self.written_by, name, at, next_segment, parts };
        let location = format!("{directory}/bases/{name}");
        self.objects.create(&location, base.to_bytes()).await.expect("is new");
    }

    /// Replaces an object by what `spoil` makes of it, or removes it.
    async fn spoil(&self, name: &str, spoil: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.objects.get(name, usize::MAX).await.expect("is there").to_vec();
        self.objects.delete(name).await.expect("is there");
        spoil(&mut bytes);
        if !bytes.is_empty() {
            self.objects.create(name, bytes.into()).await.expect("is gone");
        }
    }

    async fn restored(&self, target: RestoreTarget) -> RestoredState {
        restore(&self.archive, target, &|_progress| {}).await.expect("can be restored")
    }

    async fn refused(&self, target: RestoreTarget) -> RestoreFailure {
        restore(&self.archive, target, &|_progress| {}).await.expect_err("cannot be restored")
    }
}

/// A part of a base, not compressed: see `docs/internals/storage-format.md`.
fn part(chunks: [Option<Bytes>; 2]) -> Bytes {
    let prefixed = |bytes: &[u8]| {
        let len = u32::try_from(bytes.len()).expect("is small");
        [&len.to_le_bytes(), bytes].concat()
    };
    let content: Vec<u8> = chunks.iter().flatten().flat_map(|chunk| prefixed(chunk)).collect();
    [vec![0], prefixed(&content)].concat().into()
}

fn segment_name(number: u64) -> String {
    format!("{CLUSTER:016x}/segments/00000000/{number:04}")
}

fn point(store: &Store, position: LogPosition) -> RestorePoint {
    let state = Some(StoreFingerprint { revision: store.revision(), hash: store.hash() });
    RestorePoint { position, sequence: store.sequence(), wall_ms: store.wall_ms(), state }
}

fn put(key: &str, value: &str, lease: u64) -> Command {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let (key, value) = (bytes(key), Some(bytes(value)));
    Command::Put(Put { key, value, lease: Some(lease), want_previous: false })
}

/// Four segments, with a base before the third.
async fn small() -> Recorded {
    let mut recorded = Recorded::begin().await;
    for round in 1..=4 {
        for key in ["a", "b", "c"] {
            recorded.time_ms += 10;
            recorded.put(key, &round.to_string());
        }
        recorded.cut().await;
        if round == 2 {
            recorded.base().await;
        }
    }
    recorded
}

#[tokio::test]
async fn the_newest_state_is_that_of_the_cluster_in_every_way() {
    let recorded = small().await;
    let restored = recorded.restored(RestoreTarget::Newest).await;
    assert_eq!(restored.store.hash(), recorded.store.hash());
    assert_eq!((restored.last, restored.epoch), (recorded.last, WRITTEN_BY.epoch));
    assert_eq!((restored.entries, restored.comparisons), (6, 3), "from the second base on");
    assert_eq!(restored.reached, recorded.store.high_water_marks());
}

#[tokio::test]
async fn a_restore_to_an_earlier_point_reports_the_highest_numbers_of_the_archive() {
    let recorded = small().await;
    let restored = recorded.restored(RestoreTarget::Revision(3)).await;
    assert_eq!(restored.store.revision(), 3);
    assert_eq!(restored.reached, recorded.store.high_water_marks());
    assert_eq!(restored.newest.state.map(|state| state.revision), Some(13));
}

#[tokio::test]
async fn a_restore_falls_back_to_an_earlier_base_if_one_is_damaged() {
    let recorded = small().await;
    let names = recorded.objects.names();
    let part = names.iter().rfind(|name| name.contains("/parts/")).expect("there are bases");
    recorded.spoil(part, |bytes| bytes[10] ^= 1).await;
    let restored = recorded.restored(RestoreTarget::Newest).await;
    assert_eq!(restored.store.hash(), recorded.store.hash());
    assert_eq!(restored.entries, 12, "from the first base on");
}

#[tokio::test]
async fn a_point_outside_the_archive_is_refused_with_the_nearest_one() {
    let recorded = small().await;
    let late = recorded.refused(RestoreTarget::Revision(14)).await.to_string();
    assert!(late.contains("revision 14 lies after everything that was archived"), "{late}");
    assert!(late.contains("the nearest point that can be restored is revision 13"), "{late}");
    let first = recorded.objects.names().into_iter().find(|name| name.contains("/bases/"));
    recorded.spoil(&first.expect("there are bases"), Vec::clear).await;
    let early = recorded.refused(RestoreTarget::Time(1_000_010)).await.to_string();
    assert!(early.contains("lies before everything that the archive keeps"), "{early}");
    assert!(early.contains("is revision 7 of"), "{early}");
    let empty = Archive::new(Arc::new(MemoryObjectStore::default()), CLUSTER);
    let empty =
        restore(&empty, RestoreTarget::Newest, &|_| {}).await.expect_err("empty").to_string();
    assert!(empty.contains("has no base yet"), "{empty}");
}

#[tokio::test]
async fn a_missing_or_damaged_segment_is_named_with_the_points_around_it() {
    for is_missing in [true, false] {
        let mut recorded = small().await;
        recorded.put("d", "1");
        recorded.cut().await;
        recorded.base().await;
        let fourth = segment_name(4);
        let spoil = |bytes: &mut Vec<u8>| if is_missing { bytes.clear() } else { bytes[90] ^= 1 };
        recorded.spoil(&fourth, spoil).await;
        assert_eq!(
            recorded.restored(RestoreTarget::Newest).await.store.hash(),
            recorded.store.hash()
        );
        for target in [RestoreTarget::Revision(10), RestoreTarget::Time(1_001_090)] {
            assert_eq!(recorded.restored(target).await.store.revision(), 10, "as is said below");
        }
        let refusal = recorded.refused(RestoreTarget::Revision(12)).await.to_string();
        assert!(refusal.contains(if is_missing { "segment 4" } else { &fourth }), "{refusal}");
        assert!(
            refusal.contains("revision 10 of") && refusal.contains("revision 14 of"),
            "{refusal}"
        );
    }
}

#[tokio::test]
async fn a_damaged_end_of_the_archive_does_not_prevent_restoring_earlier_points() {
    let recorded = small().await;
    recorded.spoil(&segment_name(4), |bytes| bytes[90] ^= 1).await;
    let restored = recorded.restored(RestoreTarget::Revision(9)).await;
    assert_eq!(restored.store.revision(), 9);
    assert_eq!(restored.reached.revision, 10, "as far as the archive can be read");
    let newest = recorded.refused(RestoreTarget::Newest).await.to_string();
    assert!(newest.contains("the nearest point that can be restored is revision 10"), "{newest}");
}

#[tokio::test]
async fn a_state_that_diverges_from_the_cluster_is_refused() {
    let mut recorded = Recorded::begin().await;
    recorded.put("a", "1");
    recorded.cut().await;
    recorded.put("a", "2");
    // The archived entry differs from the applied one.
    let last = recorded.entries.last_mut().expect("there is one");
    let mut other = Envelope::from_bytes(&last.payload).expect("decodes");
    other.proposal.command = put("a", "3", 0);
    last.payload = other.to_bytes().expect("encodes");
    recorded.cut().await;
    let refusal = recorded.refused(RestoreTarget::Newest).await;
    assert_matches!(*refusal.failure, RestoreFailureCause::Diverged { segment: 2 }, "{refusal}");
    assert_eq!(refusal.nearest.before.map(|point| point.position.index), Some(1));
}

/// Random client commands, each with the time that passes before it.
fn commands() -> impl Strategy<Value = Vec<(u64, Command, bool, bool)>> {
    let key = || (0..12_u8).prop_map(|key| format!("key{key}"));
    let command = prop_oneof![
        8 => (key(), any::<u8>(), 0..4_u64)
            .prop_map(|(key, value, lease)| put(&key, &value.to_string(), lease)),
        2 => key().prop_map(|key| {
            let range = KeyRange::prefix(Bytes::from(key));
            Command::Delete(Delete { range, want_previous: false })
        }),
        2 => (1..4_u64, 1_000..5_000_u64)
            .prop_map(|(id, ttl_ms)| Command::LeaseGrant { id, ttl_ms }),
        1 => Just(Command::Tick),
        1 => (1..40_u64).prop_map(|revision| Command::Compact { revision }),
    ];
    let some = (0..800_u64, command, prop::bool::weighted(0.2), prop::bool::weighted(0.05));
    prop::collection::vec(some, 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Every revision and every time, with leases that end in the middle of entries.
    #[test]
    fn any_point_is_restored_as_it_was_and_never_beyond_it(commands in commands()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(async {
            let mut recorded = Recorded::begin().await;
            for (pause_ms, command, is_cut, is_base) in commands {
                recorded.time_ms += pause_ms;
                recorded.write(command);
                if is_cut || is_base {
                    recorded.cut().await;
                }
                if is_base {
                    recorded.base().await;
                }
            }
            recorded.cut().await;
            let newest = recorded.store.revision();
            let by_revision: BTreeMap<u64, &Vec<KeyValue>> =
                recorded.states.iter().map(|(revision, _time, pairs)| (*revision, pairs)).collect();
            for wanted in (1..=newest).step_by(3).chain([newest]) {
                let restored = recorded.restored(RestoreTarget::Revision(wanted)).await;
                let reached = restored.store.revision();
                prop_assert!(reached <= wanted, "{reached} is behind {wanted}");
                match by_revision.get(&wanted) {
                    Some(expected) => {
                        prop_assert_eq!(reached, wanted);
                        prop_assert_eq!(&pairs(&restored.store), *expected);
                    }
                    // In the middle of an entry: the last whole state before it.
                    None => {
                        let (before, _pairs) = by_revision.range(..wanted).next_back().expect("1");
                        prop_assert!(reached >= *before, "{reached} is before {before}");
                    }
                }
            }
            for (_revision, time, _pairs) in recorded.states.iter().skip(1).step_by(7) {
                let restored = recorded.restored(RestoreTarget::Time(*time)).await;
                let expected = recorded.states.iter().rfind(|state| state.1 <= *time);
                let (revision, _time, expected) = expected.expect("there is one");
                prop_assert_eq!(restored.store.revision(), *revision);
                prop_assert_eq!(&pairs(&restored.store), expected);
            }
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn a_verification_reads_everything_and_reports_every_problem() {
    let recorded = small().await;
    let sound = verify(&recorded.archive, &|_progress| {}).await.expect("is listed");
    // Segment 3 is applied to both bases.
    assert_eq!((sound.bases, sound.segments, sound.problems.len()), (2, 5, 0), "{sound:?}");
    for name in [segment_name(2), segment_name(4)] {
        recorded.spoil(&name, |bytes| bytes[100] ^= 1).await;
    }
    let spoilt = verify(&recorded.archive, &|_progress| {}).await.expect("is listed");
    assert_eq!(spoilt.problems.len(), 2, "{spoilt:?}");
}

#[tokio::test]
async fn a_verification_notices_that_the_segments_after_the_newest_base_have_expired() {
    let recorded = small().await;
    for (expired, problems) in [(1, 0), (2, 0), (3, 1)] {
        recorded.spoil(&segment_name(expired), Vec::clear).await;
        let found = verify(&recorded.archive, &|_progress| {}).await.expect("is listed");
        assert_eq!(found.problems.len(), problems, "{found:?}");
    }
}

#[tokio::test]
async fn a_verification_notices_that_all_segments_around_the_newest_base_are_gone() {
    let recorded = small().await;
    for number in 1..=4 {
        recorded.spoil(&segment_name(number), Vec::clear).await;
    }
    let found = verify(&recorded.archive, &|_progress| {}).await.expect("is listed");
    assert!(found.problems.concat().contains("cannot show where it ended"), "{found:?}");
}

/// Whether every revision of the old cluster reads as compacted in the new one.
fn no_revision_goes_back(new: &Store, old_revision: u64) -> bool {
    (1..=old_revision + 1).all(|revision| new.changes(revision, 1_000).is_err())
}

/// A way to begin the epoch of a new cluster.
type Beginning = fn(&mut Store, HighWaterMarks);

/// The last two ways to begin an epoch are planted bugs, which the check must detect.
#[tokio::test]
async fn clients_of_the_old_cluster_are_told_that_their_revision_is_compacted() {
    let recorded = small().await;
    let old_revision = recorded.store.revision();
    let begin: [(bool, Beginning); 3] = [
        (true, |store, reached| store.begin_epoch(reached)),
        (false, |_store, _reached| {}),
        (false, |store, _reached| {
            let revision = store.revision();
            let compact = Command::Compact { revision };
            let envelope = Envelope {
                format: ENVELOPE_FORMAT,
                epoch: 4,
                stamp: ClockStamp { term: TERM, time_ms: 0 },
                wall_ms: 0,
                proposal: Proposal::unattributed(compact),
            };
            store.apply(envelope, TERM);
        }),
    ];
    for (is_right, begin) in begin {
        let mut restored = recorded.restored(RestoreTarget::Revision(5)).await;
        begin(&mut restored.store, restored.reached);
        assert_eq!(no_revision_goes_back(&restored.store, old_revision), is_right);
    }
}

struct Silent;

impl ProgressReporter for Silent {
    fn begin(&self, _what: String, _bytes: u64) {}
    fn begin_steps(&self, _what: String, _steps: u64) {}
    fn advance(&self, _bytes: u64) {}
    fn end(&self) {}
}

fn silent() -> Arc<dyn ProgressReporter> {
    Arc::new(Silent)
}

/// The plan of `mainstay restore` for the store of `archive`.
async fn plan(
    archive: &Archive,
    cluster: Option<u64>,
    target: RestoreTarget,
    scratch: ValueScratch,
) -> NewClusterPlan {
    let lines = TimeLines::read(archive).await.expect("can be listed");
    let sources = Sources {
        archive: OwnArchive::Read(lines.clone()),
        wanted: Wanted::Archive { lines, cluster: cluster.map(Into::into), target },
        directories: None,
        replaced_cluster: None,
        site: None,
    };
    NewClusterPlan::choose(sources, scratch, &silent()).await.expect("can be restored")
}
