//! The two ways in which a starting node becomes the only member of a cluster without a bootstrap
//! list: by default, and by force. ADR 25 has the reasons.

use std::{net::SocketAddr, path::Path, sync::Arc};

use mainstay_consensus::{BootstrapMode, StartError};
use mainstay_disaster_recovery::quorum_loss::in_place::{self, ForceError};
use mainstay_peer::message::BootstrapPeer;
use mainstay_storage::NodeRecord;
use mainstay_world::{DataDirLock, Disk, Net};
use tracing::info;

use crate::{config::Config, run_error::RunError};

/// Completes a forced change that was interrupted. Until then, the directory may look empty.
pub(crate) fn resume_force(node_dir: &Path, lock: &DataDirLock) -> Result<(), RunError> {
    in_place::resume(node_dir, lock).map_err(refusal)
}

/// Applies the option `force_new_cluster`. `net` is the network without TLS.
pub(crate) async fn force_if_asked(
    config: &Config,
    node_dir: &Path,
    lock: &DataDirLock,
    net: &Arc<dyn Net>,
) -> Result<(), RunError> {
    if !config.force_new_cluster {
        return in_place::rearm(node_dir, lock).map_err(refusal);
    }
    Box::pin(in_place::force(node_dir, lock, &config.name, net)).await.map_err(refusal)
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
    // An unreadable record is reported by the start of the node.
    if founds_by_default(config) && matches!(NodeRecord::load(disk).await, Ok(None)) {
        info!("there is neither bootstrap nor join, so this node creates a cluster of one member");
        let (name, peer_address) = (config.name.clone(), config.peer_addr.clone());
        config.birth = BootstrapMode::Bootstrap(vec![BootstrapPeer { name, peer_address }]);
    }
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}
