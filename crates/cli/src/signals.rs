//! Receives signals, for commands that stop in good order or say how to continue.

use std::{future::poll_fn, io, task::Poll};

use anyhow::{Context as _, bail};
use mainstay_tools::process::Signal;
use tokio::signal::unix::{Signal as SignalStream, SignalKind, signal};

/// Signals that this process handles. Once this exists, they no longer end the process.
pub(crate) struct Signals(Vec<(Signal, SignalStream)>);

impl Signals {
    pub(crate) fn new(handled: &[Signal]) -> io::Result<Self> {
        let listen = |one: &Signal| Ok((*one, signal(SignalKind::from_raw(one.number()))?));
        handled.iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// SIGINT and SIGTERM.
    pub(crate) fn stopping() -> anyhow::Result<Self> {
        Self::new(&[Signal::Interrupt, Signal::Terminate]).context("listen for signals")
    }

    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let arrived = |(signal, stream): &mut (Signal, SignalStream)| {
                stream.poll_recv(context).is_ready().then_some(*signal)
            };
            self.0.iter_mut().find_map(arrived).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Runs `work`. Returns an error if a signal interrupts it.
    pub(crate) async fn or<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::select! {
            biased;
            _signal = self.next() => bail!("the command was interrupted"),
            done = work => done,
        }
    }
}
