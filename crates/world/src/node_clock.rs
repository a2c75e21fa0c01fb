//! The clock that a node's scope holds: the machine's, or a simulated one with its own rate and
//! offset, which can also pause the node's tasks.

use std::{
    any::Any,
    sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    task::{Context, Waker},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

/// The clock of one node.
#[derive(Debug)]
pub struct NodeClock {
    simulated: Option<SimulatedClock>,
}

impl NodeClock {
    /// The machine's clock.
    #[must_use]
    pub const fn real() -> Self {
        Self { simulated: None }
    }

    /// A clock that starts now with the wall time `wall_ms` and runs at `rate` (1.0 is true time).
    ///
    /// # Panics
    /// If `rate` is not a positive number.
    #[must_use]
    pub fn simulated(wall_ms: u64, rate: f64) -> Self {
        assert!(rate.is_finite() && rate > 0.0, "a clock's rate is a positive number, not {rate}");
        let now = tokio::time::Instant::now();
        Self {
            simulated: Some(SimulatedClock {
                line: Mutex::new(LinearTime { true_at: now, local_at: now, rate }),
                wall_at_origin_ms: wall_ms,
                origin: now,
                wall_offset_ms: AtomicI64::new(0),
                gate: ProcessPauseGate {
                    is_paused: AtomicBool::new(false),
                    waiting: Mutex::default(),
                    polls_left: AtomicU64::new(u64::MAX),
                    panic: Mutex::default(),
                },
            }),
        }
    }

    /// Whether this is the machine's clock.
    pub(crate) const fn is_real(&self) -> bool {
        self.simulated.is_none()
    }

    /// Changes the rate of a simulated clock from now on; no effect on the machine's clock.
    ///
    /// # Panics
    /// If `rate` is not a positive number.
    pub fn set_rate(&self, rate: f64) {
        assert!(rate.is_finite() && rate > 0.0, "a clock's rate is a positive number, not {rate}");
        if let Some(simulated) = &self.simulated {
            let now = tokio::time::Instant::now();
            let mut line = simulated.line.lock();
            *line = LinearTime { true_at: now, local_at: line.local(now), rate };
        }
    }

    /// Moves the wall clock of a simulated node; no effect on the machine's clock.
    pub fn jump_wall_ms(&self, by_ms: i64) {
        if let Some(simulated) = &self.simulated {
            simulated.wall_offset_ms.fetch_add(by_ms, Ordering::Relaxed);
        }
    }

    /// Stops the tasks of a simulated node until [`Self::resume`]. Its time continues, as for a
    /// stopped process. No effect with the machine's clock.
    pub fn pause(&self) {
        if let Some(simulated) = &self.simulated {
            simulated.gate.is_paused.store(true, Ordering::Relaxed);
        }
    }

    /// Resumes the tasks of a paused node.
    pub fn resume(&self) {
        if let Some(simulated) = &self.simulated {
            simulated.gate.is_paused.store(false, Ordering::Relaxed);
            let waiting = std::mem::take(&mut *simulated.gate.waiting.lock());
            waiting.into_iter().for_each(Waker::wake);
        }
    }

    /// Limits the number of polls of a simulated node's tasks until the next call; the next poll
    /// after that panics. Simulated time does not advance while tasks keep waking each other, so a
    /// node that spins is detected by this limit, not by a timeout.
    pub fn allow_polls(&self, polls: u64) {
        if let Some(simulated) = &self.simulated {
            simulated.gate.polls_left.store(polls, Ordering::Relaxed);
        }
    }

    /// The message of the first panic in a task of a simulated node. The task is never polled
    /// again.
    #[must_use]
    pub fn panicked(&self) -> Option<String> {
        self.simulated.as_ref().and_then(|simulated| simulated.gate.panic.lock().clone())
    }

    pub(crate) fn record_panic(&self, panic: &(dyn Any + Send)) {
        let Some(simulated) = &self.simulated else { return };
        let text = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("a task panicked");
        simulated.gate.panic.lock().get_or_insert_with(|| text.to_owned());
    }

    /// Whether the calling task must not run now; it is woken when it may.
    ///
    /// # Panics
    /// If the node's tasks were polled more often than [`Self::allow_polls`] permits.
    pub(crate) fn holds(&self, context: &Context<'_>) -> bool {
        let Some(simulated) = &self.simulated else { return false };
        let left = simulated.gate.polls_left.load(Ordering::Relaxed);
        assert!(left > 0, "the node spins: its tasks wake each other and no time passes");
        simulated.gate.polls_left.store(left - 1, Ordering::Relaxed);
        let is_paused = simulated.gate.is_paused.load(Ordering::Relaxed);
        if is_paused {
            simulated.gate.waiting.lock().push(context.waker().clone());
        }
        is_paused
    }

    pub(crate) fn local(&self, now: tokio::time::Instant) -> tokio::time::Instant {
        self.simulated.as_ref().map_or(now, |simulated| simulated.line.lock().local(now))
    }

    pub(crate) fn true_duration(&self, local: Duration) -> Duration {
        self.simulated.as_ref().map_or(local, |simulated| local.div_f64(simulated.line.lock().rate))
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        let Some(simulated) = &self.simulated else { return machine_wall_ms() };
        let local = self.local(tokio::time::Instant::now());
        let since_origin = local.saturating_duration_since(simulated.origin).as_millis();
        simulated
            .wall_at_origin_ms
            .saturating_add(u64::try_from(since_origin).unwrap_or(u64::MAX))
            .saturating_add_signed(simulated.wall_offset_ms.load(Ordering::Relaxed))
    }
}

/// How the clocks of a simulated node differ from simulated time.
#[derive(Debug)]
struct SimulatedClock {
    line: Mutex<LinearTime>,
    wall_at_origin_ms: u64,
    origin: tokio::time::Instant,
    wall_offset_ms: AtomicI64,
    gate: ProcessPauseGate,
}

/// Stops the tasks of a simulated process while its clocks continue (`SIGSTOP`), and makes the
/// tasks of a process panic that spins without letting time advance.
#[derive(Debug)]
struct ProcessPauseGate {
    is_paused: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
    polls_left: AtomicU64,
    panic: Mutex<Option<String>>,
}

/// Local time as a linear function of true time, from a point where both are known.
#[derive(Debug, Clone, Copy)]
struct LinearTime {
    true_at: tokio::time::Instant,
    local_at: tokio::time::Instant,
    rate: f64,
}

impl LinearTime {
    fn local(&self, now: tokio::time::Instant) -> tokio::time::Instant {
        self.local_at + now.saturating_duration_since(self.true_at).mul_f64(self.rate)
    }
}

pub(crate) fn machine_wall_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    whole_ms(since_1970)
}

/// A duration in whole milliseconds, saturating.
#[must_use]
pub fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
