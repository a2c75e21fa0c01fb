//! Prepares a real machine for a node: its data directory, TLS, local history and sockets.

use std::sync::Arc;

use mainstay_etcd_migration::data_dir::{DataDirKind, layout::data_dir_of};
use mainstay_monitoring::{SledHistory, record_last_run};
use mainstay_storage::{StorageOptions, entry_names::HISTORY_DIR};
use mainstay_world::{Buggify, Net, RealNet, World};
use tracing::warn;

use super::{
    exit::ExitReason,
    last_write::last_write,
    memory_check, restarts,
    setup::{NodeSetup, ShutdownSignal},
    start::StartedNode,
};
use crate::{
    config::Config,
    default_quota::default_quota_bytes,
    fault_injection::FaultInjector,
    listeners::Listeners,
    removed_node::{rejoins_if_removed, reset_if_removed},
    run_error::RunError,
    sole_member, systemd,
    tls::{NodeTls, client_net},
    wiring::{archive, etcd_data},
};

/// Locks the data directory, binds the sockets, and runs the node on them until it exits.
pub(super) async fn run(
    mut config: Config,
    shutdown: ShutdownSignal<'_>,
) -> Result<ExitReason, RunError> {
    for warning in &config.warnings {
        warn!("{warning}");
    }
    systemd::notify(systemd::SystemdState::Starting);
    config.data_dir = data_dir_of(&config.data_dir).to_path_buf();
    let (node_dir, lock) = Box::pin(etcd_data::lock_node_dir(&config)).await?;
    let last_run = last_write(&node_dir);
    Box::pin(memory_check::check(&node_dir, mainstay_world::memory_bytes_max())).await?;
    sole_member::resume_force(&node_dir, &lock)?;
    if config.quota_bytes.is_none() {
        config.quota_bytes = Some(default_quota_bytes(&node_dir));
    }
    let faults = config.injected_faults.clone();
    let faults = faults.map(|path| FaultInjector::follow(path, config.name.clone()));
    let mut net: Arc<dyn Net> = Arc::new(RealNet);
    if let Some(faults) = &faults {
        net = faults.net(net, config.client_addr.clone());
    }
    let tls = NodeTls::open(&config, &net)?;
    sole_member::force_if_asked(&config, &node_dir, &lock, &net).await?;
    let [log_disk, snapshot_disk] = etcd_data::start_disks(&config, &node_dir)?;
    if rejoins_if_removed(&config) {
        reset_if_removed(&node_dir, &log_disk).await?;
    }
    if etcd_data::check(&mut config, &log_disk).await? == DataDirKind::Native {
        sole_member::bootstrap_by_default(&mut config, &log_disk).await;
    }
    let history = Arc::new(SledHistory::open(&node_dir.join(HISTORY_DIR)).await);
    record_last_run(history.as_ref(), last_run);
    let world = World {
        log_disk,
        snapshot_disk,
        net: client_net(&config, net)?,
        history: Arc::clone(&history) as _,
        archive: archive::open_store(&config, Some(&node_dir), faults.as_ref())?,
        buggify: Buggify::none(),
    };
    let listeners = Listeners::bind_with_tls(world.net.as_ref(), &config, &tls).await?;
    let shutdown = Box::pin(async {
        shutdown.await;
        systemd::notify(systemd::SystemdState::Stopping);
    });

    let observe = Box::new(|started: Option<&StartedNode>| {
        if started.is_some() {
            systemd::notify(systemd::SystemdState::Ready);
        }
    });
    let storage = StorageOptions::default();
    let setup = NodeSetup { config, tls, faults, storage, observe, shutdown };
    let ended = Box::pin(restarts::run(world, listeners, setup)).await;
    history.close().await;
    ended
}
