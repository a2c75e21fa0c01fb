//! Runs a node again within its process when a repair needs that.
//!
//! The sockets stay bound, and the lock and the history stay open. Everything else of a run is gone
//! before the next one begins: its tasks are cancelled, which frees its store, and its files are
//! closed after their last call.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mainstay_consensus::{Consensus, StartError};
use mainstay_http::reject_while_starting;
use mainstay_world::{
    Listener, NodeEvent, SharedListener, TaskGroup, TrackedDisk, World, sleep, task_supervisor,
};
use tracing::info;

use super::{ExitReason, NodeSetup, RunEnd, consensus_options, run_supervised};
use crate::{
    listeners::{Listeners, bind_probes, probe_listener},
    run_error::RunError,
};

/// The pause after an error in accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The sockets of a node; each stays bound while any clone has it.
#[derive(Clone)]
pub(super) struct Sockets {
    pub(super) client: SharedListener,
    pub(super) peer: SharedListener,
    pub(super) probes: Option<SharedListener>,
}

/// Keeps the sockets for the next run, until it is known that there is none.
pub(super) struct KeptSockets(Mutex<Option<Sockets>>);

impl KeptSockets {
    /// Lets each socket close when the running node is done with it.
    pub(super) fn release(&self) -> Option<Sockets> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Runs a node until it ends for another reason than a repair.
pub(super) async fn run(
    world: World,
    Listeners { client, peer }: Listeners,
    mut setup: NodeSetup<'_>,
) -> Result<ExitReason, RunError> {
    let probes = bind_probes(world.net.as_ref(), &setup.config, &setup.tls).await?;
    let (client, peer) = (SharedListener::new(client), SharedListener::new(peer));
    let mut sockets = Sockets { client, peer, probes: probes.map(SharedListener::new) };
    loop {
        let tasks = TaskGroup::default();
        let disks = [&world.log_disk, &world.snapshot_disk].map(TrackedDisk::over);
        let [log_disk, snapshot_disk] = disks.each_ref().map(|disk| Arc::clone(disk) as _);
        let of_run = World { log_disk, snapshot_disk, ..world.clone() };
        let kept = KeptSockets(Mutex::new(Some(sockets.clone())));
        let running = Box::pin(run_supervised(of_run, sockets, &kept, &mut setup));
        let (old_store, failure) = match tasks.run(running).await {
            Ok(RunEnd::Exit(reason)) => return Ok(reason),
            Ok(RunEnd::Restart(old_store)) => (Some(old_store), None),
            Err(RunError::Start(error)) if error.may_be_damage() => (None, Some(error)),
            Err(error) => return Err(error),
        };
        sockets = kept.release().expect("only a run that is the last releases them");
        (setup.observe)(None);
        tasks.cancel().await;
        task_supervisor().resume();
        let is_store_kept = old_store.is_some_and(|position| position.has_changed().is_ok());
        world.buggify.note(|| NodeEvent::RunEnded { is_store_kept });
        if let Some(reason) = between_runs(&world, &sockets, &disks, failure, &mut setup).await? {
            return Ok(reason);
        }
        info!("the node starts again");
    }
}

/// Closes the files of a run, and deals with the `failure` of its start. Returns the reason to end
/// instead of another run.
async fn between_runs(
    world: &World,
    sockets: &Sockets,
    disks: &[Arc<TrackedDisk>],
    failure: Option<StartError>,
    setup: &mut NodeSetup<'_>,
) -> Result<Option<ExitReason>, RunError> {
    let NodeSetup { config, tls, storage, shutdown, .. } = setup;
    let options = consensus_options(config, world, sockets, storage.clone());
    let (world, patience) = (tls.world_of_peers(world), config.join_timeout);
    let prepare = async {
        for disk in disks {
            disk.close_all().await;
        }
        let Some(error) = failure else { return Ok(None) };
        let is_rebuilt = Consensus::rebuild_directory(&options, &world, &error, patience).await;
        if is_rebuilt { Ok(None) } else { Err(RunError::Start(error)) }
    };
    let Sockets { mut client, peer, probes } = sockets.clone();
    let probes = probe_listener(probes, config);
    tokio::select! {
        biased;
        () = shutdown.as_mut() => Ok(Some(ExitReason::Requested)),
        prepared = prepare => prepared,
        never = reject_while_starting(&mut client, None) => match never {},
        never = close_connections(peer) => match never {},
        never = probes.serve() => match never {},
    }
}

/// Peers then learn at once that no node runs here.
async fn close_connections(mut listener: SharedListener) -> Infallible {
    loop {
        if listener.accept().await.is_err() {
            sleep(ACCEPT_PAUSE).await;
        }
    }
}
