//! Measures the time from the death of a process to the next acknowledged write.
//!
//! The client knows all endpoints and gives each attempt 100 ms, like the client that etcd was
//! measured with. It writes steadily, kills the process, and reports the time until a write that it
//! sent after the kill is acknowledged.

use std::time::Duration;

use anyhow::{Context, bail};
use mainstay_world::{Instant, Rng, random_u64, sleep};
use serde_json::{Value, json};

use crate::{
    bench::{
        plan::LoadPlan,
        sender::{Operation, OperationSender, RETRY_DELAY},
    },
    process::{Signal, send_signal},
};

const ATTEMPT: Duration = Duration::from_millis(100);
/// For how long writes must succeed without a failure before the kill.
const STEADY: Duration = Duration::from_secs(1);
/// How long to wait for the cluster.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Kills the process `pid`, and measures the time to the next acknowledged write.
pub async fn run(plan: &LoadPlan, pid: u32) -> anyhow::Result<Value> {
    let mut writer = FailoverWriter::new(plan);
    writer.until_steady(plan).await.context("nothing was killed")?;
    send_signal(pid, Signal::Kill).with_context(|| format!("kill process {pid}"))?;
    let killed = Instant::now();
    let attempts = writer.until_acknowledged(plan).await?;
    let failover_ms = killed.elapsed().as_secs_f64() * 1_000.0;
    Ok(json!({ "failover_ms": failover_ms, "attempts": attempts }))
}

/// Writes until a write is acknowledged. Scripts use it to measure the start of a cluster.
pub async fn first_write(plan: &LoadPlan) -> anyhow::Result<Value> {
    let begun = Instant::now();
    let attempts = FailoverWriter::new(plan).until_acknowledged(plan).await?;
    let first_write_ms = begun.elapsed().as_secs_f64() * 1_000.0;
    Ok(json!({ "first_write_ms": first_write_ms, "attempts": attempts }))
}

/// A client that writes, and changes to the next endpoint when a write fails.
pub(crate) struct FailoverWriter {
    sender: OperationSender,
    random: Rng,
}

impl FailoverWriter {
    pub(crate) fn new(plan: &LoadPlan) -> Self {
        Self { sender: OperationSender::new(plan, 0, None), random: Rng::new(random_u64()) }
    }

    /// Retries until a write is acknowledged. Returns the number of attempts.
    async fn until_acknowledged(&mut self, plan: &LoadPlan) -> anyhow::Result<u32> {
        let begun = Instant::now();
        let mut attempts = 1;
        while !self.attempt(plan).await {
            attempts += 1;
            if begun.elapsed() > WAIT_MAX {
                bail!("no write was acknowledged within {} s", WAIT_MAX.as_secs());
            }
        }
        Ok(attempts)
    }

    /// Writes until no write has failed for a whole second. Returns the longest time between two
    /// successive acknowledged writes.
    pub(crate) async fn until_steady(&mut self, plan: &LoadPlan) -> anyhow::Result<Duration> {
        let begun = Instant::now();
        let (mut steady_since, mut last, mut longest) = (begun, begun, Duration::ZERO);
        while steady_since.elapsed() < STEADY {
            if self.attempt(plan).await {
                longest = longest.max(last.elapsed());
                last = Instant::now();
            } else {
                steady_since = Instant::now();
            }
            if begun.elapsed() > WAIT_MAX {
                bail!("there was no second without a failed write within {} s", WAIT_MAX.as_secs());
            }
        }
        Ok(longest)
    }

    /// Sends one write. If it is not acknowledged, returns false and changes to the next endpoint.
    async fn attempt(&mut self, plan: &LoadPlan) -> bool {
        let key = self.random.below(plan.keys);
        if self.sender.send(plan, Operation::Put, key, ATTEMPT).await.is_ok() {
            return true;
        }
        sleep(RETRY_DELAY).await;
        false
    }
}
