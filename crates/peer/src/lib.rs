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
//! [`timeouts`] allows. A receiver reports that a large frame is still arriving, so a slow link is
//! not silent.
//!
//! | module | job |
//! |---|---|
//! | [`message`] | the calls and their responses, as data |
//! | [`connection`] | opens a connection: dialling, handshake, authentication, frames |
//! | [`link`] | the calling side: the connections to each peer, and whether they work |
//! | [`server`] | the responding side |
//! | [`snapshot_stream`], [`probe`] | the exchanges that open a connection of their own |
//! | [`timeouts`] | every deadline, from measured round trips and syncs |
//! | [`secret`], [`token_signer`] | the secret of the cluster, and the key for users' tokens that is derived from it |
//! | [`entry`], [`log_id`], [`membership`], [`member_record`], [`snapshot_header`] | what is both sent and stored |
//!
//! Start reading at [`message`], then [`link::channel`] and [`server`].
//!
//! This crate transports messages and does not decide what follows from them. It knows no type of
//! the Raft library.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

pub mod connection;
pub mod entry;
pub mod link;
pub mod log_id;
pub mod member_record;
pub mod membership;
pub mod message;
pub mod probe;
pub mod secret;
pub mod server;
pub mod snapshot_header;
pub mod snapshot_stream;
pub mod timeouts;
pub mod token_signer;
