//! Restores every point of an archive at the end of a run, and compares the state with the one that
//! the cluster had there.
//!
//! The replay here is independent of the product's restore, which is compared with it at random
//! revisions.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_client::Backup;
use mainstay_consensus::OfflineState;
use mainstay_disaster_recovery::{
    Archive, BaseSnapshot, RestoreTarget, Segment, restore as restore_point,
};
use mainstay_kv::{Envelope, KeyRange, KeyValue, RangeQuery, Store, StoreRestorer};
use mainstay_storage::OfflineReader;
use mainstay_world::{MemoryObjectStore, ObjectStore, Rng};

use crate::{
    checkers::Rule,
    driver::{
        ScenarioDriver,
        offline_commands::{OfflineCommand, block_on, describe, with_a_disk},
    },
};

/// The maximum number of random revisions per run that are checked with the product's restore.
const RANDOM_POINTS: usize = 50;

/// All pairs of the store, by revision.
type StatesByRevision = BTreeMap<u64, Vec<KeyValue>>;

/// The result of checking an archive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RestorableRange {
    /// The highest revision that can be restored.
    pub(crate) revision: u64,
    /// The number of points whose state was compared.
    pub(crate) points: u64,
}

/// Restores the archive in `objects` from each of its bases.
///
/// # Errors
/// The first point that cannot be restored, as a sentence.
pub(crate) fn restore_all(objects: Arc<MemoryObjectStore>) -> Result<RestorableRange, String> {
    block_on(restore_each(objects))
}

/// Restores `revision` into a new data directory as `mainstay restore` does, and returns the store
/// that a node finds in that directory.
///
/// # Errors
/// The step that failed, as a sentence.
pub(crate) fn restore_cluster(driver: &ScenarioDriver, revision: u64) -> Result<Store, String> {
    let archive = block_on(only_archive(driver.bucket().objects()))?;
    let made = OfflineCommand::restore(&archive, RestoreTarget::Revision(revision))
        .run(driver, 0, revision)?;
    with_a_disk(revision, driver, async |disk| {
        disk.put_back(&made.disk);
        let directory = OfflineReader::open(disk.handle()).await.map_err(describe)?;
        Ok(OfflineState::of(&directory).await.map_err(describe)?.store)
    })
}

/// The revision that `mainstay restore` reaches, or why it fails.
pub(crate) fn restored_revision(archive: &Archive, target: RestoreTarget) -> Result<u64, String> {
    let restored = block_on(restore_point(archive, target, &|_step| {}));
    restored.map(|restored| restored.store.revision()).map_err(describe)
}

/// Requires that the first and the last point that a node calls restorable can be restored.
pub(crate) fn require_true_status(driver: &ScenarioDriver, archive: &Archive, status: &Backup) {
    for revision in [status.oldest, status.newest].iter().filter_map(|point| (*point)?.revision) {
        let restored = restored_revision(archive, RestoreTarget::Revision(revision));
        driver.require(restored == Ok(revision), Rule::StatusTruth, || {
            format!("the status calls revision {revision} restorable; a restore gives {restored:?}")
        });
    }
}

async fn only_archive(objects: Arc<dyn ObjectStore>) -> Result<Archive, String> {
    let clusters = Archive::clusters(Arc::clone(&objects)).await.map_err(describe)?;
    let [cluster] = clusters[..] else {
        return Err(format!("there are chains of {} clusters", clusters.len()));
    };
    Ok(Archive::new(objects, cluster).without_retries())
}

async fn restore_each(objects: Arc<dyn ObjectStore>) -> Result<RestorableRange, String> {
    let archive = only_archive(objects).await?;
    let segments = segments(&archive).await?;
    let first = segments.first().ok_or("there is no segment")?;
    let mut bases = Vec::new();
    for name in archive.bases().await.map_err(describe)? {
        bases.push(archive.base(&name).await.map_err(describe)?);
    }
    let start = first.from.position.index;
    if !bases.iter().any(|base| base.at.position.index <= start) {
        return Err(format!("no base is left for the points after entry {start}"));
    }
    let mut restorable = RestorableRange::default();
    let mut states = StatesByRevision::new();
    for base in &bases {
        let restored = restore(&archive, base, &segments, &mut states).await?;
        restorable.revision = restorable.revision.max(restored.revision);
        restorable.points += restored.points;
    }
    restore_random_points(&archive, &states, &mut Rng::new(archive.cluster_id())).await?;
    Ok(restorable)
}

async fn restore_random_points(
    archive: &Archive,
    states: &StatesByRevision,
    rng: &mut Rng,
) -> Result<(), String> {
    let mut points: Vec<_> = states.iter().collect();
    rng.shuffle(&mut points);
    for (&revision, wanted) in points.into_iter().take(RANDOM_POINTS) {
        let restored = restore_point(archive, RestoreTarget::Revision(revision), &|_step| {});
        let store = restored.await.map_err(|error| format!("revision {revision}: {error}"))?.store;
        if store.revision() != revision || pairs(&store) != *wanted {
            let reached = store.revision();
            return Err(format!(
                "the restore of revision {revision} is another state, at {reached}"
            ));
        }
    }
    Ok(())
}

fn pairs(store: &Store) -> Vec<KeyValue> {
    store.range(&RangeQuery::new(KeyRange::all())).expect("the present can be read").pairs
}

/// All segments, which must follow each other.
async fn segments(archive: &Archive) -> Result<Vec<Segment>, String> {
    let mut segments: Vec<Segment> = Vec::new();
    let mut digest = None;
    while let Some(number) = next_number(archive, &segments).await? {
        let found = archive.segment(number).await.map_err(describe)?;
        let (segment, own) = found.ok_or("a listed segment is not there")?;
        if digest.is_some_and(|digest| digest != segment.previous) {
            return Err(format!("segment {number} does not refer to the one before it"));
        }
        digest = Some(own);
        segments.push(segment);
    }
    Ok(segments)
}

async fn next_number(archive: &Archive, known: &[Segment]) -> Result<Option<u64>, String> {
    let last = known.last().map_or(0, |last| last.number);
    let next = archive.segments_after(last).await.map_err(describe)?.first().copied();
    match next {
        Some(next) if last > 0 && next != last + 1 => {
            Err(format!("segment {} is missing before segment {next}", last + 1))
        }
        next => Ok(next),
    }
}

/// Applies everything after `base`, and compares the state wherever it is known.
async fn restore(
    archive: &Archive,
    base: &BaseSnapshot,
    segments: &[Segment],
    states: &mut StatesByRevision,
) -> Result<RestorableRange, String> {
    let mut reader = archive.read_base(base);
    let mut restoring = StoreRestorer::new();
    while let Some(chunk) = reader.next_chunk().await.map_err(describe)? {
        restoring.push(&chunk).map_err(|error| error.to_string())?;
    }
    let mut store = restoring.finish().map_err(|error| error.to_string())?;
    let mut reached = base.at.position.index;
    let mut points = 1;
    check(&store, base.at.state, reached)?;
    for segment in segments.iter().filter(|segment| segment.number >= base.next_segment) {
        if segment.from.position.index > reached {
            return Err(format!(
                "segment {} begins after entry {}, and entry {reached} was the last before it",
                segment.number, segment.from.position.index
            ));
        }
        let before = reached;
        for entry in segment.entries().iter().filter(|entry| entry.index > before) {
            if !entry.payload.is_empty() {
                let envelope = Envelope::from_bytes(&entry.payload);
                store.apply(envelope.map_err(|error| error.to_string())?, entry.term);
                states.entry(store.revision()).or_insert_with(|| pairs(&store));
            }
            reached = entry.index;
        }
        if reached == segment.to.position.index {
            check(&store, segment.to.state, reached)?;
            points += u64::from(segment.to.state.is_some());
        }
    }
    Ok(RestorableRange { revision: store.revision(), points })
}

fn check(
    store: &Store,
    known: Option<mainstay_disaster_recovery::StoreFingerprint>,
    index: u64,
) -> Result<(), String> {
    match known {
        Some(known) if known.hash != store.hash() || known.revision != store.revision() => {
            Err(format!(
                "after entry {index} the restored store is at revision {} with hash {:032x}, the \
                 cluster's was at {} with {:032x}",
                store.revision(),
                store.hash(),
                known.revision,
                known.hash
            ))
        }
        _ => Ok(()),
    }
}
