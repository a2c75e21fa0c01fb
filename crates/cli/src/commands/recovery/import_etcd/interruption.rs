//! Makes SIGINT and SIGTERM end an import with an error that says how to continue.

use std::future::Future;

use anyhow::{Context, bail};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives the signals. Once this exists, they no longer end the process.
pub(super) struct InterruptListener {
    interrupt: Signal,
    terminate: Signal,
}

impl InterruptListener {
    pub(super) fn listen() -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt()).context("listen for SIGINT")?,
            terminate: signal(SignalKind::terminate()).context("listen for SIGTERM")?,
        })
    }

    /// Runs `work`. Returns an error if a signal interrupts it.
    pub(super) async fn or<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => bail!("the command was interrupted"),
            _ = self.terminate.recv() => bail!("the command was interrupted"),
            done = work => done,
        }
    }
}
