//! The third step of a run: runs the node's own loops until there is a reason to stop.

use std::{sync::Arc, time::Duration};

use mainstay_admin::report::present_state;
use mainstay_consensus::{BootstrapMode, Entitlement, LocalNode};
use mainstay_monitoring::monitor;
use mainstay_repair::Repairs;
use mainstay_world::{World, restarted};
use tracing::{error, warn};

use super::{
    apis::ServingNode,
    exit::{ExitReason, RunEnd},
    setup::ShutdownSignal,
};
use crate::{
    config::Config,
    enforced_settings, etcd_readiness, first_users,
    join::{JoinError, claim::claim, join, scale_down},
    run_error::RunError,
    ticker,
    wiring::{drills, founding},
};

/// How long a node continues to serve reads from memory after its storage failed.
const STORAGE_FAILED_MAX: Duration = Duration::from_secs(60);

/// Joins a cluster if the node has to, and returns when the node must exit or start again.
pub(super) async fn serve(
    node: &ServingNode,
    config: &Config,
    shutdown: &mut ShutdownSignal<'_>,
) -> Result<RunEnd, RunError> {
    let ServingNode { state, consensus, world, .. } = node;
    let repairs = &state.repairs;
    tokio::select! {
        biased;
        failure = state.reliability.tasks.critical_failure() => Err(RunError::Task(failure)),
        reason = wait_for_exit(consensus, repairs, shutdown) => Ok(RunEnd::Exit(reason)),
        error = consensus.watch_other_clusters() => Err(RunError::Superseded(error)),
        () = repairs.restart_needed() => Ok(RunEnd::Restart(consensus.replica.applied())),
        Err(error) = join_if_needed(consensus, world, config), if !repairs.is_rejoining() => {
            Err(RunError::Join(error))
        }
        never = run_loops(node, config) => never,
    }
}

/// Joins the cluster that the configuration names, if this node has to.
async fn join_if_needed(
    consensus: &LocalNode,
    world: &World,
    config: &Config,
) -> Result<(), JoinError> {
    if let BootstrapMode::Claim(peers) = &config.birth {
        return claim(consensus, peers, Entitlement::Reservation, config.join_timeout).await;
    }
    let Some(urls) = config.birth.join_url() else { return Ok(()) };
    let mut urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    // A founder joins only if the others are in a cluster without it. It asks them, too, because
    // the option that all nodes share may name only itself.
    if config.birth.is_founder(&config.name) {
        let mut excluded = consensus.excluded_from_bootstrap();
        let Ok(founders) = excluded.wait_for(Option::is_some).await.map(|urls| urls.clone()) else {
            return Ok(());
        };
        let scheme =
            if urls.iter().any(|url| url.starts_with("https")) { "https:" } else { "http:" };
        urls.extend(founders.into_iter().flatten().filter(|url| url.starts_with(scheme)));
    }
    let user = config.join_user_file.as_deref();
    if config.security.joins_by_peer_cert()
        && user.is_none()
        && consensus.cluster.status().cluster_id == 0
    {
        let others = config.birth.founders().iter().filter(|founder| founder.name != config.name);
        let peers: Vec<_> = others.map(|founder| founder.peer_address.clone()).collect();
        return claim(consensus, &peers, Entitlement::Certificate, config.join_timeout).await;
    }
    join(consensus, Arc::clone(&world.net), &urls, config.join_timeout, user).await
}

/// The background loops that run in the task of the node, until it stops.
async fn run_loops(node: &ServingNode, config: &Config) -> ! {
    let ServingNode { state, console, .. } = node;
    let LocalNode { log, replica, cluster } = &node.consensus;
    let switchovers = || drills::run_switchovers(config, state.sites.as_ref(), &state.reliability);
    let report = || present_state(state);
    tokio::join!(
        biased;
        restarted("scaling-down", || scale_down::run(replica, cluster, config)),
        restarted("switchover-drills", switchovers),
        restarted("enforced-settings", || enforced_settings::run(log, replica, cluster)),
        restarted("first-users", || first_users::run(&state.service, &node.consensus, config)),
        restarted("sampling", || ticker::run(state, log, cluster, console)),
        founding::ask_archive(config, &node.world, cluster, &node.founding),
        etcd_readiness::log_when_ready(log, cluster, config),
        monitor::run(state.monitored(), &report),
    );
    std::future::pending().await
}

/// Waits until the node is told to stop, is removed from the cluster, or has served reads from
/// memory for the time limit after a storage failure. The only copy of the store has no such limit.
async fn wait_for_exit(
    consensus: &LocalNode,
    repairs: &Repairs,
    shutdown: &mut ShutdownSignal<'_>,
) -> ExitReason {
    let mut failure = consensus.log.storage_failure();
    let failed = async {
        loop {
            let why = failure.borrow_and_update().clone();
            match why {
                Some(why) => return why,
                // The channel closes when consensus has ended without a failure. Then only
                // `shutdown` ends the node.
                None if failure.changed().await.is_err() => std::future::pending().await,
                None => {}
            }
        }
    };
    let mut removal = consensus.removal();
    let why = tokio::select! {
        biased;
        () = shutdown.as_mut() => return ExitReason::Requested,
        why = failed => why,
        Ok(_removed) = removal.wait_for(|removed| *removed) => {
            warn!("the cluster removed this node, so it ends");
            return ExitReason::Removed;
        }
    };
    error!(%why, "the storage failed; reads go on from memory for a while, then the node exits unless it has the only copy");
    // Whether the time limit or `shutdown` comes first, the exit code makes the supervisor restart
    // the node.
    let may_end = async {
        mainstay_world::sleep(STORAGE_FAILED_MAX).await;
        repairs.may_end().await;
    };
    tokio::select! {
        biased;
        () = shutdown.as_mut() => {}
        () = may_end => {}
    }
    ExitReason::StorageFailed { why }
}
