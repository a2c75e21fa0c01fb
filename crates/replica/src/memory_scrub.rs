//! One pass of [`Scrub`] over the shared store, in slices between which entries are applied.

use mainstay_kv::{Scrub, ScrubProgress, Store};

use crate::{damage::Damage, scan_throttle::ScanThrottle, shared_store::SharedStore};

/// The logical bytes that are verified under one hold of the lock: about a millisecond of work.
const SLICE_BYTES: u64 = 256 * 1024;

/// A pass over the store; it begins again if the store is replaced.
pub struct MemoryScrub {
    store: SharedStore,
    begin: fn(&Store) -> Scrub,
    /// The scrub, and the generation of the store that it began with; `None` before the first step.
    scrub: Option<(Scrub, u64)>,
    bytes: u64,
    is_done: bool,
    throttle: ScanThrottle,
}

impl MemoryScrub {
    /// A pass with the scrub that `begin` returns.
    pub fn new(store: SharedStore, begin: fn(&Store) -> Scrub) -> Self {
        let throttle = ScanThrottle::default();
        Self { store, begin, scrub: None, bytes: 0, is_done: false, throttle }
    }

    /// Verifies the next slice and returns its logical bytes; `None` when all were sound. The caller
    /// reports damage.
    pub async fn step(&mut self) -> Result<Option<u64>, Damage> {
        if self.is_done {
            return Ok(None);
        }
        self.throttle.pause().await;
        let generation = self.store.position().borrow().generation;
        self.scrub.take_if(|(_scrub, of)| *of != generation);
        let progress = self.throttle.work(|| {
            self.store.read(|store| {
                let (scrub, _of) =
                    self.scrub.get_or_insert_with(|| ((self.begin)(store), generation));
                scrub.step(store, SLICE_BYTES)
            })
        });
        self.is_done = matches!(progress, ScrubProgress::Sound { .. });
        match progress {
            ScrubProgress::Running { bytes } | ScrubProgress::Sound { bytes } => {
                Ok(Some(bytes.saturating_sub(std::mem::replace(&mut self.bytes, bytes))))
            }
            ScrubProgress::Damaged(location) => {
                Err(Damage::Memory { location: location.to_string() })
            }
        }
    }

    /// Runs the pass at full speed, and reports damage; returns the logical bytes.
    pub async fn run(mut self) -> Result<u64, Damage> {
        loop {
            match self.step().await {
                Ok(Some(_bytes)) => {}
                Ok(None) => return Ok(self.bytes),
                Err(damage) => {
                    self.store.damage().report(damage.clone());
                    return Err(damage);
                }
            }
        }
    }
}

impl SharedStore {
    /// Verifies the whole store against its hash now, at full speed; returns its logical bytes.
    /// Damage is also reported.
    pub async fn verify_memory(&self) -> Result<u64, Damage> {
        MemoryScrub::new(self.clone(), Scrub::begin).run().await
    }
}
