//! The identity that a node writes into the objects of its archive.

use mainstay_consensus::Cluster;
use mainstay_kv::Site;
use mainstay_storage::Identity;

use crate::archive::lineage::chain_of;

/// The writer's identity in archived objects: this node, with the chain of `site` in place of its
/// cluster.
pub(crate) fn chain_writer(cluster: &Cluster, site: &Site) -> Option<Identity> {
    let own = identity(cluster)?;
    let chain = chain_of(site, own);
    Some(Identity { cluster_id: chain.id, epoch: chain.epoch, ..own })
}

/// This node; `None` before the node is in a cluster.
pub(crate) fn identity(cluster: &Cluster) -> Option<Identity> {
    let status = cluster.status();
    let (cluster_id, node_id, epoch) = (status.cluster_id, status.node_id, status.epoch);
    (cluster_id != 0).then_some(Identity { cluster_id, node_id, epoch })
}
