//! The peer protocol: how the nodes of a cluster talk to each other.
//!
//! Length-delimited, checksummed frames over `world`'s streams. A connection opens with a
//! handshake that names both ends and what the connection is for, and then serves one purpose:
//!
//! | kind | direction | carries |
//! |---|---|---|
//! | control | any to any | heartbeats, votes, pings, bootstrap |
//! | log | leader to follower | a pipelined stream of appends and responses |
//! | snapshot | leader to follower | one snapshot, chunk by chunk |
//! | snapshot fetch | a node that starts to any | one snapshot, in the other direction |
//! | forward | follower to leader | batches of proposals, read indexes |
//!
//! so that a snapshot never delays a log append and neither delays a heartbeat. A call waits for as
//! long as its connection lives, and a connection is dropped when it is silent for longer than
//! [`link_times`] lets expect.
//!
//! Members prove to each other that they know the secret of the cluster: see `authentication`.
//!
//! Start reading at [`message`], then [`channel`] for the calling side; the responding side is
//! `node::peer_server`.
//!
//! This module transports messages and does not decide what follows from them. It may import
//! `apply`, whose snapshots it sends.

pub(crate) mod acknowledged;
pub(crate) mod authentication;
pub(crate) mod channel;
pub(crate) mod frame;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub(crate) mod handshake;
pub(crate) mod in_flight;
pub(crate) mod leader_call;
pub(crate) mod link;
pub(crate) mod link_times;
mod log_stream;
pub(crate) mod message;
pub(crate) mod moved_members;
pub(crate) mod peers;
pub(crate) mod probe;
pub(crate) mod raft_network;
mod read_acks;
pub(crate) mod rejections;
pub(crate) mod secret;
pub(crate) mod snapshot_slot;
pub(crate) mod snapshot_stream;
pub(crate) mod traffic;
