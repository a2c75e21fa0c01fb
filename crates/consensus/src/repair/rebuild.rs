//! The steps of a repair that a node takes while Raft does not run: it sets its snapshot aside, or
//! gives up a directory that no start can use and joins as a new member, as after a lost disk.
//!
//! The node still has the secret of its cluster, and uses it under its former id to ask for the
//! grant and to be added, so it needs no user. The record of the repair is stored first: from then
//! on every start continues the repair, and none founds a cluster.

use std::{io, sync::Arc, time::Duration};

use mainstay_codec::FileHeaderError;
use mainstay_peer::{
    channel::{Dialer, RpcChannel, RpcFailure},
    handshake::{ConnectionKind, LocalIdentity},
    message::{
        BootstrapState, MemberChange, MemberOperation, MemberRequest, MembershipError, PeerRequest,
        PeerResponse, RepairGrantKind, RepairRequest, RepairResponse,
    },
};
use mainstay_replica::versions::REPAIRS_SINCE;
use mainstay_storage::{
    FileAction, ForeignFileError, Identity, NODE_RECORD_FILE, NodeRecord, NodeRecordError,
    OpenError, PeerSecret, is_snapshot_file, is_state_file, keep_copy, set_aside,
};
use mainstay_world::{self as world, CrashPoint, Disk, Instant, NodeEvent, World};

use crate::{
    error::StartError,
    repair::{
        events::{RepairStep, record_repair_event},
        limit::{RUNBOOK, exhausted},
        mode::RepairMode,
        record::{Action, FormerMember, Pending, RepairRecord},
    },
};

/// The pause after all members were asked in vain.
pub(crate) const PAUSE: Duration = Duration::from_millis(500);

/// How often a file that the start could not read is tried before it counts as damaged.
const READS_MAX: usize = 3;

/// The bytes that are read of it: more than the vote and the record have.
const SMALL_FILE_BYTES: usize = 16 * 1024;

/// Why a node does not give up its directory, as a clause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RebuildError {
    #[error("it knows no other member")]
    NoPeers,
    #[error("it keeps writes that its cluster has lost")]
    KeepsLostWrites,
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

impl StartError {
    /// Whether the files of the directory may be damaged or incomplete. Files of another node or of
    /// a newer version are not.
    #[must_use]
    pub fn may_be_damage(&self) -> bool {
        let is_damaged = |header: &FileHeaderError| {
            !matches!(header, FileHeaderError::NewerFormat { .. } | FileHeaderError::Cipher(_))
        };
        match self {
            Self::Directory(NodeRecordError::Header(header))
            | Self::Storage(OpenError::Foreign {
                source: ForeignFileError::Header(header), ..
            }) => is_damaged(header),
            Self::Directory(NodeRecordError::Damaged | NodeRecordError::Missing { .. })
            | Self::Storage(
                OpenError::Damaged { .. }
                | OpenError::Missing { .. }
                | OpenError::BeginningMissing { .. },
            ) => true,
            _ => self.unreadable_file().is_some(),
        }
    }

    fn unreadable_file(&self) -> Option<&str> {
        match self {
            Self::Directory(NodeRecordError::Read { action: FileAction::Read, .. }) => {
                Some(NODE_RECORD_FILE)
            }
            Self::Storage(OpenError::File { action: FileAction::Read, file, .. }) => Some(file),
            _ => None,
        }
    }
}

/// Why a node has not joined its cluster again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RejoinError {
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

/// A node whose start has failed.
pub(crate) struct DirectoryRebuild<'a> {
    pub(crate) world: &'a World,
    pub(crate) mode: RepairMode,
    /// How it introduces itself, without cluster and id.
    pub(crate) local_identity: LocalIdentity,
    /// The peer addresses at which members may be.
    pub(crate) peers: Vec<String>,
    /// How long to wait for a grant.
    pub(crate) patience: Duration,
}

impl DirectoryRebuild<'_> {
    /// Asks for a grant to give up the directory; returns whether the next start does that.
    pub(crate) async fn begin(&self, error: &StartError) -> bool {
        if self.mode == RepairMode::Off || !self.is_damage(error).await {
            return false;
        }
        let damage = summary(error);
        let what = Action::Rebuild.description();
        self.event(RepairStep::Found, &damage);
        if self.mode == RepairMode::Observe {
            let text = format!(
                "{damage}; if its files cannot be repaired, with repair = on it would ask for a \
                 grant to {what}"
            );
            self.event(RepairStep::Observed, &text);
            return false;
        }
        let outcome = self.try_begin(&damage).await;
        if let Err(why) = &outcome {
            self.world.buggify.note(|| NodeEvent::RepairGrantReleased);
            let text = format!("{damage}, and this node cannot {what}: {why}; see {RUNBOOK}");
            self.event(RepairStep::GaveUp, &text);
        }
        outcome.is_ok()
    }

    async fn is_damage(&self, error: &StartError) -> bool {
        let Some(name) = error.unreadable_file() else { return error.may_be_damage() };
        let disk = &self.world.log_disk;
        let Ok(file) = disk.open(name).await else { return false };
        let mut failures = 0;
        while failures < READS_MAX && disk.read_at(file, 0, SMALL_FILE_BYTES).await.is_err() {
            failures += 1;
            world::sleep(PAUSE).await;
        }
        drop(disk.close(file));
        failures == READS_MAX
    }

    async fn try_begin(&self, damage: &str) -> Result<(), RebuildError> {
        let disk = &self.world.log_disk;
        if self.peers.is_empty() {
            return Err(RebuildError::NoPeers);
        }
        let mut record = RepairRecord::load(disk).await.unwrap_or_default();
        if record.loss().is_some() {
            return Err(RebuildError::KeepsLostWrites);
        }
        let now_ms = world::wall_clock_ms();
        if let Some(tried) = exhausted(Action::Rebuild, damage, &record.attempts, now_ms) {
            return Err(RebuildError::Exhausted { tried });
        }
        let Identity { cluster_id, epoch, node_id } = owner(disk).await?;
        let mut former = FormerMember { cluster_id, epoch, node_id, peers: self.peers.clone() };
        ensure_room(disk, largest_file_bytes(disk).await?).await?;
        former.peers = self.acquire_grant(&former).await?;
        self.world.buggify.note(|| NodeEvent::RepairGranted { is_voter: true });
        record.add(Action::Rebuild, damage);
        record.pending = Some(Pending::SetDirectoryAside(former));
        record.save(disk).await?;
        self.world.buggify.note(|| NodeEvent::RepairBegan { what: Action::Rebuild.description() });
        Ok(())
    }

    /// Returns the peer addresses of the other members, as the leader knows them.
    async fn acquire_grant(&self, former: &FormerMember) -> Result<Vec<String>, RebuildError> {
        let caller = FormerCaller::open(self.world, &self.local_identity, former).await?;
        let name = self.local_identity.name.clone();
        let request =
            PeerRequest::Repair(RepairRequest::Grant { kind: RepairGrantKind::Rebuild, name });
        let (started, mut reported) = (Instant::now(), Vec::new());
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
            if started.elapsed() >= self.patience {
                return Err(RebuildError::NoGrant { seconds: self.patience.as_secs(), why });
            }
            if !reported.contains(&why) {
                let what = Action::Rebuild.description();
                let text = format!("this node waits for a grant to {what}: {why}");
                self.event(RepairStep::Waiting, &text);
                reported.push(why);
            }
            // Random, so that two members that have stood in each other's way do not again.
            world::sleep(PAUSE * (1 + u32::from(world::random_u64().to_le_bytes()[0] % 4))).await;
        }
    }

    fn event(&self, step: RepairStep, text: &str) {
        record_repair_event(self.world.history.as_ref(), step, text);
    }
}

/// Why a node does not come back by itself.
const REMOVED: &str = "the cluster has removed it";

/// What is wrong, without the advice for an operator.
fn summary(error: &StartError) -> String {
    let text =
        std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string);
    text.split(';').next().unwrap_or_default().to_owned()
}

/// Whose directory it is, by its record or else by the file of the secret.
async fn owner(disk: &Arc<dyn Disk>) -> Result<Identity, RebuildError> {
    let of_secret = PeerSecret::owner(disk).await.map_err(io::Error::other)?;
    let of_record = NodeRecord::load(disk).await.ok().flatten();
    let of_record = of_record.map(|it| Identity {
        cluster_id: it.cluster_id,
        node_id: it.node_id,
        epoch: it.epoch,
    });
    of_secret
        .filter(|identity| of_record.is_none_or(|recorded| recorded == *identity))
        .ok_or(RebuildError::SecretLost)
}

async fn largest_file_bytes(disk: &Arc<dyn Disk>) -> io::Result<u64> {
    let mut largest = 0;
    for name in disk.list().await?.iter().filter(|name| is_state_file(name)) {
        let file = disk.open(name).await?;
        let length = disk.length(file);
        drop(disk.close(file));
        largest = largest.max(length.await?);
    }
    Ok(largest)
}

/// Fails unless a file of `bytes` can be written again, and replaced once, while it is kept.
///
/// # Errors
/// There is no room.
pub async fn ensure_room(disk: &Arc<dyn Disk>, bytes: u64) -> io::Result<()> {
    let needed = bytes.saturating_mul(2);
    if disk.free_bytes().await? < needed {
        let why = format!("keeping the damaged files takes {needed} free bytes; make room");
        return Err(io::Error::new(io::ErrorKind::StorageFull, why));
    }
    Ok(())
}

/// Calls members under the id that the node had.
pub(crate) struct FormerCaller {
    world: World,
    local_identity: Arc<LocalIdentity>,
}

impl FormerCaller {
    pub(crate) async fn open(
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

    /// Asks the members to add the node with the new `id` at `peer_address`.
    ///
    /// # Errors
    /// Why none did.
    pub(crate) async fn ask_to_add(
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

    async fn call(&self, address: &str, request: &PeerRequest) -> Result<PeerResponse, RpcFailure> {
        let dialer = Dialer {
            local_identity: Arc::clone(&self.local_identity),
            kind: ConnectionKind::Forward,
            ..Dialer::for_bootstrap(&self.world.net, address, &self.local_identity)
        };
        let (versions, removal) = (dialer.peer_versions.clone(), dialer.removal.subscribe());
        let channel = RpcChannel::for_first_contact(dialer);
        match channel.call(&PeerRequest::BootstrapQuery).await {
            Ok(PeerResponse::Bootstrap(BootstrapState { node_id, .. }))
                if versions.speaks(node_id, REPAIRS_SINCE) =>
            {
                channel.call(request).await
            }
            Ok(_other) => Err(RpcFailure::NotSent("it runs an older version".into())),
            Err(_failure) if *removal.borrow() => Err(RpcFailure::Removed),
            Err(failure) => Err(failure),
        }
    }
}

/// Reads the record of the directory. One that is damaged or missing is derived from the other
/// files, if they prove it.
pub(crate) async fn load_directory(
    world: &World,
    mode: RepairMode,
    name: &str,
) -> Result<Option<NodeRecord>, StartError> {
    let disk = &world.log_disk;
    let error = match NodeRecord::load(disk).await.map_err(StartError::from) {
        Err(error) if mode == RepairMode::On && error.may_be_damage() => error,
        loaded => return loaded,
    };
    // One failed read is no damage.
    if let Ok(directory) = NodeRecord::load(disk).await {
        return Ok(directory);
    }
    let Ok(Some(directory)) = NodeRecord::derive(disk, name).await else { return Err(error) };
    let event = |step, text: &str| record_repair_event(world.history.as_ref(), step, text);
    event(RepairStep::Found, &format!("at the start, {}", summary(&error)));
    match keep_copy(disk, NODE_RECORD_FILE).await {
        Ok(kept) => event(RepairStep::Kept, &format!("{NODE_RECORD_FILE} is kept as {kept}")),
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => {}
        Err(failure) => return Err(StartError::DirectoryWrite(failure)),
    }
    directory.save(disk).await.map_err(StartError::DirectoryWrite)?;
    event(RepairStep::Repaired, &format!("{NODE_RECORD_FILE} was written again from the vote"));
    Ok(NodeRecord::load(disk).await?)
}

/// Reads the record of repairs, and sets files aside if it says so. Each step can be repeated.
///
/// # Errors
/// The disk fails, or a damaged record may hide that this node must not found a cluster.
pub(crate) async fn resume(
    world: &World,
    mode: RepairMode,
    name: &str,
) -> Result<RepairRecord, StartError> {
    let disk = &world.log_disk;
    let directory = async || NodeRecord::load(disk).await.ok().flatten();
    let mut record = match RepairRecord::load(disk).await {
        Ok(record) => record,
        Err(_unusable) if directory().await.is_some_and(|it| it.cluster_id != 0) => {
            return Ok(RepairRecord::default());
        }
        Err(error) => {
            let why = format!(
                "the file repairs cannot be read ({error}), so this node may have been a member of \
                 a cluster; nothing was changed, see {RUNBOOK}"
            );
            return Err(StartError::Preparation(why.into()));
        }
    };
    record.pending = match record.pending.take() {
        Some(Pending::SetSnapshotAside) => {
            if mode == RepairMode::On {
                set_files_aside(world, is_snapshot_file)
                    .await
                    .map_err(StartError::DirectoryWrite)?;
            }
            Some(Pending::CatchUp)
        }
        Some(Pending::SetDirectoryAside(former)) => {
            let is_another = |it: NodeRecord| it.cluster_id != 0 && it.node_id != former.node_id;
            // An operator has put the files of another node here.
            if directory().await.is_some_and(is_another) {
                None
            } else {
                set_directory_aside(world, name).await.map_err(StartError::DirectoryWrite)?;
                Some(Pending::Rejoin(former))
            }
        }
        pending => return Ok(RepairRecord { pending, ..record }),
    };
    record.save(disk).await.map_err(StartError::DirectoryWrite)?;
    Ok(record)
}

/// The new record comes first: the directory never looks empty, and the old files cannot be used
/// with it.
async fn set_directory_aside(world: &World, name: &str) -> io::Result<()> {
    let disk = &world.log_disk;
    world.buggify.note(|| NodeEvent::DirectoryGivenUp);
    match keep_copy(disk, NODE_RECORD_FILE).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(_) | Err(_) => {}
    }
    let (node_id, name) = (world::random_u64().max(1), name.to_owned());
    NodeRecord { node_id, cluster_id: 0, epoch: 0, name, removed: false }.save(disk).await?;
    set_files_aside(world, is_state_file).await
}

async fn set_files_aside(world: &World, is_meant: fn(&str) -> bool) -> io::Result<()> {
    let mut kept = Vec::new();
    for name in world.log_disk.list().await?.iter().filter(|name| is_meant(name)) {
        world.buggify.pause(CrashPoint::BeforeSetAside).await;
        kept.push(set_aside(&world.log_disk, name).await?);
    }
    if !kept.is_empty() {
        let text = format!("the files are kept as {}", kept.join(", "));
        record_repair_event(world.history.as_ref(), RepairStep::Kept, &text);
    }
    Ok(())
}
