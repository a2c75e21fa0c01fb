//! Measures the longest time without an acknowledged write during a leadership transfer, while a
//! process is frozen and after it resumes, during an interruption that a script causes, or until a
//! cluster has started.
//!
//! One client writes steadily, one write after the other. The measurement starts
//! before the interruption and ends when writes have succeeded for a whole second again.

use std::time::Duration;

use anyhow::{Context as _, bail};
use mainstay_client::Client;
use mainstay_world::{Instant, Rng, random_u64, sleep, spawn};
use serde_json::{Value, json};

use crate::{
    bench::{
        plan::LoadPlan,
        sender::{Operation, OperationSender, RETRY_DELAY},
    },
    process::{Signal, send_signal},
};

/// Transfers the leadership to a node that the cluster chooses.
pub async fn transfer(plan: &LoadPlan, client: &Client) -> anyhow::Result<Value> {
    let mut writer = FailoverWriter::new(plan);
    writer.until_steady(plan).await.context("nothing was handed over")?;
    let client = client.clone();
    let transfer = spawn(async move { client.transfer_leadership(None).await });
    let mut longest = writer.until_steady(plan).await?;
    while !transfer.is_finished() {
        longest = longest.max(writer.until_steady(plan).await?);
    }
    let change = transfer.await.context("wait for the transfer")??.value;
    Ok(json!({
        "longest_gap_ms": ms(longest),
        "took_ms": change.took_ms,
        "as_wanted": change.leader == change.wanted,
    }))
}

/// Freezes the process until writes succeed without it, then resumes it.
pub async fn freeze(plan: &LoadPlan, pid: u32) -> anyhow::Result<Value> {
    let mut writer = FailoverWriter::new(plan);
    writer.until_steady(plan).await.context("nothing was frozen")?;
    let frozen = FrozenProcess::new(pid).with_context(|| format!("freeze process {pid}"))?;
    let without_it = writer.until_steady(plan).await?;
    drop(frozen);
    let after_it = writer.until_steady(plan).await?;
    Ok(json!({
        "longest_gap_ms": ms(without_it.max(after_it)),
        "after_waking_ms": ms(after_it),
    }))
}

/// Writes for the duration given on the command line, while the calling script interrupts the
/// cluster.
pub async fn gap(plan: &LoadPlan) -> anyhow::Result<Value> {
    let mut writer = FailoverWriter::new(plan);
    writer.until_steady(plan).await.context("nothing was measured")?;
    let begun = Instant::now();
    let mut longest = Duration::ZERO;
    while begun.elapsed() < plan.duration {
        longest = longest.max(writer.until_steady(plan).await?);
    }
    Ok(json!({ "longest_gap_ms": ms(longest) }))
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

/// A frozen process (SIGSTOP). It is resumed on drop, so also if the measurement fails.
struct FrozenProcess(u32);

impl FrozenProcess {
    fn new(pid: u32) -> std::io::Result<Self> {
        send_signal(pid, Signal::Stop)?;
        Ok(Self(pid))
    }
}

impl Drop for FrozenProcess {
    fn drop(&mut self) {
        // This fails only if the process no longer exists.
        let _gone = send_signal(self.0, Signal::Continue);
    }
}

/// The time limit of one write, as for the client that etcd was measured with.
const ATTEMPT: Duration = Duration::from_millis(100);
/// For how long writes must succeed without a failure to count as steady.
const STEADY: Duration = Duration::from_secs(1);
/// How long to wait for the cluster.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Writes until a write is acknowledged. Scripts use it to measure the start of a cluster.
pub async fn first_write(plan: &LoadPlan) -> anyhow::Result<Value> {
    let begun = Instant::now();
    let attempts = FailoverWriter::new(plan).until_acknowledged(plan).await?;
    Ok(json!({ "first_write_ms": ms(begun.elapsed()), "attempts": attempts }))
}

/// A client that writes, and changes to the next endpoint when a write fails.
struct FailoverWriter {
    sender: OperationSender,
    random: Rng,
}

impl FailoverWriter {
    fn new(plan: &LoadPlan) -> Self {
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
    async fn until_steady(&mut self, plan: &LoadPlan) -> anyhow::Result<Duration> {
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
