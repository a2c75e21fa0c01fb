//! Checks that the nodes of the old cluster have stopped, before a new cluster takes its place.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::{
    message::BootstrapPeer,
    probe::{PeerProbe, probe_peer},
};
use mainstay_world::{Net, timeout};

use crate::offline::quorum_loss::RecoveryReport;

/// The timeout for the response of a member.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Where nodes of the old cluster may still run.
#[derive(Debug, Clone, Copy)]
pub struct OldMembers<'a> {
    /// What the surviving data directories show, if there are any.
    pub directories: Option<&'a RecoveryReport>,
    /// The other nodes of the bootstrap list.
    pub founders: &'a [BootstrapPeer],
}

/// What was found at their peer addresses.
#[derive(Debug, Default)]
pub struct OldMemberFindings {
    /// The members that respond.
    pub running: Vec<RunningMember>,
    /// The members without a directory whose addresses neither accept nor refuse a connection, each as
    /// a clause. They are lost, or run where this machine cannot reach them.
    pub unreachable: Vec<String>,
}

/// A member of the old cluster whose address still responds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningMember {
    /// Its name.
    pub name: String,
    /// The address.
    pub address: String,
    /// Whether the node identified itself. If not, something accepts connections at the address
    /// without responding.
    pub is_certain: bool,
}

impl std::fmt::Display for RunningMember {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, address, is_certain } = self;
        if *is_certain {
            write!(formatter, "{name} answers at {address}")
        } else {
            write!(formatter, "something takes connections at {address}, where {name} was")
        }
    }
}

impl OldMembers<'_> {
    /// Contacts each of them. `plain` is the network without TLS, and `peers` the one on which the
    /// node dials its peers, if that is known.
    pub async fn probe(
        self,
        plain: &Arc<dyn Net>,
        peers: Option<&Arc<dyn Net>>,
    ) -> OldMemberFindings {
        let members = self.directories.iter().flat_map(|report| &report.members);
        let members = members.map(|member| (&member.record.peer_address, &member.record.name));
        let founders = self.founders.iter().map(|peer| (&peer.peer_address, &peer.name));
        let names: BTreeMap<&String, &String> = founders.chain(members).collect();
        let probes = names.into_iter().map(async |(address, name)| {
            let mut found = probe_peer(peers.unwrap_or(plain), address, PROBE_TIMEOUT).await;
            let mut unreachable = None;
            if found == PeerProbe::Nobody {
                // A member with which no TLS handshake succeeds may still be running.
                match connect(plain, address).await {
                    Ok(true) => found = PeerProbe::Silent,
                    Ok(false) => {}
                    Err(why) => unreachable = Some(format!("{name} at {address} ({why})")),
                }
            }
            let is_certain = found != PeerProbe::Silent;
            let member = RunningMember { name: name.clone(), address: address.clone(), is_certain };
            let unreachable = unreachable.filter(|_why| !self.has_directory_of(address));
            (self.is_running(&member, &found).then_some(member), unreachable)
        });
        let (running, unreachable): (Vec<_>, Vec<_>) = join_all(probes).await.into_iter().unzip();
        OldMemberFindings {
            running: running.into_iter().flatten().collect(),
            unreachable: unreachable.into_iter().flatten().collect(),
        }
    }

    fn has_directory_of(self, address: &str) -> bool {
        let mut members = self.directories.iter().flat_map(|report| &report.members);
        members.any(|member| member.is_given && member.record.peer_address == address)
    }

    fn is_running(self, member: &RunningMember, found: &PeerProbe) -> bool {
        match found {
            // A node with an empty directory only waits for a cluster.
            PeerProbe::Nobody | PeerProbe::Node { cluster_id: 0, .. } => false,
            PeerProbe::Silent => true,
            PeerProbe::Node { name, epoch, cluster_id, .. } => {
                // A node of an unrelated cluster may have got the address of a former member. A member
                // that has been recovered already counts: a second recovery would split the cluster.
                let is_related = |old: &RecoveryReport| {
                    *cluster_id == old.cluster_id || *name == member.name && *epoch > old.epoch
                };
                self.founders.iter().any(|peer| peer.peer_address == member.address)
                    || self.directories.is_some_and(is_related)
            }
        }
    }
}

/// Whether something listens at `address`, or why that is not known.
pub(super) async fn connect(net: &Arc<dyn Net>, address: &str) -> Result<bool, String> {
    match timeout(PROBE_TIMEOUT, net.connect(address)).await {
        Ok(Ok(_stream)) => Ok(true),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(false),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_elapsed) => Err("no response".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::RealNet;

    use super::*;

    #[tokio::test]
    async fn only_a_refused_connection_shows_that_a_member_is_stopped() {
        let net: Arc<dyn Net> = Arc::new(RealNet);
        let listener = net.bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("is bound").to_string();
        assert_eq!(connect(&net, &address).await, Ok(true));
        drop(listener);
        assert_eq!(connect(&net, &address).await, Ok(false));
        assert!(connect(&net, "127.0.0.1:no-port").await.err().is_some());
    }
}
