//! Clients that each send one request at a time, distributed over several threads.

use std::{
    io,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mainstay_process::{cpu_time, on_one_thread};
use mainstay_world::{Instant, sleep, sleep_until, spawn, timeout, whole_ms};
use tokio::{
    signal::ctrl_c,
    task::{JoinHandle, spawn_blocking},
};

use crate::{
    connection::{Answer, Connection},
    plan::{Mode, Plan},
    progress::progress_bar,
    report::{Report, Tally},
    request::{Random, Request, value},
};

/// The pause of a client after a failure, so that it does not send a flood of requests to a dead
/// node.
const AFTER_FAILURE: Duration = Duration::from_millis(10);
/// How often the progress bar is updated.
pub(crate) const PROGRESS: Duration = Duration::from_millis(250);
/// The number of reads in ten operations of the mixed mode.
const READS_OF_TEN: u64 = 8;

/// The state that all clients of a load share.
pub(crate) struct Shared {
    pub(crate) plan: Plan,
    pub(crate) tally: Mutex<Tally>,
    pub(crate) start: Instant,
    /// Operations count from this time on, after the warm-up.
    pub(crate) measure_from: Instant,
    end: Instant,
    /// Whether SIGINT ended the load early.
    interrupted: AtomicBool,
}

impl Shared {
    pub(crate) fn new(plan: &Plan) -> Arc<Self> {
        let start = Instant::now();
        let measure_from = start + plan.warm_up;
        Arc::new(Self {
            plan: plan.clone(),
            tally: Mutex::new(Tally::new()),
            start,
            measure_from,
            end: measure_from + plan.duration,
            interrupted: AtomicBool::new(false),
        })
    }

    pub(crate) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an operation that ends at `now` is within the measured time.
    pub(crate) fn counts(&self, now: Instant) -> bool {
        now >= self.measure_from && now < self.end
    }

    /// Whether the load has ended.
    pub(crate) fn is_over(&self) -> bool {
        Instant::now() >= self.end || self.interrupted.load(Ordering::Relaxed)
    }

    /// The time left until the planned end.
    pub(crate) fn left(&self) -> Duration {
        self.end.since(Instant::now())
    }

    /// Shows the progress until the load ends or is interrupted (SIGINT). Returns the CPU time that
    /// this process used within the measured time.
    pub(crate) async fn attend(&self) -> Duration {
        let total_ms = whole_ms(self.plan.duration);
        let bar = progress_bar(total_ms, "{elapsed:>4} [{bar:50}] {msg}");
        sleep_until(self.measure_from).await;
        let cpu_before = cpu_time();
        while !self.is_over() {
            tokio::select! {
                () = sleep(PROGRESS.min(self.left())) => {}
                interrupted = ctrl_c() => {
                    self.interrupted.store(interrupted.is_ok(), Ordering::Relaxed);
                }
            }
            let passed = self.measure_from.elapsed();
            bar.set_position(whole_ms(passed));
            bar.set_message(format!("{} done", self.tally().operations()));
        }
        let cpu = cpu_time() - cpu_before;
        bar.finish_and_clear();
        cpu
    }

    /// The report. Called after the end of the measured time.
    pub(crate) fn report(&self, cpu: Duration) -> Report {
        let tally = std::mem::replace(&mut *self.tally(), Tally::new());
        let elapsed = self.measure_from.elapsed().min(self.plan.duration);
        Report::new(self.plan.clone(), tally, elapsed, cpu)
    }
}

/// Runs the load of `plan`.
pub(crate) async fn run(plan: &Plan) -> anyhow::Result<Report> {
    let shared = Shared::new(plan);
    let threads: Vec<_> =
        shares(plan).map(|clients| on_a_thread(clients, Arc::clone(&shared))).collect();
    let cpu = shared.attend().await;
    let report = shared.report(cpu);
    for thread in threads {
        thread.await??;
    }
    Ok(report)
}

/// The clients of each thread. Successive clients use different endpoints, so every thread sends
/// requests to all nodes.
fn shares(plan: &Plan) -> impl Iterator<Item = Range<usize>> {
    let (clients, threads) = (plan.clients, plan.threads);
    (0..threads).map(move |thread| clients * thread / threads..clients * (thread + 1) / threads)
}

/// Runs clients on a thread with its own event loop until the load ends.
fn on_a_thread(clients: Range<usize>, shared: Arc<Shared>) -> JoinHandle<anyhow::Result<()>> {
    spawn_blocking(move || {
        on_one_thread(async move {
            let clients: Vec<_> =
                clients.map(|index| spawn(Client::new(index, Arc::clone(&shared)).run())).collect();
            for client in clients {
                client.await?;
            }
            Ok(())
        })?
    })
}

/// Determines when a client's next operation is due.
#[derive(Debug)]
pub(crate) enum Pace {
    /// When the last operation has ended.
    Closed,
    /// At a fixed interval after the last operation was due.
    Open { due: Instant, interval: Duration },
}

/// One client.
struct Client {
    shared: Arc<Shared>,
    /// Its index in the list of endpoints; it advances after a failure.
    place: usize,
    connection: Option<Connection>,
    random: Random,
    get: Request,
    put: Request,
    value: Vec<u8>,
    pace: Pace,
}

/// The result of a successful operation.
enum Done {
    Plain,
    Conditional { is_committed: bool },
}

impl Client {
    fn new(index: usize, shared: Arc<Shared>) -> Self {
        let plan = &shared.plan;
        let headers = plan.headers(index);
        let value = value(plan.value_size);
        let get = Request::get(&headers, plan.mode == Mode::StaleGet);
        let put = Request::put(&headers, &value);
        Self {
            place: index,
            connection: None,
            random: Random::new(),
            get,
            put,
            value,
            pace: Pace::new(plan, index, shared.start),
            shared,
        }
    }

    async fn run(mut self) {
        while !self.shared.is_over() {
            let due = self.pace.next().await;
            let limit = self.shared.plan.timeout;
            let outcome = match timeout(limit, self.operate()).await {
                Ok(Ok(Ok(done))) => Ok(done),
                Ok(Ok(Err(refused))) => Err(refused),
                Ok(Err(error)) => Err(describe(&error)),
                Err(_elapsed) => Err(format!("no answer within {} ms", limit.as_millis())),
            };
            self.count(outcome.as_ref(), due, Instant::now());
            if outcome.is_err() {
                self.connection = None;
                self.place += 1;
                sleep(AFTER_FAILURE).await;
            }
        }
    }

    fn count(&self, outcome: Result<&Done, &String>, due: Instant, now: Instant) {
        if !self.shared.counts(now) {
            return;
        }
        let mut tally = self.shared.tally();
        match outcome {
            Ok(done) => {
                tally.done(now.since(due));
                if let Done::Conditional { is_committed } = done {
                    tally.conditional(*is_committed);
                }
            }
            Err(why) => tally.failed(why.clone()),
        }
    }

    /// One operation. The inner error is the refusal of a node.
    async fn operate(&mut self) -> io::Result<Result<Done, String>> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let endpoint = self.shared.plan.endpoint(self.place);
                none.insert(Connection::open(&self.shared.plan.net, endpoint).await?)
            }
        };
        let key = self.random.below(self.shared.plan.keys);
        let request = match self.shared.plan.mode {
            Mode::Get | Mode::StaleGet => self.get.about(key),
            Mode::Mixed if self.random.below(10) < READS_OF_TEN => self.get.about(key),
            Mode::Cas => {
                let headers = self.shared.plan.headers(self.place);
                return compare_and_set(connection, &mut self.get, &headers, key, &self.value)
                    .await;
            }
            Mode::Put
            | Mode::Mixed
            | Mode::Watch
            | Mode::Checked
            | Mode::Failover
            | Mode::Freeze
            | Mode::Gap
            | Mode::Transfer
            | Mode::FirstWrite => self.put.about(key),
        };
        let answer = connection.exchange(request).await?;
        Ok(match answer.status {
            200 => Ok(Done::Plain),
            _ => Err(refusal(connection, &answer)),
        })
    }
}

/// Reads a key and writes it on the condition that its revision has not changed.
async fn compare_and_set(
    connection: &mut Connection,
    get: &mut Request,
    headers: &str,
    key: u64,
    value: &[u8],
) -> io::Result<Result<Done, String>> {
    let read = connection.exchange(get.about(key)).await?;
    let revision = match (read.status, read.entity_tag) {
        (200, Some(revision)) => Some(revision),
        (404, _) => None,
        _ => return Ok(Err(refusal(connection, &read))),
    };
    let written =
        connection.exchange(Request::put_over(headers, revision, value).about(key)).await?;
    Ok(match written.status {
        200 => Ok(Done::Conditional { is_committed: true }),
        409 | 412 => Ok(Done::Conditional { is_committed: false }),
        _ => Err(refusal(connection, &written)),
    })
}

impl Pace {
    /// Waits until the next operation is due, and returns the time at which it was due.
    pub(crate) async fn next(&mut self) -> Instant {
        match self {
            Self::Closed => Instant::now(),
            Self::Open { due, interval } => {
                let this = *due;
                *due += *interval;
                sleep_until(this).await;
                this
            }
        }
    }

    pub(crate) fn new(plan: &Plan, index: usize, start: Instant) -> Self {
        let Some(rate) = plan.rate else { return Self::Closed };
        let clients = u32::try_from(plan.clients).unwrap_or(u32::MAX);
        let place = u32::try_from(index).unwrap_or(u32::MAX);
        // The clients are staggered, so that their requests together are evenly spaced.
        let between = Duration::from_secs(1) / rate;
        Self::Open { due: start + between * place, interval: between * clients }
    }
}

/// A short text for a refusal: its status and code.
fn refusal(connection: &Connection, answer: &Answer) -> String {
    let problem = serde_json::from_slice::<serde_json::Value>(connection.body(answer));
    let code = problem.ok().and_then(|problem| Some(problem.get("code")?.as_str()?.to_owned()));
    format!("{} {}", answer.status, code.unwrap_or_default())
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::UnexpectedEof => "connection lost".to_owned(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::Network;

    fn plan(rate: Option<u32>) -> Plan {
        Plan {
            mode: Mode::Put,
            net: Network::default(),
            credentials: None,
            endpoints: vec!["a:1".parse().expect("an endpoint")],
            clients: 4,
            threads: 1,
            value_size: 0,
            keys: 1,
            duration: Duration::from_secs(1),
            warm_up: Duration::from_millis(500),
            rate,
            timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn an_open_loop_spreads_its_requests_evenly_over_the_clients() {
        let start = Instant::now();
        let mut due: Vec<_> = (0..4)
            .flat_map(|index| match Pace::new(&plan(Some(1_000)), index, start) {
                Pace::Open { due, interval } => [due, due + interval],
                Pace::Closed => panic!("a rate makes an open loop"),
            })
            .collect();
        due.sort_unstable();
        let gaps = due.windows(2).map(|pair| pair[1].since(pair[0]));
        assert!(gaps.into_iter().all(|gap| gap == Duration::from_millis(1)));
    }

    #[test]
    fn threads_share_all_clients_evenly() {
        for (clients, threads) in [(4, 1), (4, 4), (7, 3), (256, 6)] {
            let shares: Vec<_> = shares(&Plan { clients, threads, ..plan(None) }).collect();
            let smallest = shares.iter().map(Range::len).min();
            assert!(shares.iter().all(|share| Some(share.len()) <= smallest.map(|len| len + 1)));
            let all: Vec<usize> = shares.into_iter().flatten().collect();
            assert_eq!(all, (0..clients).collect::<Vec<_>>());
        }
    }

    #[test]
    fn only_operations_within_the_measured_time_count() {
        let shared = Shared::new(&plan(None));
        let at = |ms| shared.start + Duration::from_millis(ms);
        let counted = [499, 500, 1_499, 1_500].map(|ms| shared.counts(at(ms)));
        assert_eq!(counted, [false, true, true, false]);
    }
}
