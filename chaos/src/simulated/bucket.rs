//! The simulated object store of the archive. Its faults are slow and hanging calls, lost answers,
//! puts that take effect late, false conflicts, unreliable listings, and outages. Hosts may also find
//! another store than the others.
//!
//! It is not a host of the simulated network: a node that is cut off from all others may still
//! reach it, which is the hard case.

mod stores;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use mainstay_world::{
    BoxFuture, MemoryObjects, ObjectEntry, ObjectError, ObjectErrorKind, ObjectStore, sleep,
    whole_ms,
};

use self::stores::Stores;
pub(crate) use self::stores::{Content, StoreId};
use crate::rng::Dice;

/// How long a put that takes effect late may take, in milliseconds.
const LATE_MS_MAX: u64 = 15_000;

/// How the store behaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BucketHardship {
    /// Whether the store is unavailable, so that every call fails.
    pub is_away: bool,
    /// The minimum duration of a call in milliseconds.
    pub least_ms: u64,
    /// The maximum duration of a call in milliseconds.
    pub slow_ms: u64,
    /// Puts that take effect and whose answer is lost, in percent.
    pub lost_answers: u64,
    /// Puts that take effect after their sender has given up, in percent.
    pub late_puts: u64,
    /// Puts that store nothing and report that the object exists, in percent.
    pub conflicts: u64,
}

/// How a kind of store differs from the ideal one, for a whole run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Quirks {
    /// Pages of a listing are unsorted and end early.
    pub(crate) has_short_pages: bool,
    /// A listing of segments lacks the newest ones.
    pub(crate) has_stale_listings: bool,
    /// The credentials may not delete.
    pub(crate) refuses_deletes: bool,
}

impl Quirks {
    pub(crate) fn any(dice: &mut Dice) -> Self {
        Self {
            has_short_pages: dice.percent(30),
            has_stale_listings: dice.percent(30),
            refuses_deletes: dice.percent(30),
        }
    }
}

/// The number of requests of each kind that are charged for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Requests {
    pub(crate) puts: u64,
    pub(crate) lists: u64,
    pub(crate) gets: u64,
}

/// The store, shared by all nodes. Clones refer to the same one.
#[derive(Clone)]
pub struct SimulatedBucket {
    state: Arc<Mutex<State>>,
    /// The host that calls through this clone, and the URL that its process was given.
    host: Option<u32>,
    place: String,
}

struct State {
    dice: Dice,
    hardship: BucketHardship,
    quirks: Quirks,
    stores: Stores,
    requests: Requests,
    /// The hosts that cannot reach it.
    cut_off: Vec<u32>,
    /// The hosts whose next call never returns.
    hanging: Vec<u32>,
}

/// The outcome of a put.
enum Fate {
    Answered,
    AnswerLost,
    Late { after_ms: u64 },
    Conflict,
}

impl SimulatedBucket {
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            dice: Dice::derive(seed, "bucket", 0),
            hardship: BucketHardship::default(),
            quirks: Quirks::default(),
            stores: Stores::default(),
            requests: Requests::default(),
            cut_off: Vec::new(),
            hanging: Vec::new(),
        };
        Self { state: Arc::new(Mutex::new(state)), host: None, place: String::new() }
    }

    /// A clone for the calls of a new process of `host`.
    pub(crate) fn seen_from(&self, host: u32) -> Self {
        let place = format!("simulated://bucket-{}", self.state().stores.url_of(host));
        Self { state: Arc::clone(&self.state), host: Some(host), place }
    }

    /// Makes it unreachable for these hosts, and reachable for all others.
    pub(crate) fn cut_off(&self, hosts: &[u32]) {
        self.state().cut_off = hosts.to_vec();
    }

    /// Makes the next call of each of these hosts hang for ever.
    pub(crate) fn hang_once(&self, hosts: &[u32]) {
        self.state().hanging = hosts.to_vec();
    }

    /// Changes how the store behaves.
    pub fn set(&self, hardship: BucketHardship) {
        self.state().hardship = hardship;
    }

    pub(crate) fn set_quirks(&self, quirks: Quirks) {
        self.state().quirks = quirks;
    }

    /// The requests since the last call.
    pub(crate) fn take_requests(&self) -> Requests {
        std::mem::take(&mut self.state().requests)
    }

    /// Direct access to the objects of the usual store, without injected faults.
    #[must_use]
    pub fn objects(&self) -> Arc<MemoryObjects> {
        let state = self.state();
        state.stores.objects(state.stores.of(None))
    }

    /// The usual store with its quirks, for a reader outside the simulated time.
    pub(crate) fn for_a_command(&self) -> Arc<dyn ObjectStore> {
        Arc::new(Self { host: None, ..self.clone() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates the latency of a call, then applies the late puts that are due. Returns the store
    /// that the call reaches.
    async fn pass(&self, count: fn(&mut Requests)) -> Result<StoreId, ObjectError> {
        let Some(host) = self.host else { return Ok(self.state().stores.of(None)) };
        let (ms, hangs) = {
            let mut state = self.state();
            count(&mut state.requests);
            let slow_ms = state.hardship.slow_ms.max(2);
            let hangs = state.hanging.extract_if(.., |hanging| *hanging == host).count() > 0;
            (state.dice.between(1..=slow_ms).max(state.hardship.least_ms), hangs)
        };
        if hangs {
            std::future::pending::<()>().await;
        }
        sleep(Duration::from_millis(ms)).await;
        let mut state = self.state();
        state.stores.apply_late_puts(now_ms());
        if state.hardship.is_away || state.cut_off.contains(&host) {
            return Err(ObjectError::new(ObjectErrorKind::Temporary, "it cannot be reached"));
        }
        Ok(state.stores.of(self.host))
    }

    fn fate(&self) -> Fate {
        let mut state = self.state();
        let BucketHardship { lost_answers, late_puts, conflicts, .. } = state.hardship;
        if state.dice.percent(lost_answers) {
            Fate::AnswerLost
        } else if state.dice.percent(late_puts) {
            Fate::Late { after_ms: state.dice.between(1..=LATE_MS_MAX) }
        } else if state.dice.percent(conflicts) {
            Fate::Conflict
        } else {
            Fate::Answered
        }
    }

    fn objects_of(&self, store: StoreId) -> Arc<MemoryObjects> {
        self.state().stores.objects(store)
    }
}

fn now_ms() -> u64 {
    let elapsed = turmoil::sim_elapsed().unwrap_or_default();
    whole_ms(elapsed)
}

fn lost() -> ObjectError {
    ObjectError::new(ObjectErrorKind::OutcomeUnknown, "it did not answer")
}

impl ObjectStore for SimulatedBucket {
    fn place(&self) -> &str {
        &self.place
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let store = self.pass(|requests| requests.puts += 1).await?;
            let fate = self.fate();
            let stores = &mut self.state().stores;
            match fate {
                Fate::Answered => stores.create(store, name, bytes, now_ms()),
                Fate::AnswerLost => {
                    let _taken = stores.create(store, name, bytes, now_ms());
                    Err(lost())
                }
                Fate::Late { after_ms } => {
                    stores.create_late(store, name, bytes, now_ms() + after_ms);
                    Err(lost())
                }
                Fate::Conflict => Err(ObjectError::new(ObjectErrorKind::AlreadyExists, "409")),
            }
        })
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        Box::pin(async move {
            let store = self.pass(|requests| requests.gets += 1).await?;
            self.objects_of(store).get(name, bytes_max).await
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ObjectEntry>, ObjectError>> {
        Box::pin(async move {
            let store = self.pass(|requests| requests.lists += 1).await?;
            let mut page = self.objects_of(store).list(prefix, after).await?;
            let State { dice, quirks, .. } = &mut *self.state();
            if quirks.has_stale_listings && prefix.ends_with("/segments/") {
                page.truncate(page.len().saturating_sub(dice.index(4)));
            }
            if quirks.has_short_pages && !page.is_empty() {
                page.truncate(page.len().div_ceil(2) + dice.index(page.len()));
                dice.shuffle(&mut page);
            }
            Ok(page)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let store = self.pass(|_free| {}).await?;
            if self.state().quirks.refuses_deletes {
                return Err(ObjectError::new(ObjectErrorKind::Refused, "it denies the access"));
            }
            self.objects_of(store).delete(name).await
        })
    }
}
