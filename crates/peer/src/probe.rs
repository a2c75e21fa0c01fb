//! Finds out which node has a peer address, without being in a cluster.
//!
//! For tools that must know whether a node is alive before they do something irreversible. Every
//! reaction counts: a node that refuses the caller has responded, and an address that accepts
//! connections without responding may be a paused node.

use std::{sync::Arc, time::Duration};

use mainstay_world::{self as world, BoxFuture, Net};

use crate::connection::{
    frame::split,
    handshake::{self, ConnectionKind, HelloResponse, LocalIdentity},
};

/// What was found at a peer address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerProbe {
    /// Nothing accepts connections there.
    Nobody,
    /// A connection was accepted, but no valid response came: a node that is paused, or another
    /// program.
    Silent,
    /// A node.
    Node {
        /// Its id.
        node_id: u64,
        /// Its name.
        name: String,
        /// Its cluster, 0 for none.
        cluster_id: u64,
        /// The epoch of its cluster.
        epoch: u64,
    },
}

/// Contacts the peer address `address`; `deadline` applies to connecting and to the response.
pub fn probe_peer<'a>(
    net: &'a Arc<dyn Net>,
    address: &'a str,
    deadline: Duration,
) -> BoxFuture<'a, PeerProbe> {
    Box::pin(async move {
        let Ok(Ok(stream)) = world::timeout(deadline, net.connect(address)).await else {
            return PeerProbe::Nobody;
        };
        let (mut reader, mut writer) = split(stream);
        let hello = LocalIdentity::stranger("inquiry").hello(ConnectionKind::Control);
        let response = handshake::exchange(&mut reader, &mut writer, &hello);
        match world::timeout(deadline, response).await {
            Ok(Ok(HelloResponse { hello: theirs, .. })) => PeerProbe::Node {
                node_id: theirs.node_id,
                name: theirs.name,
                cluster_id: theirs.cluster_id,
                epoch: theirs.epoch,
            },
            Ok(Err(_)) | Err(_) => PeerProbe::Silent,
        }
    })
}
