//! After the handshake of two members: the caller proves that it knows the secret of the cluster.
//!
//! ```text
//! responding node  CHALLENGE   32 random bytes
//! caller           PROOF       the code of the challenge and of both nodes' ids, or nothing
//! ```
//!
//! The caller sends its first request without waiting for a verdict, so the proof costs no round
//! trip. A connection whose proof is missing or wrong is closed once the secret is in force. The
//! proof protects against everybody who can reach the port, but not against somebody who controls
//! the network in between: only TLS does.

use crate::connection::{
    frame::{FrameReader, FrameWriter},
    handshake::{ConnectionKind, HandshakeError, Hello, LocalIdentity},
};

/// Frame kind of the challenge.
const CHALLENGE: u8 = 11;
/// Frame kind of the proof.
const PROOF: u8 = 12;

/// Length of a challenge in bytes.
const CHALLENGE_LEN: usize = 32;

/// Whether the caller of a connection has to prove itself. A node without a cluster cannot, and may
/// only ask about the bootstrap of one.
pub(crate) const fn is_due(one_cluster: u64, other_cluster: u64) -> bool {
    one_cluster != 0 && other_cluster != 0
}

/// Proves this node's membership to `theirs`, as the caller.
pub(crate) async fn prove(
    reader: &mut FrameReader,
    writer: &mut FrameWriter,
    ours: &LocalIdentity,
    kind: ConnectionKind,
    theirs: &Hello,
) -> Result<(), HandshakeError> {
    let frame = reader.next().await?;
    if frame.kind != CHALLENGE || frame.body.len() != CHALLENGE_LEN {
        return Err(HandshakeError::NotAPeer);
    }
    let message = message(&frame.body, ours, kind, (ours.node_id, theirs.node_id));
    let proof = ours.secret.prove(&message);
    writer.push(PROOF, |buffer| {
        buffer.extend_from_slice(proof.as_ref().map_or(&[][..], |proof| &proof[..]))
    })?;
    writer.flush().await?;
    Ok(())
}

/// Demands a proof from the caller `theirs`; returns whether the connection may proceed.
pub(crate) async fn challenge_caller(
    reader: &mut FrameReader,
    writer: &mut FrameWriter,
    ours: &LocalIdentity,
    theirs: &Hello,
) -> Result<bool, HandshakeError> {
    let mut challenge = [0; CHALLENGE_LEN];
    mainstay_world::secret_bytes(&mut challenge);
    writer.push(CHALLENGE, |buffer| buffer.extend_from_slice(&challenge))?;
    writer.flush().await?;
    let frame = reader.next().await?;
    if frame.kind != PROOF {
        return Err(HandshakeError::NotAPeer);
    }
    let message = message(&challenge, ours, theirs.kind, (theirs.node_id, ours.node_id));
    Ok(!ours.secret.is_in_force() || ours.secret.verify(&message, &frame.body))
}

/// The authenticated message: the challenge and the parties of the connection, so that a proof for
/// one node cannot be replayed to another.
fn message(
    challenge: &[u8],
    local_identity: &LocalIdentity,
    kind: ConnectionKind,
    (caller, responding): (u64, u64),
) -> Vec<u8> {
    let LocalIdentity { cluster_id, epoch, .. } = local_identity;
    let mut message = b"mainstay peer proof".to_vec();
    message.extend_from_slice(challenge);
    for number in [*cluster_id, *epoch, caller, responding, kind as u64] {
        message.extend_from_slice(&number.to_le_bytes());
    }
    message
}
