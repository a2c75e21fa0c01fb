//! Clients that each send one request at a time, distributed over several threads.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use mainstay_client::Client;
use mainstay_world::{Instant, Rng, random_u64, sleep, sleep_until, spawn, whole_ms};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    signal::ctrl_c,
    task::{JoinHandle, spawn_blocking},
};

use crate::{
    bench::{
        etcd,
        failure::Failure,
        plan::{LoadMode, LoadPlan, TargetApi},
        report::{LoadCounters, Report},
        sender::{Operation, OperationResult, OperationSender, RETRY_DELAY},
    },
    process::{cpu_time, on_one_thread},
};

/// How often the progress bar is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The number of reads in ten operations of the mixed mode.
const READS_PER_TEN: u64 = 8;
/// How long to wait for events after the last write, and how often to look.
const DRAIN: Duration = Duration::from_secs(10);
const DRAIN_POLL: Duration = Duration::from_millis(5);

/// The state that all clients of a load share.
pub(crate) struct LoadState {
    pub(crate) plan: LoadPlan,
    pub(crate) counters: Mutex<LoadCounters>,
    pub(crate) start: Instant,
    /// Operations count from this time on, after the warm-up.
    pub(crate) measure_from: Instant,
    end: Instant,
    /// Whether SIGINT ended the load early.
    interrupted: AtomicBool,
}

impl LoadState {
    pub(crate) fn new(plan: &LoadPlan) -> Arc<Self> {
        let start = Instant::now();
        let measure_from = start + plan.warm_up;
        Arc::new(Self {
            plan: plan.clone(),
            counters: Mutex::default(),
            start,
            measure_from,
            end: measure_from + plan.duration,
            interrupted: AtomicBool::new(false),
        })
    }

    pub(crate) fn counters(&self) -> MutexGuard<'_, LoadCounters> {
        self.counters.lock()
    }

    /// Whether an operation that ends at `now` is within the measured time.
    pub(crate) fn counts(&self, now: Instant) -> bool {
        now >= self.measure_from && now < self.end
    }

    /// Counts an operation that was `due` then and has just ended.
    fn count(&self, outcome: Result<OperationResult, Failure>, due: Instant) {
        let now = Instant::now();
        if !self.counts(now) {
            return;
        }
        let mut counters = self.counters();
        match outcome {
            Ok(done) => {
                counters.done(now.since(due));
                if let OperationResult::Conditional { is_committed } = done {
                    counters.conditional(is_committed);
                }
            }
            Err(why) => counters.failed(why.to_string()),
        }
    }

    /// Whether the load has ended.
    pub(crate) fn is_over(&self) -> bool {
        Instant::now() >= self.end || self.is_interrupted()
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// The time left until the planned end.
    pub(crate) fn left(&self) -> Duration {
        self.end.since(Instant::now())
    }

    /// Shows the progress until the load ends or is interrupted (SIGINT). Returns the CPU time that
    /// this process used within the measured time.
    pub(crate) async fn show_progress(&self) -> Duration {
        let total_ms = whole_ms(self.plan.duration);
        let bar = progress_bar(total_ms, "{elapsed:>4} [{bar:50}] {msg}");
        sleep_until(self.measure_from).await;
        let cpu_before = cpu_time();
        while !self.is_over() {
            tokio::select! {
                () = sleep(PROGRESS_INTERVAL.min(self.left())) => {}
                interrupted = ctrl_c() => {
                    self.interrupted.store(interrupted.is_ok(), Ordering::Relaxed);
                }
            }
            let passed = self.measure_from.elapsed();
            bar.set_position(whole_ms(passed));
            bar.set_message(format!("{} done", self.counters().operations()));
        }
        let cpu = cpu_time() - cpu_before;
        bar.finish_and_clear();
        cpu
    }

    /// The report. Called after the end of the measured time.
    pub(crate) fn report(&self, cpu: Duration) -> Report {
        let counters = std::mem::take(&mut *self.counters());
        let elapsed = self.measure_from.elapsed().min(self.plan.duration);
        Report::new(self.plan.clone(), counters, elapsed, cpu)
    }

    /// The events of the acknowledged writes that do not arrive in time; unknown after SIGINT.
    pub(crate) async fn missing_events(&self, expected: u64, arrived: &AtomicU64) -> Option<u64> {
        let missing = || expected.saturating_sub(arrived.load(Ordering::Relaxed));
        let began = Instant::now();
        while missing() > 0 && began.elapsed() < DRAIN && !self.is_interrupted() {
            sleep(DRAIN_POLL).await;
        }
        (!self.is_interrupted()).then(missing)
    }
}

/// Runs the load of `plan`.
pub(crate) async fn run(plan: &LoadPlan, rust: &Client) -> anyhow::Result<Report> {
    let shared = LoadState::new(plan);
    let threads: Vec<_> = (0..plan.threads)
        .map(|thread| {
            on_a_thread(thread, Arc::clone(&shared), rust.with_options(rust.options().clone()))
        })
        .collect();
    let cpu = shared.show_progress().await;
    let report = shared.report(cpu);
    for thread in threads {
        thread.await??;
    }
    Ok(report)
}

/// A thread's part of `count` clients or connections. Successive ones use different endpoints, so
/// every thread sends requests to all nodes.
const fn share(count: usize, thread: usize, threads: usize) -> Range<usize> {
    count * thread / threads..count * (thread + 1) / threads
}

/// Runs clients on a thread with its own event loop until the load ends.
fn on_a_thread(
    thread: usize,
    shared: Arc<LoadState>,
    rust: Client,
) -> JoinHandle<anyhow::Result<()>> {
    spawn_blocking(move || {
        on_one_thread(async move {
            let plan = &shared.plan;
            let connections = share(plan.connections, thread, plan.threads);
            let mut connections =
                etcd::shared_connections(plan, connections).await.into_iter().cycle();
            let start = |index| {
                let sender = match plan.api {
                    TargetApi::Rust => OperationSender::through(rust.clone(), plan),
                    TargetApi::Native | TargetApi::Etcd => {
                        OperationSender::new(plan, index, connections.next())
                    }
                };
                spawn(client(Arc::clone(&shared), index, sender))
            };
            let clients: Vec<_> = share(plan.clients, thread, plan.threads).map(start).collect();
            for client in clients {
                client.await?;
            }
            Ok(())
        })?
    })
}

/// Sends operations until the load ends.
async fn client(shared: Arc<LoadState>, index: usize, mut sender: OperationSender) {
    let plan = &shared.plan;
    let mut random = Rng::new(random_u64());
    let mut pace = Pacer::new(plan.rate, index, plan.clients, shared.start);
    while !shared.is_over() {
        let due = pace.next().await;
        let operation = match plan.mode {
            LoadMode::Get | LoadMode::StaleGet => Operation::Get,
            LoadMode::Mixed if random.below(10) < READS_PER_TEN => Operation::Get,
            LoadMode::Cas => Operation::CompareAndSet,
            _ => Operation::Put,
        };
        let outcome = sender.send(plan, operation, random.below(plan.keys), plan.timeout).await;
        let has_failed = outcome.is_err();
        shared.count(outcome, due);
        if has_failed {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Determines when a client's next operation is due.
#[derive(Debug)]
pub(crate) enum Pacer {
    /// When the last operation has ended.
    Closed,
    /// At a fixed interval after the last operation was due.
    Open { due: Instant, interval: Duration },
}

impl Pacer {
    /// Waits until the next operation is due, and returns the time from which its latency counts:
    /// when it was due if the last operation delayed it, else the present, since timers are late.
    pub(crate) async fn next(&mut self) -> Instant {
        match self {
            Self::Closed => Instant::now(),
            Self::Open { due, interval } => {
                let this = *due;
                *due += *interval;
                if this <= Instant::now() {
                    return this;
                }
                sleep_until(this).await;
                Instant::now()
            }
        }
    }

    /// As [`Self::next`], but a latency always counts from when the operation was due, so that it
    /// includes the delays of the generator itself.
    pub(crate) async fn next_intended(&mut self) -> Instant {
        let intended = match self {
            Self::Closed => None,
            Self::Open { due, .. } => Some(*due),
        };
        let began = self.next().await;
        intended.unwrap_or(began)
    }

    /// The pace of one of `clients` that together send at `rate`.
    pub(crate) fn new(rate: Option<u32>, index: usize, clients: usize, start: Instant) -> Self {
        let Some(rate) = rate else { return Self::Closed };
        let clients = u32::try_from(clients).unwrap_or(u32::MAX);
        let position = u32::try_from(index).unwrap_or(u32::MAX);
        // The clients are staggered, so that their requests together are evenly spaced.
        let between = Duration::from_secs(1) / rate;
        Self::Open { due: start + between * position, interval: between * clients }
    }
}

/// A progress bar on standard error; hidden if standard error is not a terminal.
pub(crate) fn progress_bar(len: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is a constant");
    ProgressBar::new(len).with_style(style.progress_chars("=> "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::WatchLoadOptions;

    fn plan() -> LoadPlan {
        LoadPlan {
            mode: LoadMode::Put,
            api: TargetApi::Native,
            net: Arc::new(mainstay_world::RealNet),
            credentials: None,
            endpoints: vec!["a:1".parse().expect("an endpoint")],
            clients: 4,
            connections: 1,
            threads: 1,
            watches: WatchLoadOptions::default(),
            value_size: 0,
            keys: 1,
            duration: Duration::from_secs(1),
            warm_up: Duration::from_millis(500),
            rate: None,
            timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn an_open_loop_spreads_its_requests_evenly_over_the_clients() {
        let start = Instant::now();
        let mut due: Vec<_> = (0..4)
            .flat_map(|index| match Pacer::new(Some(1_000), index, 4, start) {
                Pacer::Open { due, interval } => [due, due + interval],
                Pacer::Closed => panic!("a rate makes an open loop"),
            })
            .collect();
        due.sort_unstable();
        let gaps = due.windows(2).map(|pair| pair[1].since(pair[0]));
        assert!(gaps.into_iter().all(|gap| gap == Duration::from_millis(1)));
    }

    #[test]
    fn threads_share_all_clients_evenly() {
        for (clients, threads) in [(4, 1), (4, 4), (7, 3), (256, 6)] {
            let shares: Vec<_> =
                (0..threads).map(|thread| share(clients, thread, threads)).collect();
            let smallest = shares.iter().map(Range::len).min();
            assert!(shares.iter().all(|share| Some(share.len()) <= smallest.map(|len| len + 1)));
            let all: Vec<usize> = shares.into_iter().flatten().collect();
            assert_eq!(all, (0..clients).collect::<Vec<_>>());
        }
    }

    #[test]
    fn only_operations_within_the_measured_time_count() {
        let shared = LoadState::new(&plan());
        let at = |ms| shared.start + Duration::from_millis(ms);
        let counted = [499, 500, 1_499, 1_500].map(|ms| shared.counts(at(ms)));
        assert_eq!(counted, [false, true, true, false]);
    }
}
