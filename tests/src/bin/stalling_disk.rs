//! A node on a real disk that can be stalled: SIGUSR1 starts a stall, SIGUSR2 ends it. After
//! SIGHUP it applies the next put with the value `666`, and so diverges.
//!
//! It differs from the shipped program only in its disk, whose syncs wait during a stall, in that
//! fault, and in a history that is not stored.
//! It accepts `serve` and the options of `mainstay serve`, each with a
//! value. Used by tests and by `scripts/bench.sh failover`.

use std::{
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::{Context as _, bail};
use mainstay_node::{Config, Listeners, Options};
use mainstay_world::{
    BugInjector, Buggify, DataDirLock, Disk, DiskCall, DiskInterposer, DiskIntervention,
    InterposedDisk, MemoryHistory, RealDisk, RealNet, Scope, StoreFault, World, spawn,
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};

fn main() -> anyhow::Result<ExitCode> {
    let config = config(std::env::args().skip(1))?;
    let runtime = mainstay_node::runtime(config.runtime).context("start the event loop")?;
    let code = runtime.block_on(Scope::production().run(Box::pin(serve(config))))?;
    Ok(ExitCode::from(code))
}

/// Converts the arguments into environment variables and parses them as options.
fn config(mut args: impl Iterator<Item = String>) -> anyhow::Result<Config> {
    if args.next().as_deref() != Some("serve") {
        bail!("the first word is serve");
    }
    let mut variables = Vec::new();
    while let Some(flag) = args.next() {
        let name = flag.strip_prefix("--").with_context(|| format!("{flag} is no option"))?;
        let value = args.next().with_context(|| format!("{flag} needs a value"))?;
        let variable = format!("MAINSTAY_{}", name.replace('-', "_").to_uppercase());
        variables.push((variable, value));
    }
    let options = Options::from_environment(variables)?;
    Ok(Config::resolve(options, Options::default(), Options::default())?)
}

async fn serve(config: Config) -> anyhow::Result<u8> {
    let (stall, stalled) = watch::channel(false);
    let wrong_value = Arc::new(WrongValue::default());
    follow_signals(stall, Arc::clone(&wrong_value))?;
    let _lock = DataDirLock::take(&config.data_dir)?;
    let disk = |name| -> anyhow::Result<Arc<dyn Disk>> {
        let disk = RealDisk::start(&config.data_dir, name).context("start a disk thread")?;
        Ok(Arc::new(InterposedDisk::new(Arc::new(disk), Stall(stalled.clone()))))
    };
    let world = World {
        log_disk: disk("log-disk")?,
        snapshot_disk: disk("snapshot-disk")?,
        net: Arc::new(RealNet),
        history: Arc::new(MemoryHistory::default()),
        archive: None,
        buggify: Buggify::with(wrong_value),
    };
    let listeners = Listeners::bind(world.net.as_ref(), &config).await?;
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let shutdown = async move {
        terminate.recv().await;
    };
    Ok(mainstay_node::run_in(world, listeners, config, shutdown).await?.exit_code())
}

/// Starts and ends the faults according to the signals.
fn follow_signals(stall: watch::Sender<bool>, wrong_value: Arc<WrongValue>) -> anyhow::Result<()> {
    let listen = |kind| -> anyhow::Result<Signal> { signal(kind).context("listen for a signal") };
    let mut begin = listen(SignalKind::user_defined1())?;
    let mut end = listen(SignalKind::user_defined2())?;
    let mut diverge = listen(SignalKind::hangup())?;
    spawn(async move {
        loop {
            tokio::select! {
                _ = begin.recv() => stall.send_replace(true),
                _ = end.recv() => stall.send_replace(false),
                _ = diverge.recv() => wrong_value.0.swap(true, Ordering::Relaxed),
            };
        }
    });
    Ok(())
}

/// Makes syncs wait during a stall.
struct Stall(watch::Receiver<bool>);

impl DiskInterposer for Stall {
    fn intervene(&self, call: DiskCall) -> DiskIntervention {
        if !matches!(call, DiskCall::SyncData | DiskCall::SyncDirectory) {
            return DiskIntervention::Pass;
        }
        let mut stalled = self.0.clone();
        DiskIntervention::Wait(Box::pin(async move {
            // An error means that the signal task has ended, so nothing is stalled.
            drop(stalled.wait_for(|stalled| !*stalled).await);
        }))
    }
}

/// Whether the next put is applied wrongly.
#[derive(Default)]
struct WrongValue(AtomicBool);

impl BugInjector for WrongValue {
    fn take_fault(&self, fault: StoreFault) -> Option<u64> {
        (fault == StoreFault::WrongValue && self.0.swap(false, Ordering::Relaxed)).then_some(666)
    }
}
