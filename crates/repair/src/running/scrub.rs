//! Reads memory and files again, in the background at a bounded rate, or on request at full speed.
//!
//! Each part has its own passes and its own share of the rate, so a large one delays no other.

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

/// A pass in progress.
enum Cursor {
    Memory(Box<MemoryScrub>),
    /// With the kind of damage that it finds.
    Files(FileScrub, fn(FileDamage) -> Damage),
    Values(SharedStore, ValueBatch),
}

impl Cursor {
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

    /// Verifies the next slice and returns its bytes; `None` at the end. Damage to files is added
    /// to `found`, and does not end the pass.
    async fn step(&mut self, found: &mut Vec<Damage>) -> Result<Option<u64>, ScrubFailure> {
        match self {
            Self::Values(store, batch) => {
                if batch.is_at_end() || store.read(|store| store.cold_value_bytes() == 0) {
                    return Ok(None);
                }
                batch.clear();
                while store.read(|store| store.collect_cold(batch, VALUE_SLICE_BYTES, |_| true)) {
                    tokio::task::yield_now().await;
                }
                let values: MissingValues =
                    batch.values().filter_map(StoredValue::as_cold).collect();
                let verified = verify_on_device(&values).await;
                let places =
                    verified.map_err(|error| ScrubFailure::Interrupted(error.to_string()))?;
                found.extend(places.into_iter().map(Damage::Value));
                Ok(Some(batch.bytes() as u64))
            }
            Self::Memory(scrub) => scrub.step().await.map_err(ScrubFailure::Damaged),
            Self::Files(scrub, damage) => scrub.step().await.or_else(|error| match error {
                FileScrubError::Damaged { file, offset } => {
                    found.push(damage(FileDamage { file, offset }));
                    Ok(Some(0))
                }
                FileScrubError::Interrupted(why) => Err(ScrubFailure::Interrupted(why)),
            }),
        }
    }
}

/// Runs the passes, and watches the files between them, until the node stops.
pub(crate) async fn run(node: &RunningNode, requests: ScrubRequests) {
    let scrubber = Scrubber(node);
    let options = node.scrub_options;
    let parts = if options.bytes_per_second > 0 { ScrubPart::ALL } else { &[] };
    let passes = join_all(parts.iter().map(|part| scrubber.repeat(*part, options)));
    join4(passes, follow_reads(node), follow_removals(node), scrubber.serve(requests)).await;
}

struct Scrubber<'a>(&'a RunningNode);

impl Scrubber<'_> {
    /// Serves one request after the other, each for as long as its caller waits.
    async fn serve(&self, mut requests: ScrubRequests) {
        while let Some(mut reply) = requests.recv().await {
            let results = tokio::select! {
                biased;
                () = reply.closed() => continue,
                results = Box::pin(self.run_now()) => results,
            };
            drop(reply.send(results));
        }
    }

    /// Verifies all parts at full speed.
    async fn run_now(&self) -> ScrubResults {
        let mut results = Vec::new();
        for &part in ScrubPart::ALL {
            let mut attempts = 1;
            let result = loop {
                match self.pass(part, None).await {
                    Err(ScrubFailure::Interrupted(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
                    result => break result,
                }
            };
            results.push((part, result));
        }
        results
    }

    async fn repeat(
        &self,
        part: ScrubPart,
        ScrubOptions { bytes_per_second, interval }: ScrubOptions,
    ) {
        let mut next = Instant::now() + interval.min(SOON);
        loop {
            world::sleep_until(next).await;
            next = Instant::now() + interval;
            if let Err(ScrubFailure::Interrupted(why)) =
                self.pass(part, Some(bytes_per_second)).await
            {
                debug!(part = part.as_str(), why, "a scrub was interrupted");
                next = Instant::now() + interval.min(SOON);
            }
        }
    }

    /// One pass, at this rate or at full speed.
    async fn pass(
        &self,
        part: ScrubPart,
        bytes_per_second: Option<u64>,
    ) -> Result<ScrubPass, ScrubFailure> {
        let reports = self.0.store.damage();
        let is_of_part = |damage: &Damage| damage.kind() == part.as_str();
        let known = reports.all().into_iter().filter(is_of_part);
        let mut unconfirmed: Vec<_> = known.filter(|damage| !damage.affects_store()).collect();
        let mut found = self.found_by_name(part).await?;
        found.retain(is_of_part);
        let mut cursor = Cursor::begin(part, self.0);
        let begun = Instant::now();
        let mut bytes = 0;
        let mut due = begun;
        let mut first = None;
        loop {
            let step = cursor.step(&mut found).await;
            for damage in found.drain(..) {
                unconfirmed.retain(|known| !known.is_same_item(&damage));
                reports.report(damage.clone());
                first.get_or_insert(damage);
            }
            match step {
                Ok(Some(slice)) => {
                    bytes += slice;
                    if let Some(rate) = bytes_per_second {
                        // The work counts towards the pause, but lost time is not made up for.
                        due = Instant::now()
                            .max(due + Duration::from_micros(slice * 1_000_000 / rate));
                        world::sleep_until(due).await;
                    }
                }
                Ok(None) => break,
                Err(failure) => {
                    if let ScrubFailure::Damaged(damage) = &failure {
                        self.0.member.report_damage(damage.clone()).await;
                    }
                    return Err(first.map_or(failure, ScrubFailure::Damaged));
                }
            }
        }
        // These files were replaced or purged in the ordinary way, or can be read again.
        unconfirmed.iter().for_each(|gone| reports.resolve(gone));
        if let Some(damage) = first {
            return Err(ScrubFailure::Damaged(damage));
        }
        let pass = ScrubPass { wall_ms: world::wall_clock_ms(), bytes, took: begun.elapsed() };
        self.0.scrub.note_verified(part, pass);
        Ok(pass)
    }

    /// The damage of `part`, and of others, that reading its content would not show.
    async fn found_by_name(&self, part: ScrubPart) -> Result<Vec<Damage>, ScrubFailure> {
        if part == ScrubPart::Memory {
            return Ok(Vec::new());
        }
        let missing = missing_files(self.0).await;
        let mut found = missing.map_err(|error| {
            ScrubFailure::Interrupted(format!("the directory cannot be listed: {error}"))
        })?;
        if part == ScrubPart::SmallFiles {
            found.extend(damaged_secret(self.0).await);
        }
        Ok(found)
    }
}
