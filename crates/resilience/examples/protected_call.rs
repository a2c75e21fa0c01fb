//! Protects a call that fails for a while: retries within a budget, and a breaker behind them.
//!
//! `cargo run -p mainstay-resilience --example protected_call` makes a call every 20 ms for a
//! second. The dependency is down from 200 ms to 600 ms; the output shows how the breaker opens,
//! probes and closes, and how few calls reach the dependency meanwhile.

#![expect(clippy::disallowed_methods, reason = "a program has a clock, unlike the crate")]
#![expect(clippy::print_stdout, reason = "a program that prints what happens")]

use std::{
    hash::{BuildHasher, RandomState},
    thread::sleep,
    time::{Duration, Instant},
};

use mainstay_resilience::{
    Backoff, Breaker, RetryBudget,
    breaker::{BreakerSettings, Transition},
};

const ATTEMPTS_MAX: u32 = 3;

/// A dependency with everything that protects calls of it.
struct Dependency {
    started: Instant,
    breaker: Breaker,
    retries: RetryBudget,
    /// How many calls have reached it.
    reached: u32,
}

impl Dependency {
    fn new() -> Self {
        let open_for = Duration::from_millis(100);
        let settings = BreakerSettings { open_for, ..BreakerSettings::default() };
        Self {
            started: Instant::now(),
            breaker: Breaker::new(settings),
            retries: RetryBudget::new(),
            reached: 0,
        }
    }

    /// The call to protect; here, one that fails while the dependency is down.
    fn call(&mut self) -> Result<&'static str, &'static str> {
        self.reached += 1;
        let away = Duration::from_millis(200)..Duration::from_millis(600);
        if away.contains(&self.started.elapsed()) { Err("away") } else { Ok("a response") }
    }

    /// The same call, protected. If there is no response, says why.
    fn protected_call(&mut self) -> Result<&'static str, String> {
        self.retries.deposit();
        let mut backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(10));
        let mut attempt = 0;
        loop {
            attempt += 1;
            let permit = self.breaker.enter(self.started.elapsed()).map_err(|it| it.to_string())?;
            self.print_transition(permit.transition());
            let result = self.call();
            let now = self.started.elapsed();
            let transition = match result {
                Ok(_response) => self.breaker.succeeded(permit, now),
                Err(_failure) => self.breaker.failed(permit, now),
            };
            self.print_transition(transition);
            match result {
                Ok(response) => return Ok(response),
                Err(failure) if attempt == ATTEMPTS_MAX || !self.retries.withdraw(now) => {
                    return Err(format!("{failure} after {attempt} attempts"));
                }
                Err(_failure) => sleep(backoff.wait(RandomState::new().hash_one(attempt))),
            }
        }
    }

    fn print_transition(&self, transition: Option<Transition>) {
        if let Some(Transition { from, to }) = transition {
            println!("{:4} ms: {from:?} -> {to:?}", self.started.elapsed().as_millis());
        }
    }
}

fn main() {
    let mut dependency = Dependency::new();
    let (mut responses, mut last) = (0, String::new());
    for _call in 0..50 {
        match dependency.protected_call() {
            Ok(_response) => responses += 1,
            Err(reason) if reason != last => {
                println!("{:4} ms: {reason}", dependency.started.elapsed().as_millis());
                last = reason;
            }
            Err(_same_reason) => {}
        }
        sleep(Duration::from_millis(20));
    }
    println!("{responses} of 50 calls succeeded; {} reached the dependency", dependency.reached);
}
