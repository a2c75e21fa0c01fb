//! Reads memory and files again, in the background at a bounded rate, or on request at full speed.
//!
//! Each part has its own passes and its own share of the rate, so a large one delays no other.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::{join, join_all};
use mainstay_kv::{MissingValues, Scrub, StoredValue, ValueBatch};
use mainstay_storage::{FileScrub, FileScrubError, ScrubbedFiles};
use mainstay_world::{self as world, Instant};
use tracing::debug;

use crate::{
    apply::{SharedStore, memory_scrub::MemoryScrub},
    damage::{Damage, FileDamage},
    integrity::DamageReporter,
    values::load::verify_on_disk,
};

/// The longest wait for the first pass, and for the repetition of one that was interrupted.
const SOON: Duration = Duration::from_secs(10);

/// How often a pass on request is begun, if it is interrupted.
const ATTEMPTS_MAX: usize = 3;

/// The bytes of cold values that are verified in one step.
const VALUE_SLICE_BYTES: usize = 1024 * 1024;

/// The pace of the scrub in the background.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubOptions {
    /// The bytes that are read of each part in a second; 0 for no scrub in the background.
    pub bytes_per_second: u64,
    /// The shortest time between the beginnings of two passes over a part.
    pub interval: Duration,
}

impl Default for ScrubOptions {
    /// A pass over a GiB takes 512 s.
    fn default() -> Self {
        Self { bytes_per_second: 2 * 1024 * 1024, interval: Duration::from_secs(180) }
    }
}

/// A part of a node's state that is verified by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScrubPart {
    /// The store in memory.
    Memory,
    /// The newest snapshot.
    Snapshot,
    /// The log.
    Log,
    /// The vote and the record of the directory.
    SmallFiles,
    /// The cold values.
    Values,
}

impl ScrubPart {
    /// All parts.
    pub const ALL: &'static [Self] =
        &[Self::Memory, Self::Snapshot, Self::Log, Self::SmallFiles, Self::Values];

    /// The part in one word, which is also the [kind](Damage::kind) of its damage.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Snapshot => "snapshot",
            Self::Log => "log",
            Self::SmallFiles => "small_files",
            Self::Values => "values",
        }
    }
}

/// A complete pass that found no damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubPass {
    /// When it ended, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The bytes that it verified; 0 if the part is empty.
    pub bytes: u64,
    /// How long it took.
    pub took: Duration,
}

/// Why a pass has ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScrubFailure {
    /// It found damage, which is reported.
    #[error("{0}")]
    Damaged(Damage),
    /// Nothing is known about the rest of the part, for this reason.
    #[error("{0}")]
    Interrupted(String),
}

/// A pass in progress.
enum Cursor {
    Memory(Box<MemoryScrub>),
    /// With the kind of damage that it finds.
    Files(FileScrub, fn(FileDamage) -> Damage),
    Values(SharedStore, ValueBatch),
}

impl Cursor {
    fn begin(part: ScrubPart, DamageReporter { store, storage, .. }: &DamageReporter) -> Self {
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

    /// Verifies the next slice and returns its bytes; `None` when all were sound.
    async fn step(&mut self) -> Result<Option<u64>, ScrubFailure> {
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
                let verified = verify_on_disk(&values).await;
                verified.map_err(|error| ScrubFailure::Damaged(Damage::Value(error.place)))?;
                Ok(Some(batch.bytes() as u64))
            }
            Self::Memory(scrub) => scrub.step().await.map_err(ScrubFailure::Damaged),
            Self::Files(scrub, damage) => scrub.step().await.map_err(|error| match error {
                FileScrubError::Damaged { file, offset } => {
                    ScrubFailure::Damaged(damage(FileDamage { file, offset }))
                }
                FileScrubError::Interrupted(why) => ScrubFailure::Interrupted(why),
            }),
        }
    }
}

/// Runs the passes, and keeps their results.
pub(crate) struct Scrubber {
    reporter: DamageReporter,
    verified: Mutex<BTreeMap<ScrubPart, ScrubPass>>,
    on_request: tokio::sync::Mutex<()>,
}

impl Scrubber {
    /// Starts the passes in the background.
    pub(crate) fn start(reporter: DamageReporter, options: ScrubOptions) -> Arc<Self> {
        let (verified, on_request) = Default::default();
        let scrubber = Arc::new(Self { reporter, verified, on_request });
        let own = Arc::clone(&scrubber);
        world::spawn_critical_job("scrub", async move {
            let parts = if options.bytes_per_second > 0 { ScrubPart::ALL } else { &[] };
            let passes: Vec<_> = parts.iter().map(|part| own.repeat(*part, options)).collect();
            join(join_all(passes), own.reporter.follow_reads()).await;
        });
        scrubber
    }

    /// The last sound pass over each part.
    pub(crate) fn verified(&self) -> BTreeMap<ScrubPart, ScrubPass> {
        self.lock().clone()
    }

    /// Verifies all parts at full speed.
    pub(crate) async fn run_now(&self) -> Vec<(ScrubPart, Result<ScrubPass, ScrubFailure>)> {
        let _turn = self.on_request.lock().await;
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
        let reports = self.reporter.store.damage();
        let known = reports.all().into_iter().find(|damage| damage.kind() == part.as_str());
        let mut cursor = Cursor::begin(part, &self.reporter);
        let begun = Instant::now();
        let (mut bytes, mut due) = (0, begun);
        loop {
            match cursor.step().await {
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
                        self.reporter.report(damage.clone()).await;
                    }
                    return Err(failure);
                }
            }
        }
        // The damaged file was replaced or purged in the ordinary way, or can be read again.
        if let Some(gone) = known.filter(|damage| !damage.affects_store()) {
            reports.resolve(&gone);
        }
        let pass = ScrubPass { wall_ms: world::wall_clock_ms(), bytes, took: begun.elapsed() };
        self.lock().insert(part, pass);
        Ok(pass)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ScrubPart, ScrubPass>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
