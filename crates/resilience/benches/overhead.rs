//! The overhead of each pattern for a call, and of all of them together. Time is passed in, so
//! reading the clock is not included; one reading serves a whole request.
//!
//! Run `cargo bench -p mainstay-resilience`. The targets: 1 ns for the state of a breaker, 25 ns
//! for a call through a closed one, 8 ns for a rejection, 350 ns for the whole stack.

use std::{cell::Cell, hint::black_box, num::NonZeroU32, sync::Mutex, time::Duration};

use criterion::{Criterion, criterion_group, criterion_main};
use mainstay_resilience::{
    Breaker, Bulkhead, Counts, ErrorBudget, LatencyBudget, Priority, RetryBudget, Rollout,
    TokenBucket,
    breaker::BreakerSettings,
    rollout::{Action, Step},
};

/// The time between two requests: long enough to stay below the rate limit.
const STEP: Duration = Duration::from_micros(10);

/// A clock that costs nothing.
struct Clock(Cell<Duration>);

impl Clock {
    const fn new() -> Self {
        Self(Cell::new(Duration::from_secs(1_800_000_000)))
    }

    #[inline]
    fn tick(&self) -> Duration {
        let now = self.0.get() + STEP;
        self.0.set(now);
        now
    }
}

fn bucket() -> TokenBucket {
    let of = |count| NonZeroU32::new(count).expect("not zero");
    TokenBucket::new(of(1_000_000), of(1_000))
}

fn breakers(criterion: &mut Criterion) {
    let now = Duration::from_secs(1);
    let breaker = Breaker::new(BreakerSettings::default());
    criterion.bench_function("breaker: state", |bencher| {
        bencher.iter(|| black_box(&breaker).state());
    });
    criterion.bench_function("breaker: call, closed", |bencher| {
        bencher.iter(|| {
            let permit = black_box(&breaker).enter(black_box(now)).expect("closed");
            black_box(&breaker).succeeded(permit, black_box(now))
        });
    });
    for _failure in 0..5 {
        let permit = breaker.enter(now).expect("closed");
        breaker.failed(permit, now);
    }
    criterion.bench_function("breaker: rejection, open", |bencher| {
        bencher.iter(|| black_box(&breaker).enter(black_box(now)).is_err());
    });
}

fn others(criterion: &mut Criterion) {
    let (clock, bucket) = (Clock::new(), bucket());
    criterion.bench_function("token bucket: take", |bencher| {
        bencher.iter(|| black_box(&bucket).take(1, clock.tick()).is_ok());
    });
    let bulkhead = Bulkhead::new(100);
    criterion.bench_function("bulkhead: enter and leave", |bencher| {
        bencher.iter(|| black_box(&bulkhead).enter().is_ok());
    });
    let mut errors = ErrorBudget::new();
    criterion.bench_function("error budget: record", |bencher| {
        bencher.iter(|| black_box(&mut errors).record(Counts::GOOD, clock.tick()));
    });
    let mut latency = LatencyBudget::new(Duration::from_secs(1), ["queue", "log", "apply"]);
    criterion.bench_function("latency budget: record three stages", |bencher| {
        bencher.iter(|| black_box(&mut latency).record(black_box([STEP; 3])));
    });
}

/// All patterns around one request, as a server uses them. Those with one owner are behind a lock.
fn stack(criterion: &mut Criterion) {
    let clock = Clock::new();
    let rollout = Rollout::new(Step::Percent(100));
    let (client, global, bulkhead) = (bucket(), bucket(), Bulkhead::new(100));
    let (breaker, retries) = (Breaker::new(BreakerSettings::default()), RetryBudget::new());
    let errors = Mutex::new(ErrorBudget::new());
    let latency = LatencyBudget::new(Duration::from_secs(1), ["queue", "log", "apply"]);
    let latency = Mutex::new(latency);
    criterion.bench_function("the whole stack", |bencher| {
        bencher.iter(|| {
            let now = clock.tick();
            let priority = black_box(Priority::Normal);
            assert_eq!(black_box(&rollout).action("public", 7), Action::Enforce);
            client.take_as(priority, 1, now).expect("within the rate");
            global.take_as(priority, 1, now).expect("within the rate");
            let place = bulkhead.enter_as(priority).expect("there is room");
            let permit = breaker.enter(now).expect("closed");
            retries.deposit();
            breaker.succeeded(permit, now);
            drop(place);
            errors.lock().expect("one thread").record(Counts::GOOD, now);
            latency.lock().expect("one thread").record(black_box([STEP; 3]))
        });
    });
}

criterion_group!(benches, breakers, others, stack);
criterion_main!(benches);
