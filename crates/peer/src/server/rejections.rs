//! Logs refused peers, and peers that run with other timings.
//!
//! Such a peer retries many times a second, so each reason is logged once a minute.

use std::net::SocketAddr;

use tracing::{debug, warn};

use crate::{
    connection::handshake::{
        ConnectionKind, HandshakeError, HandshakeRefusal, Hello, LocalIdentity,
    },
    server::log_throttle::LogThrottle,
};

/// Logs that a peer was refused.
pub(crate) fn log_rejection(
    throttle: &LogThrottle,
    from: &SocketAddr,
    theirs: &Hello,
    refusal: &HandshakeRefusal,
) {
    let node = theirs.node_id;
    // A node that was just added is contacted before it knows its cluster.
    let knows_nobody = matches!(refusal, HandshakeRefusal::Cluster { ours: 0, .. });
    if knows_nobody || !throttle.should_log(node, refusal.to_string()) {
        debug!(%from, name = %theirs.name, %node, %refusal, "a peer was turned away");
    } else {
        warn!(%from, name = %theirs.name, %node, %refusal, "a peer was turned away");
    }
}

/// Logs that a peer has no protocol in common with this node. Its name and id cannot be read then.
pub(crate) fn log_other_protocol(
    throttle: &LogThrottle,
    from: &SocketAddr,
    refusal: &HandshakeError,
) {
    if throttle.should_log(0, format!("{}: {refusal}", from.ip())) {
        warn!(%from, %refusal, "a peer was turned away");
    } else {
        debug!(%from, %refusal, "a peer was turned away");
    }
}

/// Logs that a peer could not prove that it knows the secret of the cluster.
pub(crate) fn log_missing_proof(throttle: &LogThrottle, from: &SocketAddr, theirs: &Hello) {
    let node = theirs.node_id;
    let name = &theirs.name;
    let why = "it does not know the secret of the cluster";
    // The leader supplies new members within a second.
    if throttle.should_log(node, why.to_owned()) {
        warn!(%from, %name, %node, %why, "a peer was turned away");
    } else {
        debug!(%from, %name, %node, %why, "a peer was turned away");
    }
}

/// Logs that a peer runs with other timings than this node.
pub(crate) fn log_timing_mismatch(throttle: &LogThrottle, ours: &LocalIdentity, theirs: &Hello) {
    let timings = (ours.heartbeat_ms, ours.election_timeout_ms_min, ours.election_timeout_ms_max);
    let other =
        (theirs.heartbeat_ms, theirs.election_timeout_ms_min, theirs.election_timeout_ms_max);
    if timings != other
        && theirs.kind == ConnectionKind::Log
        && throttle.should_log(theirs.node_id, format!("{other:?}"))
    {
        let text =
            |(heartbeat, min, max)| format!("heartbeat {heartbeat} ms, election {min} to {max} ms");
        warn!(peer = %theirs.name, ours = text(timings), theirs = text(other),
            "a peer runs with other timings; elections may take longer than either promises");
    }
}
