//! The two ways in which a starting node becomes the only member of a cluster without a bootstrap
//! list: by default, and by force.
//!
//! The reasons are in `docs/internals/decisions.md#forcing-a-new-cluster-acts-once`.

use std::{net::SocketAddr, path::Path, sync::Arc};

use mainstay_consensus::{BootstrapMode, StartError};
use mainstay_disaster_recovery::force_new_cluster::{self, ForceError, ForcedNode};
use mainstay_peer::message::BootstrapPeer;
use mainstay_storage::{NodeRecord, load_repair_record};
use mainstay_world::{DataDirLock, Disk, Net};
use tracing::info;

use crate::{config::Config, run_error::RunError};

/// Completes a forced change that was interrupted. Until then, the directory may look empty.
pub(crate) fn resume_force(node_dir: &Path, lock: &DataDirLock) -> Result<(), RunError> {
    force_new_cluster::resume(node_dir, lock).map_err(refusal)
}

/// Applies the option `force_new_cluster`. `net` is the network without TLS.
pub(crate) async fn force_if_asked(
    config: &Config,
    node_dir: &Path,
    lock: &DataDirLock,
    net: &Arc<dyn Net>,
) -> Result<(), RunError> {
    if !config.force_new_cluster {
        return force_new_cluster::rearm(node_dir, lock).map_err(refusal);
    }
    let archive = config.archive.as_ref();
    let node = ForcedNode {
        name: &config.name,
        site: &config.site,
        archive: archive.map(|archive| archive.url.as_str()),
        keys: &archive.map(|archive| archive.keys()).unwrap_or_default(),
    };
    Box::pin(force_new_cluster::force(node_dir, lock, node, net)).await.map_err(refusal)
}

fn refusal(error: ForceError) -> RunError {
    RunError::Start(StartError::Preparation(Box::new(error)))
}

/// Whether the node founds a cluster alone if its directory is new: it has no other way to one, and
/// no other machine can be its peer.
pub(crate) fn founds_by_default(config: &Config) -> bool {
    config.birth == BootstrapMode::Resume
        && config.advertise_peer_addr.is_empty()
        && is_loopback(&config.peer_addr)
}

/// Gives such a node a bootstrap list of itself.
pub(crate) async fn bootstrap_by_default(config: &mut Config, disk: &Arc<dyn Disk>) {
    if founds_by_default(config) && is_new(disk).await {
        info!("there is neither bootstrap nor join, so this node creates a cluster of one member");
        let (name, peer_address) = (config.name.clone(), config.peer_addr.clone());
        config.birth = BootstrapMode::Bootstrap(vec![BootstrapPeer { name, peer_address }]);
    }
}

/// Whether the node on `disk` has never been in a cluster. It may have been started before, and waited for
/// its archive. An unreadable record is reported by the start of the node.
async fn is_new(disk: &Arc<dyn Disk>) -> bool {
    match NodeRecord::load(disk).await {
        Ok(None) => true,
        // A repair also leaves a node without a cluster, until it has joined again.
        Ok(Some(record)) if record.cluster_id == 0 && !record.removed => {
            matches!(load_repair_record(disk).await, Ok(None))
        }
        Ok(Some(_)) | Err(_) => false,
    }
}

/// Whether `address`, which is `host:port`, is on this machine for certain.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}
