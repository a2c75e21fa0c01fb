//! The calls of a starting node to its peers.
//!
//! The membership may be part of what is damaged. So addresses come from the configuration, the
//! local history, snapshots, the log and the peers' responses, and a peer says itself who it is.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::{
    connection::{
        dialer::{Connector, Dialer},
        handshake::{ConnectionKind, LocalIdentity},
    },
    link::channel::{RpcChannel, RpcFailure},
    message::{CopyRequest, CopyResponse, KnownMembers, LogOutline, PeerRequest, PeerResponse},
    snapshot_stream::{self, SnapshotReply},
    timeouts::RESPONSE_MAX,
};
use mainstay_replica::agreement::CopyMark;
use mainstay_storage::{DamagedDirectory, LogEntry, TermSpan};
use mainstay_world::{self as world, Instant, Net, World};
use tokio::sync::watch;

use crate::known_peers;

/// The time limit for a peer to take a snapshot.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(30 * 60);

/// The most addresses; a cluster has far fewer members.
const CONTACTS_MAX: usize = 256;

/// The nodes that may be members, by peer address.
pub(crate) struct Contacts {
    net: Arc<dyn Net>,
    pub(super) identity: Arc<LocalIdentity>,
    own_address: String,
    removal: watch::Sender<bool>,
    by_address: BTreeMap<String, Contact>,
    slowest_outline: Duration,
}

/// The ways to reach one peer.
struct Contact {
    /// Opens a separate connection, for a snapshot.
    dialer: Dialer,
    channel: RpcChannel,
}

/// A peer's reply to a request for the outline of its log.
pub(super) enum Reply {
    Outline(Box<LogOutline>),
    /// A node that will not be able to help, because it has lost its directory.
    Unable,
    Silent,
}

impl Reply {
    pub(super) fn outline(&self) -> Option<&LogOutline> {
        match self {
            Self::Outline(outline) => Some(outline),
            Self::Unable | Self::Silent => None,
        }
    }
}

impl Contacts {
    /// Starts connections to the `configured` peer addresses, and to those in the local history.
    pub(crate) fn new(
        world: &World,
        identity: Arc<LocalIdentity>,
        own_address: &str,
        configured: &[String],
    ) -> Self {
        let mut contacts = Self {
            net: Arc::clone(&world.net),
            identity,
            own_address: own_address.to_owned(),
            removal: watch::Sender::new(false),
            by_address: BTreeMap::new(),
            slowest_outline: Duration::ZERO,
        };
        let remembered = known_peers::load(world.history.as_ref());
        configured.iter().chain(&remembered).for_each(|address| contacts.add(address));
        contacts
    }

    /// Adds the other members of a membership as contacts.
    pub(super) fn add_members(&mut self, members: &KnownMembers) {
        for address in members.membership.other_addresses(self.identity.node_id) {
            self.add(address);
        }
    }

    /// Starts a connection to `address`, unless it is this node's, is known already, or is one too
    /// many.
    fn add(&mut self, address: &str) {
        if address == self.own_address
            || self.by_address.contains_key(address)
            || self.by_address.len() >= CONTACTS_MAX
        {
            return;
        }
        let dialer = Dialer {
            local_identity: Arc::clone(&self.identity),
            removal: self.removal.clone(),
            ..Dialer::for_bootstrap(&self.net, address, &self.identity)
        };
        let channel = RpcChannel::start(dialer.clone());
        self.by_address.insert(address.to_owned(), Contact { dialer, channel });
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.by_address.keys()
    }

    /// Whether a peer has said that this node was removed from the cluster.
    pub(super) fn is_removed(&self) -> bool {
        *self.removal.borrow()
    }

    /// Asks all contacts concurrently for the *outlines* of their logs (the terms of the entries,
    /// and the end), and returns the replies by address. `term` is the term of this node's vote.
    /// Also notes how long the slowest outline took.
    ///
    /// A peer counts as silent if the call fails or takes longer than `within`. Without that limit,
    /// a peer is awaited for as long as its connection is alive.
    pub(super) async fn outlines(
        &mut self,
        term: u64,
        within: Option<Duration>,
    ) -> BTreeMap<String, Reply> {
        let began = Instant::now();
        let contacts = &*self;
        let addresses: Vec<String> = self.addresses().cloned().collect();
        let ask = |address: String| async move {
            let asking = contacts.outline(&address, term);
            let reply = match within {
                Some(within) => world::timeout(within, asking).await.ok(),
                None => Some(asking.await),
            };
            (address, reply.and_then(Result::ok).unwrap_or(Reply::Silent), began.elapsed())
        };
        let calls: Vec<_> = addresses.into_iter().map(ask).collect();
        let mut slowest = Duration::ZERO;
        let mut replies = BTreeMap::new();
        for (address, reply, took) in join_all(calls).await {
            if reply.outline().is_some() {
                slowest = slowest.max(took);
            }
            replies.insert(address, reply);
        }
        self.slowest_outline = slowest;
        replies
    }

    /// How long the slowest peer took to send its outline in the last call of [`Self::outlines`].
    pub(super) const fn slowest_outline(&self) -> Duration {
        self.slowest_outline
    }

    /// Asks the node at `address` who it is, and then for the outline of its log: the terms of its
    /// entries and its end, without payloads. `term` is the term of this node's vote.
    ///
    /// Returns `Unable` if that node is not in this cluster, so that waiting for it is pointless. A
    /// response of the wrong kind counts as none: `Silent`.
    async fn outline(&self, address: &str, term: u64) -> Result<Reply, RpcFailure> {
        let channel = &self.by_address[address].channel;
        let query = channel.call(&PeerRequest::BootstrapQuery).await?;
        let PeerResponse::Bootstrap(peer) = query else { return Ok(Reply::Silent) };
        if peer.cluster_id != self.identity.cluster_id {
            return Ok(Reply::Unable);
        }
        Ok(match self.call(address, CopyRequest::Outline { term }, RESPONSE_MAX).await? {
            CopyResponse::Outline(outline) => Reply::Outline(outline),
            CopyResponse::Entries { .. }
            | CopyResponse::SnapshotPrepared
            | CopyResponse::Value(_) => Reply::Silent,
        })
    }

    /// Fetches a batch of the `wanted` log entries from the peer at `address`, starting with the
    /// first one that the peer has. `None` if it does not respond. The peer must have sent an
    /// outline of its log before.
    pub(super) async fn entries(&self, address: &str, wanted: TermSpan) -> Option<Vec<LogEntry>> {
        let response = self.call(address, CopyRequest::Entries(wanted), RESPONSE_MAX).await;
        let CopyResponse::Entries { first, payloads } = response.ok()? else { return None };
        // Entries before the requested range may be of another term, and the response carries no
        // terms. So a response that begins too early is not used at all.
        if first < wanted.first {
            return Some(Vec::new());
        }
        let to_entry = |(index, payload)| LogEntry { index, term: wanted.term, payload };
        Some((first..=wanted.last).zip(payloads).map(to_entry).collect())
    }

    /// Has the peer at `address` prepare a snapshot that covers the log up to `index`, and
    /// downloads it into `directory` over a separate connection. The peer must have sent an outline
    /// before.
    pub(super) async fn fetch_snapshot(
        &self,
        address: &str,
        index: u64,
        directory: &DamagedDirectory,
    ) -> io::Result<()> {
        let prepare = CopyRequest::PrepareSnapshot { index };
        self.call(address, prepare, SNAPSHOT_DEADLINE).await.map_err(io::Error::other)?;
        let kind = ConnectionKind::SnapshotFetch;
        let dialer = Dialer { kind, ..self.by_address[address].dialer.clone() };
        let dialled = Connector::patient(dialer, RESPONSE_MAX).connect().await;
        let (mut reader, mut writer) =
            dialled.map_err(|why| io::Error::other(why.to_string()))?.connection;
        let begin = snapshot_stream::receive_begin(&mut reader).await?;
        let begin = begin.ok_or_else(|| io::Error::other("the peer has no sound snapshot"))?;
        let done = SnapshotReply::Done(begin.vote);
        CopyMark::set_in(directory.disk()).await?;
        let target = directory.snapshot_target();
        snapshot_stream::receive(&mut reader, &mut writer, target, &begin.header).await?;
        // The snapshot is here, whether or not the sender learns that.
        let _ = snapshot_stream::reply(&mut writer, &done).await;
        Ok(())
    }

    /// Sends a request for a copy to the contact at `address`, and waits at most `deadline` for it.
    async fn call(
        &self,
        address: &str,
        request: CopyRequest,
        deadline: Duration,
    ) -> Result<CopyResponse, RpcFailure> {
        let channel = &self.by_address[address].channel;
        match channel.call_within(&PeerRequest::Copies(request), deadline).await? {
            PeerResponse::Copies(response) => Ok(response),
            _ => Err(RpcFailure::Refused("it gave a response of another kind".to_owned())),
        }
    }
}
