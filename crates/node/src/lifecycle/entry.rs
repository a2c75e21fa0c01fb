//! The functions with which a program or a simulation runs a node.

use std::{future::Future, io, pin::Pin};

use mainstay_storage::StorageOptions;
use mainstay_world::{Scope, World};
use tokio::runtime::{Builder, Runtime};

use super::{
    exit::ExitReason,
    machine, restarts,
    setup::{NodeSetup, ShutdownSignal},
    start::StartedNode,
};
use crate::{
    config::{Config, RuntimeKind},
    listeners::Listeners,
    run_error::RunError,
    tls::NodeTls,
};

/// Builds the tokio runtime for a process that runs one node.
///
/// # Errors
/// If the OS cannot provide a thread or an event queue.
pub fn runtime(kind: RuntimeKind) -> io::Result<Runtime> {
    match kind {
        RuntimeKind::CurrentThread => Builder::new_current_thread().enable_all().build(),
        RuntimeKind::MultiThread => {
            let mut builder = Builder::new_multi_thread();
            // A task in the LIFO slot waits for one worker thread even if other threads are idle.
            #[cfg(tokio_unstable)]
            builder.disable_lifo_slot();
            builder.enable_all().build()
        }
    }
}

/// The future of a running node. Its output is the reason why the node ended or could not start.
///
/// It is boxed so that it is compiled in this crate only: the future of an `async fn` is compiled
/// again in every crate that awaits it, and this one contains the whole node.
pub type NodeFuture<'a> = Pin<Box<dyn Future<Output = Result<ExitReason, RunError>> + Send + 'a>>;

/// Runs a node on this machine until `shutdown` completes or its storage fails.
///
/// # Errors
/// [`RunError`] if the node cannot start or join, or if a critical task fails.
pub fn run<'a>(config: Config, shutdown: impl Future<Output = ()> + Send + 'a) -> NodeFuture<'a> {
    run_boxed(config, Box::pin(shutdown))
}

fn run_boxed(config: Config, shutdown: ShutdownSignal<'_>) -> NodeFuture<'_> {
    Box::pin(Scope::production().run(Box::pin(machine::run(config, shutdown))))
}

/// Runs a node in `world` on bound sockets until `shutdown` completes or its storage fails. The
/// caller provides the scope and holds the lock of the data directory.
///
/// # Errors
/// As [`run`].
pub fn run_in<'a>(
    world: World,
    listeners: Listeners,
    config: Config,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> NodeFuture<'a> {
    run_observed(world, listeners, config, StorageOptions::default(), |_started| {}, shutdown)
}

/// Like [`run_in`], with configurable log sizes. `observe` is called with the node after each
/// start, so that simulations can inspect it, and with `None` when it must let go
/// of it for a restart.
///
/// # Errors
/// As [`run`].
pub fn run_observed<'a>(
    world: World,
    listeners: Listeners,
    config: Config,
    storage: StorageOptions,
    observe: impl FnMut(Option<&StartedNode>) + Send + 'a,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> NodeFuture<'a> {
    let observe = Box::new(observe);
    let shutdown = Box::pin(shutdown);
    observed(
        world,
        listeners,
        NodeSetup { config, tls: NodeTls::default(), faults: None, storage, observe, shutdown },
    )
}

fn observed(world: World, listeners: Listeners, setup: NodeSetup<'_>) -> NodeFuture<'_> {
    Box::pin(restarts::run(world, listeners, setup))
}
