//! Gives up a directory that no start can use: the node joins as a new member, as after a lost disk.
//!
//! The node still has the secret of its cluster, and uses it under its former id to ask for the
//! grant and to be added, so it needs no user. The record of the repair is stored first: from then
//! on every start continues the repair, and none founds a cluster.

use std::{io, sync::Arc, time::Duration};

use mainstay_consensus::{LocalNode, StartError};
use mainstay_peer::{
    connection::{
        dialer::Dialer,
        handshake::{ConnectionKind, LocalIdentity},
    },
    link::channel::{RpcChannel, RpcFailure},
    message::{
        MemberChange, MemberOperation, MemberRequest, MembershipError, PeerRequest, PeerResponse,
        RepairGrantKind, RepairRequest, RepairResponse,
    },
    server::close_connections,
};
use mainstay_replica::versions::ActiveFormatVersion;
use mainstay_storage::{Identity, NodeRecord, PeerSecret, is_state_file};
use mainstay_world::{self as world, Disk, Instant, NodeEvent, World};

use crate::{
    events::RepairStep,
    known_peers,
    limit::{RUNBOOK, exhausted},
    record::{Action, FormerMember, Pending},
    start::{StartRepair, remedy::Outcome, summary},
    state::{RepairPhase, RepairState},
};

/// The pause after all members were asked in vain.
const PAUSE: Duration = Duration::from_millis(500);

/// Why a node does not give up its directory, as a clause.
#[derive(Debug, thiserror::Error)]
enum RebuildError {
    #[error("it knows no other member")]
    NoPeers,
    #[error("{tried}")]
    Exhausted { tried: String },
    #[error("it has lost the file secret, by which it proves who it was")]
    SecretLost,
    #[error("{REMOVED}")]
    Removed,
    #[error("it got no grant in {seconds} s: {why}")]
    NoGrant { seconds: u64, why: String },
    #[error("{}", mainstay_world::with_causes(.0))]
    Disk(#[from] io::Error),
}

/// Why a node has not joined its cluster again.
#[derive(Debug, thiserror::Error)]
enum RejoinError {
    /// This is final; the others may pass.
    #[error("{REMOVED}")]
    Removed,
    #[error("no leader responds")]
    NoLeader,
    #[error("{0}")]
    Refused(MembershipError),
    /// Its own files cannot be read or written.
    #[error("{0}")]
    Directory(String),
}

impl StartRepair {
    /// Prepares to give up the data directory that has caused `error`, and to rejoin the cluster as
    /// a new member. That needs a grant: the leader's permission, which ensures that only one
    /// member is away at a time and that a quorum remains. Waits at most `patience` for it.
    ///
    /// On success, the next attempt to start sets the files aside. Without a grant, the result is
    /// [`Outcome::Impossible`]. Incoming peer connections are closed while this runs.
    pub async fn rebuild(&self, error: &StartError, patience: Duration) -> Outcome {
        let damage = summary(error);
        self.event(RepairStep::Found, &damage);
        let mut listener = self.peer_listener.clone();
        let begun = tokio::select! {
            biased;
            begun = Box::pin(self.begin_rebuild(&damage, patience)) => begun,
            never = close_connections(&mut listener) => never,
        };
        let Err(why) = begun else { return Outcome::Applied };
        // Tells the simulator that this node no longer needs a grant, in case it has received one.
        self.world.buggify.note(|| NodeEvent::RepairGrantReleased);
        let what = Action::Rebuild.description();
        let text = format!("{damage}, and this node cannot {what}: {why}; see {RUNBOOK}");
        self.event(RepairStep::GaveUp, &text);
        Outcome::Impossible
    }

    /// Checks that this node can give up its data directory, waits at most `patience` for the
    /// leader's permission (the grant), and records the decision on disk for the next attempt to
    /// start. It does not touch the damaged files yet. `damage` describes them, for the record.
    async fn begin_rebuild(&self, damage: &str, patience: Duration) -> Result<(), RebuildError> {
        let disk = &self.world.log_disk;
        let mut peers = known_peers::load(self.world.history.as_ref());
        peers.extend(self.node.configured_peers());
        peers.sort();
        peers.dedup();
        if peers.is_empty() {
            return Err(RebuildError::NoPeers);
        }
        // A node that holds committed writes which its cluster has lost must keep its files, so
        // `remedy` never chooses a rebuild for it.
        assert!(self.record.loss().is_none(), "files with lost writes are never given up");
        let mut record = self.record.clone();
        let now_ms = world::wall_clock_ms();
        // Repairs that take the node out of its cluster are limited to a few per hour.
        if let Some(tried) = exhausted(Action::Rebuild, damage, &record.attempts, now_ms) {
            return Err(RebuildError::Exhausted { tried });
        }
        let Identity { cluster_id, epoch, node_id } = owner(disk).await?;
        let mut former = FormerMember { cluster_id, epoch, node_id, peers };
        ensure_room(disk, largest_file_bytes(disk).await?).await?;
        former.peers = self.acquire_grant(&former, patience).await?;
        self.world.buggify.note(|| NodeEvent::RepairGranted { is_voter: true });
        record.add(Action::Rebuild, damage);
        record.pending = Some(Pending::SetDirectoryAside(former));
        record.save(disk).await?;
        self.world.buggify.note(|| NodeEvent::RepairBegan { what: Action::Rebuild.description() });
        Ok(())
    }

    /// Asks the peers in turn for the leader's permission (the grant) to give up this directory and
    /// rejoin, until it is given or `patience` runs out. The node identifies itself as `former`,
    /// the member that owns the directory. Returns the peer addresses of the other members, as the
    /// leader knows them.
    async fn acquire_grant(
        &self,
        former: &FormerMember,
        patience: Duration,
    ) -> Result<Vec<String>, RebuildError> {
        let name = self.node.name.clone();
        // The zeros are placeholders: `FormerCaller::open` replaces them with the ids of `former`.
        let nobody =
            NodeRecord { node_id: 0, cluster_id: 0, epoch: 0, name: name.clone(), removed: false };
        let own = self.node.local_identity(&nobody, ActiveFormatVersion::default());
        let caller = FormerCaller::open(&self.world, &own, former).await?;
        let request =
            PeerRequest::Repair(RepairRequest::Grant { kind: RepairGrantKind::Rebuild, name });
        let started = Instant::now();
        let mut reported = Vec::new();
        loop {
            let mut why = "no leader responds that can give it".to_owned();
            for address in &former.peers {
                match caller.call(address, &request).await {
                    Ok(PeerResponse::Repair(RepairResponse::Granted(peers))) => return Ok(peers),
                    Ok(PeerResponse::Repair(RepairResponse::Denied(denial))) => why = denial,
                    Err(RpcFailure::Removed) => return Err(RebuildError::Removed),
                    Ok(_) | Err(_) => {}
                }
            }
            if started.elapsed() >= patience {
                return Err(RebuildError::NoGrant { seconds: patience.as_secs(), why });
            }
            if !reported.contains(&why) {
                let what = Action::Rebuild.description();
                let text = format!("this node waits for a grant to {what}: {why}");
                self.event(RepairStep::Waiting, &text);
                reported.push(why);
            }
            // Two members that ask at the same time can both be denied. A random pause separates
            // them.
            let factor = 1 + (world::random_u64() % 4) as u32;
            world::sleep(PAUSE * factor).await;
        }
    }
}

/// Keeps asking the cluster to add this node, which has given up its directory, in the place of the
/// `former` member. Ends when the node is in the cluster, or the cluster has removed that member.
pub(crate) async fn rejoin(
    node: LocalNode,
    world: World,
    state: Arc<RepairState>,
    former: FormerMember,
) {
    let is_in_cluster = || node.local_identity().cluster_id != 0;
    if is_in_cluster() {
        return;
    }
    let text =
        format!("this node joins its cluster again, in the place of node {}", former.node_id);
    state.enter(RepairPhase::Running, RepairStep::Rejoining, &text);
    node.set_unavailable_reason(&text);
    while !is_in_cluster() {
        match try_rejoin(&node, &world, &former).await {
            Ok(()) => return,
            Err(_) if is_in_cluster() => return,
            Err(why @ RejoinError::Removed) => {
                let address = &node.cluster.own_record().peer_address;
                let text = format!(
                    "this node does not join again by itself, since {why}; to add it: mainstay \
                     member add {address}"
                );
                node.set_unavailable_reason(&text);
                return state.enter(RepairPhase::GaveUp, RepairStep::GaveUp, &text);
            }
            Err(why) => {
                let text = format!("this node could not join its cluster again yet: {why}");
                node.set_unavailable_reason(&text);
                state.enter(RepairPhase::Waiting, RepairStep::Waiting, &text);
            }
        }
        world::sleep(PAUSE).await;
    }
}

/// Asks the `former` member's peers once to add this node under its new id, and on success records
/// that it belongs to their cluster.
async fn try_rejoin(
    node: &LocalNode,
    world: &World,
    former: &FormerMember,
) -> Result<(), RejoinError> {
    let own = node.local_identity();
    let caller = FormerCaller::open(world, &own, former)
        .await
        .map_err(|error| RejoinError::Directory(error.to_string()))?;
    let added = caller
        .ask_to_add(&former.peers, &node.cluster.own_record().peer_address, own.node_id)
        .await;
    let MemberChange { cluster_id, epoch, .. } = added?;
    node.enter_cluster(cluster_id, epoch)
        .await
        .map_err(|error| RejoinError::Directory(error.to_string()))
}

/// Why a node does not come back by itself.
const REMOVED: &str = "the cluster has removed it";

/// The identity of the member that owns the directory, as stored with the cluster's secret. Fails
/// if that file is gone, or names another member than a readable node record does.
async fn owner(disk: &Arc<dyn Disk>) -> Result<Identity, RebuildError> {
    let of_secret = PeerSecret::owner(disk).await.map_err(io::Error::other)?;
    let record = NodeRecord::load(disk).await.ok().flatten();
    let of_record = record.map(|record| record.identity());
    of_secret
        .filter(|identity| of_record.is_none_or(|recorded| recorded == *identity))
        .ok_or(RebuildError::SecretLost)
}

/// The size of the largest log segment, vote, snapshot or value file on `disk`.
async fn largest_file_bytes(disk: &Arc<dyn Disk>) -> io::Result<u64> {
    let mut largest = 0;
    for name in disk.list().await?.iter().filter(|name| is_state_file(name)) {
        let file = disk.open(name).await?;
        // Disk calls are submitted when they are made, and run in order. So the file is closed
        // after its length is read, even though the future of `close` is dropped.
        let length = disk.length(file);
        drop(disk.close(file));
        largest = largest.max(length.await?);
    }
    Ok(largest)
}

/// Checks that the disk has room for two more files of `bytes` each. A repair keeps the damaged
/// file, so it needs space for a replacement, and later for the next version of that replacement.
///
/// # Errors
/// There is no room.
pub(crate) async fn ensure_room(disk: &Arc<dyn Disk>, bytes: u64) -> io::Result<()> {
    let needed = bytes.saturating_mul(2);
    if disk.free_bytes().await? < needed {
        let why = format!("keeping the damaged files takes {needed} free bytes; make room");
        return Err(io::Error::new(io::ErrorKind::StorageFull, why));
    }
    Ok(())
}

/// Calls members under the id that the node had before it gave up its directory.
struct FormerCaller {
    world: World,
    local_identity: Arc<LocalIdentity>,
}

impl FormerCaller {
    /// Creates a client that calls peers as `former`, the member whose directory this node gives
    /// up. The identity is a copy of `own` with the ids of `former`. The cluster's
    /// secret is loaded from disk to authenticate it.
    async fn open(
        world: &World,
        own: &LocalIdentity,
        former: &FormerMember,
    ) -> Result<Self, RebuildError> {
        let FormerMember { cluster_id, epoch, node_id, .. } = *former;
        let own =
            LocalIdentity { cluster_id, epoch, node_id, secret: Default::default(), ..own.clone() };
        let opened =
            own.secret.open(&world.log_disk, Identity { cluster_id, node_id, epoch }).await;
        opened.map_err(io::Error::other)?;
        Ok(Self { world: world.clone(), local_identity: Arc::new(own) })
    }

    /// Asks the `peers` in turn to add the node at `peer_address` under its new `id`.
    ///
    /// # Errors
    /// Why none of them did.
    async fn ask_to_add(
        &self,
        peers: &[String],
        peer_address: &str,
        id: u64,
    ) -> Result<MemberChange, RejoinError> {
        let operation =
            MemberOperation::Add { peer_address: peer_address.to_owned(), id: Some(id) };
        let request =
            PeerRequest::ChangeMembers(MemberRequest { operation, force: false, dry_run: false });
        let mut error = RejoinError::NoLeader;
        for address in peers {
            match self.call(address, &request).await {
                Ok(PeerResponse::MembersChanged(outcome)) => match *outcome {
                    Ok(change) => return Ok(change),
                    Err(MembershipError::NoLeader) => {}
                    Err(refusal) => error = RejoinError::Refused(refusal),
                },
                Err(RpcFailure::Removed) => return Err(RejoinError::Removed),
                Ok(_) | Err(_) => {}
            }
        }
        Err(error)
    }

    /// Sends `request` to the node at `address` on a new connection.
    async fn call(&self, address: &str, request: &PeerRequest) -> Result<PeerResponse, RpcFailure> {
        let dialer = Dialer {
            local_identity: Arc::clone(&self.local_identity),
            kind: ConnectionKind::Forward,
            ..Dialer::for_bootstrap(&self.world.net, address, &self.local_identity)
        };
        let removal = dialer.removal.subscribe();
        let channel = RpcChannel::for_first_contact(dialer);
        let response = channel.call(request).await;
        response.map_err(|failure| if *removal.borrow() { RpcFailure::Removed } else { failure })
    }
}
