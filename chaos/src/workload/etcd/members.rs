//! Changes the members through the etcd API, as installers do.

use std::{sync::Arc, time::Duration};

use mainstay_client::MemberChangeKind;
use mainstay_etcd_protocol::etcdserverpb::{
    MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, cluster_client::ClusterClient,
};
use mainstay_world::{self as world, Net};
use tonic::Status;

use super::channel::Channel;
use crate::simulated::addresses::peer_address;

/// The timeout of a call; longer than the node's own.
const TIMEOUT: Duration = Duration::from_secs(8);

/// A call of etcd's Cluster service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EtcdMemberCall {
    /// `MemberAdd`.
    Add {
        /// The host whose peer address is added.
        node: u32,
        /// Whether it is added as a learner.
        is_learner: bool,
    },
    /// `MemberPromote` of this id.
    Promote(u64),
    /// `MemberRemove` of this id.
    Remove(u64),
}

/// Sends `call` to the node `through`. Returns the change as the native API names it and the id of
/// the member, or `None` if the call failed.
pub(in crate::workload) async fn change(
    net: Arc<dyn Net>,
    through: u32,
    call: EtcdMemberCall,
) -> Option<(MemberChangeKind, u64)> {
    let channel = Channel::new(net, through);
    let mut client = ClusterClient::with_origin(channel.clone(), channel.origin());
    let changed = async {
        Ok::<_, Status>(match call {
            EtcdMemberCall::Add { node, is_learner } => {
                let peer_ur_ls = vec![format!("http://{}", peer_address(node))];
                let added = client.member_add(MemberAddRequest { peer_ur_ls, is_learner }).await?;
                (MemberChangeKind::Added, added.into_inner().member.unwrap_or_default().id)
            }
            EtcdMemberCall::Promote(id) => {
                client.member_promote(MemberPromoteRequest { id }).await?;
                (MemberChangeKind::Promoted, id)
            }
            EtcdMemberCall::Remove(id) => {
                client.member_remove(MemberRemoveRequest { id }).await?;
                (MemberChangeKind::Removed, id)
            }
        })
    };
    world::timeout(TIMEOUT, changed).await.ok()?.ok()
}
