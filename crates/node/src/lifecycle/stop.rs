//! The last step of a run: stops the node's parts in the reverse order of their start.
//!
//! The server rejects new requests while leadership is transferred. Running requests finish with the
//! next leader, and then consensus stops.

use std::time::Duration;

use mainstay_monitoring::monitor;
use mainstay_world::with_causes;
use tracing::{info, warn};

use super::{apis::ServingNode, exit::RunEnd, setup::KeptSockets};
use crate::run_error::RunError;

/// The time limit for running requests to finish after the node was told to stop.
const DRAIN_MAX: Duration = Duration::from_secs(30);

/// The time limit for running requests before a restart, or after a critical task has failed.
const HURRIED_DRAIN_MAX: Duration = Duration::from_millis(500);

/// The time limit of the shutdown before a restart, after which the run ends as in a crash.
const RESTART_STOP_MAX: Duration = Duration::from_secs(10);

/// Stops the node for the reason `end`. Its sockets stay bound only if it starts again.
pub(super) async fn stop(node: &ServingNode, end: &Result<RunEnd, RunError>, kept: &KeptSockets) {
    let reason = match end {
        Ok(RunEnd::Exit(reason)) => reason.to_string(),
        Ok(RunEnd::Restart(_)) => "a repair starts it again".to_owned(),
        Err(error) => with_causes(error),
    };
    info!(reason, "the node is stopping");
    let is_restart = matches!(end, Ok(RunEnd::Restart(_)));
    if !is_restart {
        drop(kept.release());
    }
    tokio::select! {
        biased;
        () = stop_parts(node, is_restart) => {}
        () = mainstay_world::sleep(RESTART_STOP_MAX), if is_restart => {}
    }
}

async fn stop_parts(node: &ServingNode, is_restart: bool) {
    let tasks = &node.state.reliability.tasks;
    tasks.expect_ends();
    let is_hurried = is_restart || tasks.first_critical_failure().is_some();
    let within = if is_hurried { HURRIED_DRAIN_MAX } else { DRAIN_MAX };
    let (unfinished, ()) = tokio::join!(node.server.stop(within), node.consensus.step_down());
    if unfinished > 0 {
        warn!(unfinished, "requests were left unfinished after the time to finish them");
    }
    monitor::finish(node.state.monitored());
    if let Some(archiver) = &node.archiver {
        archiver.stop().await;
    }
    node.consensus.shutdown().await;
    info!("the node has stopped");
}
