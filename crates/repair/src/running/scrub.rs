//! The *scrub*: reads memory and files again to find damage, in the background at a bounded rate,
//! or on request at full speed.
//!
//! Each part has its own passes and its own share of the rate, so a large part delays no other.

use std::time::Duration;

use futures_util::future::{join_all, join4};
use mainstay_kv::{MissingValues, Scrub, StoredValue, ValueBatch};
use mainstay_replica::{
    damage::{Damage, FileDamage},
    memory_scrub::MemoryScrub,
    shared_store::SharedStore,
    values::load::verify_on_device,
};
use mainstay_storage::{FileScrub, FileScrubError, ScrubbedFiles};
use mainstay_world::{self as world, Instant};
use tracing::debug;

use crate::{
    running::{
        RunningNode,
        file_watch::{damaged_secret, follow_reads, follow_removals, missing_files},
    },
    scrub_state::{ScrubFailure, ScrubOptions, ScrubPart, ScrubPass, ScrubRequests, ScrubResults},
};

/// The longest wait for the first pass, and for the repetition of one that was interrupted.
const SOON: Duration = Duration::from_secs(10);

/// How often a pass on request is begun, if it is interrupted.
const ATTEMPTS_MAX: usize = 3;

/// The bytes of cold values that are verified in one step.
const VALUE_SLICE_BYTES: usize = 1024 * 1024;

/// How far a pass of the scrub over one part has got.
enum Cursor {
    Memory(Box<MemoryScrub>),
    /// With the kind of damage that it finds.
    Files(FileScrub, fn(FileDamage) -> Damage),
    Values(SharedStore, ValueBatch),
}

impl Cursor {
    /// A cursor at the beginning of `part`.
    fn begin(part: ScrubPart, RunningNode { store, storage, .. }: &RunningNode) -> Self {
        match part {
            ScrubPart::Memory => {
                Self::Memory(Box::new(MemoryScrub::new(store.clone(), Scrub::begin)))
            }
            ScrubPart::Snapshot => {
                Self::Files(storage.scrub(ScrubbedFiles::Snapshot), Damage::Snapshot)
            }
            ScrubPart::Log => Self::Files(storage.scrub(ScrubbedFiles::Log), Damage::Log),
            ScrubPart::SmallFiles => {
                Self::Files(storage.scrub(ScrubbedFiles::Small), Damage::SmallFile)
            }
            ScrubPart::Values => Self::Values(store.clone(), ValueBatch::default()),
        }
    }

    /// Verifies the next slice of the data that this cursor walks: values on disk, the store in
    /// memory, or files. Returns the slice's size in bytes; `None` at the end. Damage on disk is
    /// added to `found`, and the walk can continue. Damage to memory is returned as an error, which
    /// ends the walk.
    async fn step(&mut self, found: &mut Vec<Damage>) -> Result<Option<u64>, ScrubFailure> {
        match self {
            Self::Values(store, batch) => verify_next_values(store, batch, found).await,
            Self::Memory(scrub) => scrub.step().await.map_err(ScrubFailure::Damaged),
            Self::Files(scrub, to_damage) => match scrub.step().await {
                Ok(bytes) => Ok(bytes),
                Err(FileScrubError::Damaged { file, offset }) => {
                    found.push(to_damage(FileDamage { file, offset }));
                    Ok(Some(0))
                }
                Err(FileScrubError::Interrupted(why)) => Err(ScrubFailure::Interrupted(why)),
            },
        }
    }
}

/// Advances `batch` to the next slice of the values that are on disk, reads them from the device,
/// and adds the damage to `found`. Returns the slice's size in bytes; `None` if no values are left.
async fn verify_next_values(
    store: &SharedStore,
    batch: &mut ValueBatch,
    found: &mut Vec<Damage>,
) -> Result<Option<u64>, ScrubFailure> {
    if batch.is_at_end() || store.read(|store| store.cold_value_bytes() == 0) {
        return Ok(None);
    }
    batch.clear();
    // *Cold* values are those in value files. Each call scans only a bounded part of the store, and
    // returns whether it must be called again to fill the batch.
    while store.read(|store| store.collect_cold(batch, VALUE_SLICE_BYTES, |_| true)) {
        tokio::task::yield_now().await;
    }
    let values: MissingValues = batch.values().filter_map(StoredValue::as_cold).collect();
    let verified = verify_on_device(&values).await;
    let damaged = verified.map_err(|error| ScrubFailure::Interrupted(error.to_string()))?;
    found.extend(damaged.into_iter().map(Damage::Value));
    Ok(Some(batch.bytes() as u64))
}

/// Runs the *scrub*, which reads the node's data to find damage, until the node stops. Each part of
/// the data is verified repeatedly in the background, unless the configured rate is 0, and all
/// parts are verified on request. Also reports removed files, and damage that ordinary reads meet.
pub(crate) async fn run(node: &RunningNode, requests: ScrubRequests) {
    let parts = if node.scrub_options.bytes_per_second > 0 { ScrubPart::ALL } else { &[] };
    let passes = join_all(parts.iter().map(|part| node.scrub_repeatedly(*part)));
    join4(passes, follow_reads(node), follow_removals(node), node.serve_scrubs(requests)).await;
}

impl RunningNode {
    /// Serves the requests for a full scrub one after the other, and abandons one whose caller has
    /// gone.
    async fn serve_scrubs(&self, mut requests: ScrubRequests) {
        while let Some(mut reply) = requests.recv().await {
            let results = tokio::select! {
                biased;
                () = reply.closed() => continue,
                results = Box::pin(self.scrub_now()) => results,
            };
            drop(reply.send(results));
        }
    }

    /// Verifies all parts of the node's data at full speed. If the pass over a part is interrupted,
    /// it is tried again, up to [`ATTEMPTS_MAX`] attempts in all.
    async fn scrub_now(&self) -> ScrubResults {
        let mut results = Vec::new();
        for &part in ScrubPart::ALL {
            let mut attempts = 1;
            let result = loop {
                match self.scrub_part(part, None).await {
                    Err(ScrubFailure::Interrupted(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
                    result => break result,
                }
            };
            results.push((part, result));
        }
        results
    }

    /// Verifies `part` at the bounded rate once per interval, for ever. The first pass, and the
    /// retry of an interrupted one, come sooner.
    async fn scrub_repeatedly(&self, part: ScrubPart) {
        let ScrubOptions { bytes_per_second, interval } = self.scrub_options;
        let mut next = Instant::now() + interval.min(SOON);
        loop {
            world::sleep_until(next).await;
            next = Instant::now() + interval;
            if let Err(ScrubFailure::Interrupted(why)) =
                self.scrub_part(part, Some(bytes_per_second)).await
            {
                debug!(part = part.as_str(), why, "a scrub was interrupted");
                next = Instant::now() + interval.min(SOON);
            }
        }
    }

    /// Reads and verifies one `part` of the node's data, such as its log or its memory. Without
    /// `bytes_per_second`, it runs at full speed. It reports all damage that it finds, and returns
    /// the first as the error. A pass that reaches the end also resolves the earlier reports of
    /// file damage in this part that it did not find again.
    async fn scrub_part(
        &self,
        part: ScrubPart,
        bytes_per_second: Option<u64>,
    ) -> Result<ScrubPass, ScrubFailure> {
        let reports = self.store.damage();
        let is_of_part = |damage: &Damage| damage.kind() == part.as_str();
        let mut not_found_again = reports.all();
        not_found_again.retain(|damage| is_of_part(damage) && !damage.affects_store());
        let mut found = self.check_directory(part).await?;
        found.retain(is_of_part);
        let mut cursor = Cursor::begin(part, self);
        let began = Instant::now();
        let mut bytes = 0;
        let mut next_slice_at = began;
        let mut first_damage = None;
        loop {
            let step = cursor.step(&mut found).await;
            for damage in found.drain(..) {
                not_found_again.retain(|known| !known.is_same_item(&damage));
                reports.report(damage.clone());
                first_damage.get_or_insert(damage);
            }
            let slice_bytes = match step {
                Ok(Some(slice_bytes)) => slice_bytes,
                Ok(None) => break,
                Err(failure) => {
                    // Only damage to memory arrives as an error. Reporting it through `member` lets
                    // a leader finish its writes in flight before the store stops serving.
                    if let ScrubFailure::Damaged(damage) = &failure {
                        self.member.report_damage(damage.clone()).await;
                    }
                    return Err(first_damage.map_or(failure, ScrubFailure::Damaged));
                }
            };
            bytes += slice_bytes;
            if let Some(rate) = bytes_per_second {
                // The time spent verifying counts towards the slice's time. A pass that has fallen
                // behind does not exceed the rate to catch up.
                let slice_time = Duration::from_micros(slice_bytes * 1_000_000 / rate);
                next_slice_at = Instant::now().max(next_slice_at + slice_time);
                world::sleep_until(next_slice_at).await;
            }
        }
        // These files were replaced or purged in the ordinary way, or can be read again.
        not_found_again.iter().for_each(|damage| reports.resolve(damage));
        if let Some(damage) = first_damage {
            return Err(ScrubFailure::Damaged(damage));
        }
        let pass = ScrubPass { wall_ms: world::wall_clock_ms(), bytes, took: began.elapsed() };
        self.scrub.note_verified(part, pass);
        Ok(pass)
    }

    /// Finds the damage that reading the open files of `part` would not show: files that are
    /// missing from the directory, and a damaged secret. The result may include files of other
    /// parts.
    async fn check_directory(&self, part: ScrubPart) -> Result<Vec<Damage>, ScrubFailure> {
        if part == ScrubPart::Memory {
            return Ok(Vec::new());
        }
        let missing = missing_files(self).await;
        let mut found = missing.map_err(|error| {
            ScrubFailure::Interrupted(format!("the directory cannot be listed: {error}"))
        })?;
        if part == ScrubPart::SmallFiles {
            found.extend(damaged_secret(self).await);
        }
        Ok(found)
    }
}
