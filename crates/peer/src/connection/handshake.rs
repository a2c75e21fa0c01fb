//! The handshake of a peer connection: the identity of both nodes, and the purpose of the
//! connection.
//!
//! The node that connects describes itself; the other responds with its own description and a
//! verdict. The connection is refused with a reason if the nodes are in different clusters, have no
//! common protocol or format, or if the caller was removed or its directory belongs to another node.
//! Nothing else is read before.
//!
//! Both frames begin with a header that every version understands, little endian:
//!
//! ```text
//! 0   MSTYPEER                 identifies the protocol
//! 8   oldest protocol spoken   u16
//! 10  newest protocol spoken   u16
//! ```
//!
//! The rest is encoded by the codec and may change with the protocol; it is read only if the two
//! ranges have a protocol in common.

mod error;

use mainstay_replica::versions::{ActiveFormatVersion, PeerVersions, Versions, holds};
use mainstay_storage::Identity;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    connection::{
        frame::{FrameReader, FrameWriter},
        moved_members::MovedMembers,
    },
    secret::ClusterSecret,
    timeouts::Timeouts,
};

pub use crate::connection::handshake::error::{HandshakeError, HandshakeRefusal};

/// Frame kind of the caller's part.
pub(crate) const HELLO: u8 = 1;
/// Frame kind of the response.
pub(crate) const HELLO_RESPONSE: u8 = 2;

/// The first bytes of a handshake.
const MAGIC: [u8; 8] = *b"MSTYPEER";

/// Length of the header.
const HEADER_LEN: usize = 12;

/// The maximum size of a handshake frame in bytes.
const HELLO_BYTES_MAX: usize = 16 * 1024;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionKind {
    /// Heartbeats, votes, pings, and the creation of a cluster.
    Control,
    /// A stream of appends.
    Log,
    /// One snapshot.
    Snapshot,
    /// Proposals and read indexes for the leader.
    Forward,
    /// One snapshot, for the caller; only after it has asked for one with a call.
    SnapshotFetch,
}

/// The description of a node in a handshake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Oldest and newest protocol spoken; part of the header.
    #[serde(skip)]
    pub protocols: (u16, u16),
    /// The cluster, 0 without one.
    pub cluster_id: u64,
    /// The cluster's epoch, 0 without a cluster.
    pub epoch: u64,
    /// The node.
    pub node_id: u64,
    /// The data directory's id, which never changes.
    pub directory_id: u64,
    /// The node's name.
    pub name: String,
    /// Heartbeat interval in milliseconds.
    pub heartbeat_ms: u64,
    /// Shortest election timeout in milliseconds.
    pub election_timeout_ms_min: u64,
    /// Longest election timeout in milliseconds.
    pub election_timeout_ms_max: u64,
    /// Oldest and newest replicated format that is applied.
    pub formats: (u64, u64),
    /// The format that its store follows; 0 while the store is empty.
    pub format: u64,
    /// The purpose of the connection.
    pub kind: ConnectionKind,
}

/// The description of a node, the same in all handshakes.
#[derive(Debug, Clone)]
pub struct LocalIdentity {
    /// The cluster, 0 without one.
    pub cluster_id: u64,
    /// The cluster's epoch.
    pub epoch: u64,
    /// The node.
    pub node_id: u64,
    /// The protocols and formats that it supports.
    pub versions: Versions,
    /// The format that its store follows.
    pub format: ActiveFormatVersion,
    /// The node's name.
    pub name: String,
    /// Heartbeat interval in milliseconds.
    pub heartbeat_ms: u64,
    /// Shortest election timeout in milliseconds.
    pub election_timeout_ms_min: u64,
    /// Longest election timeout in milliseconds.
    pub election_timeout_ms_max: u64,
    /// The secret that the members of its cluster prove knowledge of.
    pub secret: ClusterSecret,
    /// Where it dials the members that have moved.
    pub moved: MovedMembers,
}

impl Hello {
    /// The announced versions, with the common `protocol`.
    pub const fn versions(&self, protocol: u16) -> PeerVersions {
        PeerVersions { protocol, formats: self.formats }
    }
}

impl LocalIdentity {
    /// A caller that is no node: it has a random id, and neither a cluster nor timings.
    pub fn stranger(name: &str) -> Self {
        Self {
            cluster_id: 0,
            epoch: 0,
            node_id: mainstay_world::random_u64().max(1),
            versions: Versions::default(),
            format: ActiveFormatVersion::default(),
            name: name.to_owned(),
            heartbeat_ms: 0,
            election_timeout_ms_min: 0,
            election_timeout_ms_max: 0,
            secret: ClusterSecret::default(),
            moved: MovedMembers::default(),
        }
    }

    /// The owner that this node's files name.
    pub const fn owner(&self) -> Identity {
        Identity { cluster_id: self.cluster_id, node_id: self.node_id, epoch: self.epoch }
    }

    /// The times of this node before it has measured anything.
    pub const fn floors(&self) -> Timeouts {
        Timeouts::floors(
            self.heartbeat_ms,
            self.election_timeout_ms_min,
            self.election_timeout_ms_max,
        )
    }

    pub(crate) fn hello(&self, kind: ConnectionKind) -> Hello {
        Hello {
            protocols: self.versions.protocols,
            cluster_id: self.cluster_id,
            epoch: self.epoch,
            node_id: self.node_id,
            directory_id: self.node_id,
            name: self.name.clone(),
            heartbeat_ms: self.heartbeat_ms,
            election_timeout_ms_min: self.election_timeout_ms_min,
            election_timeout_ms_max: self.election_timeout_ms_max,
            formats: self.versions.formats,
            format: self.format.now(),
            kind,
        }
    }
}

/// The response to a handshake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelloResponse {
    /// The responding node.
    pub(crate) hello: Hello,
    /// The protocol to use, or why the connection is refused.
    pub verdict: Result<u16, HandshakeRefusal>,
}

/// Performs the handshake as the caller. Returns the other node's description, and the versions to
/// use with it.
pub async fn connect(
    reader: &mut FrameReader,
    writer: &mut FrameWriter,
    hello: &Hello,
) -> Result<(Hello, PeerVersions), HandshakeError> {
    let response = exchange(reader, writer, hello).await?;
    match response.verdict {
        Ok(protocol) => {
            let versions = response.hello.versions(protocol);
            Ok((response.hello, versions))
        }
        Err(refusal) => Err(HandshakeError::Refused { name: response.hello.name, refusal }),
    }
}

/// Sends `hello` and reads the response, which describes the other node even if that refuses the
/// connection.
pub(crate) async fn exchange(
    reader: &mut FrameReader,
    writer: &mut FrameWriter,
    hello: &Hello,
) -> Result<HelloResponse, HandshakeError> {
    send(writer, HELLO, hello.protocols, hello).await?;
    let frame = reader.next().await?;
    if frame.kind != HELLO_RESPONSE {
        return Err(HandshakeError::NotAPeer);
    }
    let (theirs, mut response): (_, HelloResponse) = read(hello.protocols, &frame.body)?;
    response.hello.protocols = theirs;
    Ok(response)
}

/// Reads the caller's part of a handshake. [`HandshakeError::Protocol`] must be served with
/// `reject_protocol`.
pub async fn listen(reader: &mut FrameReader, versions: Versions) -> Result<Hello, HandshakeError> {
    let frame = reader.next().await?;
    if frame.kind != HELLO {
        return Err(HandshakeError::NotAPeer);
    }
    let (theirs, mut hello): (_, Hello) = read(versions.protocols, &frame.body)?;
    hello.protocols = theirs;
    Ok(hello)
}

/// Responds to a node without a common protocol: only the header with the supported protocols.
pub(crate) async fn reject_protocol(
    writer: &mut FrameWriter,
    versions: Versions,
) -> Result<(), HandshakeError> {
    let header = header(versions.protocols);
    writer.push(HELLO_RESPONSE, |buffer| buffer.extend_from_slice(&header))?;
    writer.flush().await?;
    Ok(())
}

/// Sends the response to a handshake.
pub async fn respond(
    writer: &mut FrameWriter,
    hello: Hello,
    verdict: Result<u16, HandshakeRefusal>,
) -> Result<(), HandshakeError> {
    let protocols = hello.protocols;
    send(writer, HELLO_RESPONSE, protocols, &HelloResponse { hello, verdict }).await
}

async fn send<T: Serialize>(
    writer: &mut FrameWriter,
    kind: u8,
    protocols: (u16, u16),
    message: &T,
) -> Result<(), HandshakeError> {
    let body = mainstay_codec::encode(message).expect("a greeting has a fixed shape");
    writer.push(kind, |buffer| {
        buffer.extend_from_slice(&header(protocols));
        buffer.extend_from_slice(&body);
    })?;
    writer.flush().await?;
    Ok(())
}

/// The header, which every version understands.
fn header(protocols: (u16, u16)) -> [u8; HEADER_LEN] {
    let mut header = [0; HEADER_LEN];
    header[..8].copy_from_slice(&MAGIC);
    header[8..10].copy_from_slice(&protocols.0.to_le_bytes());
    header[10..].copy_from_slice(&protocols.1.to_le_bytes());
    header
}

/// The protocols of the other node, and the decoded rest of the frame if there is a common one.
fn read<T: DeserializeOwned>(
    ours: (u16, u16),
    frame: &[u8],
) -> Result<((u16, u16), T), HandshakeError> {
    let Some((header, body)) = frame.split_first_chunk::<HEADER_LEN>() else {
        return Err(HandshakeError::NotAPeer);
    };
    if !header.starts_with(&MAGIC) {
        return Err(HandshakeError::NotAPeer);
    }
    let theirs =
        (u16::from_le_bytes([header[8], header[9]]), u16::from_le_bytes([header[10], header[11]]));
    if ours.1.min(theirs.1) < ours.0.max(theirs.0) {
        return Err(HandshakeError::Protocol { ours, theirs });
    }
    let message = mainstay_codec::decode(body, HELLO_BYTES_MAX)
        .map_err(|_malformed| HandshakeError::NotAPeer)?;
    Ok((theirs, message))
}

/// Decides whether a connection is accepted, and with which protocol.
///
/// A node that is not in a cluster yet (id 0) may only open control connections, which are needed
/// to create a cluster.
pub(crate) fn negotiate(ours: &LocalIdentity, theirs: &Hello) -> Result<u16, HandshakeRefusal> {
    let versions = ours.versions;
    let Some(protocol) = versions.common_protocol(theirs.protocols) else {
        let ours = versions.protocols;
        let theirs = theirs.protocols;
        return Err(HandshakeRefusal::Protocol { ours, theirs });
    };
    if theirs.node_id == ours.node_id {
        return Err(HandshakeRefusal::Myself);
    }
    if theirs.directory_id != theirs.node_id {
        return Err(HandshakeRefusal::Directory { node_id: theirs.node_id });
    }
    let is_bootstrapping = ours.cluster_id == 0 || theirs.cluster_id == 0;
    if is_bootstrapping && theirs.kind == ConnectionKind::Control {
        return Ok(protocol);
    }
    if theirs.cluster_id != ours.cluster_id {
        return Err(HandshakeRefusal::Cluster { ours: ours.cluster_id, theirs: theirs.cluster_id });
    }
    if theirs.epoch != ours.epoch {
        return Err(HandshakeRefusal::Epoch { ours: ours.epoch, theirs: theirs.epoch });
    }
    check_formats(ours, theirs)?;
    Ok(protocol)
}

/// Each node must support the format that the other's store follows. If both stores are empty, the
/// nodes must have a format in common.
fn check_formats(ours: &LocalIdentity, theirs: &Hello) -> Result<(), HandshakeRefusal> {
    let known = ours.versions.formats;
    let ours_now = ours.format.now();
    let applies = |range, now| now == 0 || holds(range, now);
    let overlap = known.0 <= theirs.formats.1 && theirs.formats.0 <= known.1;
    if overlap && applies(theirs.formats, ours_now) && applies(known, theirs.format) {
        return Ok(());
    }
    Err(HandshakeRefusal::Format {
        ours: known,
        ours_now,
        theirs: theirs.formats,
        theirs_now: theirs.format,
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::message::tests::{assert_golden, local_identity};

    #[test]
    fn only_members_of_the_same_cluster_may_connect() {
        let ours = local_identity(7, 1);
        let hello = |cluster, node, kind| local_identity(cluster, node).hello(kind);
        assert_eq!(
            negotiate(&ours, &hello(7, 2, ConnectionKind::Log)),
            Ok(ours.versions.protocols.1)
        );
        assert_eq!(
            negotiate(&ours, &hello(8, 2, ConnectionKind::Control)),
            Err(HandshakeRefusal::Cluster { ours: 7, theirs: 8 })
        );
        assert_eq!(
            negotiate(&ours, &hello(7, 1, ConnectionKind::Control)),
            Err(HandshakeRefusal::Myself)
        );
        let mut later = hello(7, 2, ConnectionKind::Log);
        later.epoch = 2;
        assert_eq!(negotiate(&ours, &later), Err(HandshakeRefusal::Epoch { ours: 1, theirs: 2 }));
        let mut newer = hello(7, 2, ConnectionKind::Log);
        newer.protocols = (ours.versions.protocols.1 + 1, 99);
        assert_matches!(negotiate(&ours, &newer), Err(HandshakeRefusal::Protocol { .. }));
    }

    /// 0.1.4 speaks the protocols 2 to 7, and 0.1.3 those up to 6.
    #[test]
    fn the_last_release_may_connect_and_an_older_one_is_told_what_to_install_first() {
        let ours = local_identity(7, 1);
        let speaking =
            |protocols| Hello { protocols, ..local_identity(7, 2).hello(ConnectionKind::Log) };
        assert_eq!(negotiate(&ours, &speaking((2, 7))), Ok(7));
        let refusal = negotiate(&ours, &speaking((2, 6))).expect_err("there is no common protocol");
        let error = read::<Hello>(ours.versions.protocols, &header((2, 6))).expect_err("nor here");
        for message in [refusal.to_string(), error.to_string()] {
            assert!(message.contains("speaks peer protocol 2 to 6, this node 7"), "{message}");
            assert!(message.contains("install 0.1.4 on all nodes first"), "{message}");
        }
    }

    #[test]
    fn a_node_without_a_cluster_gets_a_control_connection_and_nothing_else() {
        let ours = local_identity(7, 1);
        assert!(negotiate(&ours, &local_identity(0, 2).hello(ConnectionKind::Control)).is_ok());
        assert!(negotiate(&ours, &local_identity(0, 2).hello(ConnectionKind::Log)).is_err());
    }

    #[test]
    fn nodes_connect_only_if_each_supports_the_format_that_the_other_follows() {
        let follows = |node_id, formats, now| {
            let mut store = mainstay_kv::Store::new();
            let ours = LocalIdentity {
                versions: Versions { formats, ..Versions::default() },
                ..local_identity(7, node_id)
            };
            if now > 0 {
                let settings = mainstay_kv::Settings { format: now, ..Default::default() };
                let command = mainstay_kv::Command::Configure(settings);
                let envelope = mainstay_kv::Envelope {
                    format: 1,
                    epoch: 1,
                    stamp: mainstay_kv::ClockStamp { term: 1, time_ms: 0 },
                    wall_ms: 0,
                    proposal: mainstay_kv::Proposal::unattributed(command),
                };
                store.apply(envelope, 1);
            }
            ours.format.note(&store);
            ours
        };
        for (ours, theirs, welcome) in [
            (((1, 1), 1), ((1, 2), 1), true),
            (((1, 2), 1), ((1, 1), 1), true),
            (((1, 2), 2), ((1, 1), 1), false),
            (((1, 1), 1), ((1, 2), 2), false),
            (((1, 2), 1), ((2, 3), 0), false),
            (((1, 2), 2), ((2, 3), 0), true),
            (((1, 2), 0), ((2, 3), 0), true),
            (((1, 1), 0), ((2, 3), 0), false),
        ] {
            let here = follows(1, ours.0, ours.1);
            let hello = follows(2, theirs.0, theirs.1).hello(ConnectionKind::Log);
            let verdict = negotiate(&here, &hello);
            assert_eq!(verdict.is_ok(), welcome, "{ours:?} {theirs:?}: {verdict:?}");
        }
        let here = follows(1, (1, 2), 2);
        let older = follows(2, (1, 1), 1).hello(ConnectionKind::Log);
        let refusal = negotiate(&here, &older).expect_err("it cannot follow").to_string();
        assert!(
            refusal.contains("applies format 1 only") && refusal.contains("1 to 2 and follows 2"),
            "{refusal}"
        );
    }

    #[test]
    fn the_header_has_golden_bytes_and_can_be_read_without_a_common_protocol() {
        let ours = (1, 2);
        assert_eq!(&header(ours), b"MSTYPEER\x01\x00\x02\x00");
        let newer = [&header((3, 4))[..], b"something that nobody here understands"].concat();
        match read::<Hello>(ours, &newer) {
            Err(HandshakeError::Protocol { theirs, .. }) => assert_eq!(theirs, (3, 4)),
            other => panic!("{other:?}"),
        }
        for stranger in [&b"GET / HTTP/1.1"[..], &header(ours)[..7], &[0; 64], &header(ours)[..]] {
            let read = read::<Hello>(ours, stranger);
            assert_matches!(read, Err(HandshakeError::NotAPeer));
        }
    }

    #[test]
    fn a_handshake_and_its_response_have_golden_bytes() {
        let hello = local_identity(7, 4).hello(ConnectionKind::Snapshot);
        let hello = Hello { protocols: (0, 0), formats: (2, 3), ..hello };
        let golden = [7, 1, 4, 4, 1, b'n', 50, 150, 251, 44, 1, 2, 3, 0, 2];
        assert_golden(&hello, &golden);
        for (verdict, end) in [(Ok(3), [0, 3]), (Err(HandshakeRefusal::Removed), [1, 6])] {
            let response = HelloResponse { hello: hello.clone(), verdict };
            assert_golden(&response, &[&golden[..], &end].concat());
        }
    }

    #[test]
    fn a_handshake_is_decoded_as_it_was_encoded() {
        let hello = local_identity(7, 1).hello(ConnectionKind::Log);
        let mut frame = header(hello.protocols).to_vec();
        mainstay_codec::encode_into(&hello, &mut frame).expect("encodes");
        let (protocols, mut found): (_, Hello) = read(hello.protocols, &frame).expect("reads");
        found.protocols = protocols;
        assert_eq!(found, hello);
    }
}
