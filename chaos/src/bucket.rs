//! The simulated object store of the archive. Its faults are slow calls, lost answers, puts that
//! take effect late, and outages.
//!
//! It is not a host of the simulated network: a node that is cut off from all others may still
//! reach it, which is the hard case.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use mainstay_world::{
    BoxFuture, MemoryObjects, ObjectEntry, ObjectError, ObjectErrorKind, ObjectStore, sleep,
    whole_ms,
};

use crate::dice::Dice;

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
}

/// The store, shared by all nodes. Clones refer to the same one.
#[derive(Clone)]
pub struct SimulatedBucket {
    objects: Arc<MemoryObjects>,
    state: Arc<Mutex<State>>,
    /// The host that calls through this clone.
    host: Option<u32>,
}

struct State {
    dice: Dice,
    hardship: BucketHardship,
    late: Vec<LatePut>,
    /// The hosts that cannot reach it.
    cut_off: Vec<u32>,
}

struct LatePut {
    due_ms: u64,
    name: String,
    bytes: Bytes,
}

/// The outcome of a put.
enum Fate {
    Answered,
    AnswerLost,
    Late { after_ms: u64 },
}

impl SimulatedBucket {
    pub(crate) fn new(seed: u64) -> Self {
        let dice = Dice::derive(seed, "bucket", 0);
        let state = State {
            dice,
            hardship: BucketHardship::default(),
            late: Vec::new(),
            cut_off: Vec::new(),
        };
        Self { objects: Arc::default(), state: Arc::new(Mutex::new(state)), host: None }
    }

    /// A clone for the calls of `host`, which fail while that host is cut off from the store.
    pub(crate) fn seen_from(&self, host: u32) -> Self {
        Self { host: Some(host), ..self.clone() }
    }

    /// Makes it unreachable for these hosts, and reachable for all others.
    pub(crate) fn cut_off(&self, hosts: &[u32]) {
        self.state().cut_off = hosts.to_vec();
    }

    /// Changes how the store behaves.
    pub fn set(&self, hardship: BucketHardship) {
        self.state().hardship = hardship;
    }

    /// Direct access to the stored objects, without injected faults.
    #[must_use]
    pub fn objects(&self) -> Arc<MemoryObjects> {
        Arc::clone(&self.objects)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates the latency of a call, then applies the late puts that are due. Fails if the store
    /// is unreachable.
    async fn pass(&self) -> Result<(), ObjectError> {
        let ms = {
            let mut state = self.state();
            let slow_ms = state.hardship.slow_ms.max(2);
            state.dice.between(1..=slow_ms).max(state.hardship.least_ms)
        };
        sleep(Duration::from_millis(ms)).await;
        let mut state = self.state();
        let now_ms = now_ms();
        let (due, late) = state.late.drain(..).partition(|put: &LatePut| put.due_ms <= now_ms);
        state.late = late;
        let due: Vec<LatePut> = due;
        for put in due {
            // If the object already exists, the late put has no effect.
            let _taken = self.objects.create_now(&put.name, put.bytes);
        }
        if state.hardship.is_away || self.host.is_some_and(|host| state.cut_off.contains(&host)) {
            return Err(ObjectError::new(ObjectErrorKind::Temporary, "it cannot be reached"));
        }
        Ok(())
    }

    fn fate(&self) -> Fate {
        let mut state = self.state();
        let BucketHardship { lost_answers, late_puts, .. } = state.hardship;
        if state.dice.percent(lost_answers) {
            Fate::AnswerLost
        } else if state.dice.percent(late_puts) {
            Fate::Late { after_ms: state.dice.between(1..=LATE_MS_MAX) }
        } else {
            Fate::Answered
        }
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
    fn place(&self) -> &'static str {
        "simulated://bucket"
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            self.pass().await?;
            match self.fate() {
                Fate::Answered => self.objects.create_now(name, bytes),
                Fate::AnswerLost => {
                    let _taken = self.objects.create_now(name, bytes);
                    Err(lost())
                }
                Fate::Late { after_ms } => {
                    let due_ms = now_ms() + after_ms;
                    self.state().late.push(LatePut { due_ms, name: name.to_owned(), bytes });
                    Err(lost())
                }
            }
        })
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        Box::pin(async move {
            self.pass().await?;
            self.objects.get(name, bytes_max).await
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ObjectEntry>, ObjectError>> {
        Box::pin(async move {
            self.pass().await?;
            self.objects.list(prefix, after).await
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            self.pass().await?;
            self.objects.delete(name).await
        })
    }
}
