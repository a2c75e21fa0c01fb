//! Counts the responses, and measures their latencies and the CPU time of the generator.

use std::{
    fs, io,
    time::{Duration, Instant},
};

use etcd_client::Error;

/// The responses of one client, or of all.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    latencies_us: Vec<u32>,
    pub(crate) failed: u64,
    /// The number of expected events that were not received.
    pub(crate) missing: u64,
}

impl Stats {
    pub(crate) fn took(&mut self, latency: Duration) {
        self.latencies_us.push(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX));
    }

    pub(crate) fn operations(&self) -> u64 {
        self.latencies_us.len() as u64
    }

    pub(crate) fn add(&mut self, mut other: Self) {
        self.latencies_us.append(&mut other.latencies_us);
        self.failed += other.failed;
        self.missing += other.missing;
    }

    /// The result as JSON. `operations` are the requests, or the events that followed from them.
    pub(crate) fn report(&mut self, clock: &Clock, operations: u64) -> Result<String, Error> {
        let (seconds, cpu) = (clock.began.elapsed().as_secs_f64(), cpu_seconds()? - clock.cpu);
        self.latencies_us.sort_unstable();
        let (failed, missing) = (self.failed, self.missing);
        #[expect(clippy::cast_precision_loss, reason = "a rate needs no more than 52 bits")]
        let count = operations.max(1) as f64;
        Ok(format!(
            "{{\"operations\":{operations},\"throughput\":{:.1},\"p50\":{:.3},\"p99\":{:.3},\
             \"failed\":{failed},\"missing\":{missing},\"cpu_seconds_per_100000\":{:.3}}}",
            count / seconds,
            self.latency_ms(50),
            self.latency_ms(99),
            cpu * 100_000.0 / count,
        ))
    }

    fn latency_ms(&self, percent: usize) -> f64 {
        let place = self.latencies_us.len() * percent / 100;
        self.latencies_us.get(place).map_or(0.0, |us| f64::from(*us) / 1_000.0)
    }
}

/// When a measurement began.
#[derive(Debug)]
pub(crate) struct Clock {
    began: Instant,
    cpu: f64,
}

impl Clock {
    pub(crate) fn start() -> Result<Self, Error> {
        Ok(Self { began: Instant::now(), cpu: cpu_seconds()? })
    }
}

/// The CPU time of this process in seconds, from `/proc`.
fn cpu_seconds() -> io::Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    // The name of the program, in parentheses, may contain anything.
    let (_name, fields) = stat.rsplit_once(')').unwrap_or_default();
    let ticks =
        fields.split_whitespace().skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok());
    Ok(ticks.sum::<f64>() / 100.0)
}
