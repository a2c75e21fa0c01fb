//! Measures the longest time without an acknowledged write during a leadership transfer, while a
//! process is frozen and after it resumes, or during an interruption that a script causes.
//!
//! One client writes steadily, one write after the other, as in `failover`. The measurement starts
//! before the interruption and ends when writes have succeeded for a whole second again.

use std::time::Duration;

use anyhow::Context as _;
use mainstay_client::Client;
use mainstay_world::{Instant, spawn};
use serde_json::{Value, json};

use crate::{
    bench::{failover::FailoverWriter, plan::LoadPlan},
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
