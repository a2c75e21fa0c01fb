//! The store as openraft's state machine.
//!
//! The [`Applier`] applies entries to the [`SharedStore`], [`snapshot`] writes and reads snapshots,
//! and [`replay`] restores the store at a start. A received snapshot is complete and its hash is
//! checked before it is installed, so installing replaces the store in one step.
//!
//! This module knows neither peers nor leadership.

mod planted_bugs;
mod replay;
mod snapshot;

use std::{collections::VecDeque, io, time::Duration};

use futures_util::{Stream, StreamExt};
use mainstay_kv::{Envelope, EnvelopeError, outcome::Applied};
use mainstay_peer::snapshot_header::SnapshotHeader;
use mainstay_replica::{
    applier::{self, Applier, BatchLimits},
    damage::Damage,
    shared_store::SharedStore,
    value_cache::ValueCache,
    versions::{UnsupportedFormat, Versions},
};
use mainstay_storage::Storage;
use mainstay_world::{Buggify, CrashPoint, EntryMark, NodeEvent, with_causes};
use openraft::{
    OptionalSend, Raft, StoredMembership as OpenraftMembership,
    storage::{ApplyResponder, RaftStateMachine},
};
use tokio::sync::watch;
use tracing::{error, info};

use self::planted_bugs::ApplyPlantedBugs;
use crate::raft::{
    entry::{entry_mark, stored_entry},
    messages::Convert,
    type_config::{
        Entry, EntryPayload, LogId, SnapshotMeta, StoredMembership, TypeConfig, position,
    },
};

pub(crate) use self::snapshot::{
    PendingSnapshot, RaftSnapshot, SnapshotBuilder, SnapshotData, snapshot_meta,
};

/// The handle through which openraft responds to the proposer once an entry is applied.
type Responder = ApplyResponder<TypeConfig>;

type CommittedEntry = applier::CommittedEntry<Proposer>;

struct Proposer(Responder);

impl applier::Responder for Proposer {
    fn respond(self, applied: Applied) {
        self.0.send(applied);
    }
}

/// Entries that are read at a time.
const APPLY_BATCH_MAX: usize = 1024;

/// The pause before a value that an entry needs is tried again.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(1);

/// openraft, with the store as its state machine.
pub(crate) type RaftHandle = Raft<TypeConfig, StateMachine>;

/// openraft's view of the shared store.
pub(crate) struct StateMachine {
    node_id: u64,
    store: SharedStore,
    storage: Storage,
    buggify: Buggify,
    versions: Versions,
    /// Set when a committed entry or a snapshot cannot be applied: openraft then ends for good, and
    /// the node must report why.
    failure: watch::Sender<Option<String>>,
    /// Invariant: it grows by one entry at a time or by a snapshot, and no entry above the commit
    /// index of `storage` is applied. Outcomes come from applying, so only committed entries are
    /// acknowledged.
    last_applied: Option<LogId>,
    membership: StoredMembership,
    applier: Applier,
    planted_bugs: ApplyPlantedBugs,
    /// Whether the stored snapshot and log have been applied.
    is_replayed: bool,
}

/// A committed entry that this program cannot apply. It stops there: continuing would make this
/// replica differ from the others.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("entry {index} of the log cannot be applied")]
    Rules {
        index: u64,
        #[source]
        source: UnsupportedFormat,
    },
    #[error(
        "entry {index} of the log cannot be read by this program; start this node with the version \
         of mainstay that the other members run"
    )]
    Envelope {
        index: u64,
        #[source]
        source: EnvelopeError,
    },
}

impl StateMachine {
    /// A state machine that has applied nothing to `store` yet. If an entry or a snapshot cannot be
    /// applied, the reason is published through `failure`. `buggify` holds the simulator's hooks,
    /// such as deliberately planted bugs.
    pub(crate) fn new(
        node_id: u64,
        store: SharedStore,
        storage: Storage,
        buggify: Buggify,
        versions: Versions,
        failure: watch::Sender<Option<String>>,
    ) -> Self {
        let planted_bugs = ApplyPlantedBugs::new(buggify.clone());
        let applier = Applier {
            store: store.clone(),
            buggify: buggify.clone(),
            limits: planted_bugs.batch_limits(BatchLimits::default()),
            cache: Some(ValueCache::new(store.clone(), storage.clone())),
        };
        Self {
            node_id,
            store,
            storage,
            buggify,
            versions,
            failure,
            last_applied: None,
            membership: OpenraftMembership::default(),
            applier,
            planted_bugs,
            // Set once the stored log has been replayed at startup.
            is_replayed: false,
        }
    }

    /// Returns a function that starts the background tasks of the value cache. Call it once
    /// openraft runs.
    pub(crate) fn value_tasks(&self) -> impl FnOnce() + use<> {
        let cache = self.applier.cache.clone();
        move || cache.iter().for_each(ValueCache::start)
    }

    /// Applies decoded entries to the store. An entry may need a value from a file that cannot be
    /// read. During the replay at a start, that is an error. Later it is reported as damage and
    /// retried until it succeeds, so that the node keeps its vote and its log and can be repaired.
    async fn apply_decoded(&mut self, mut commands: VecDeque<CommittedEntry>) -> io::Result<()> {
        // In a simulation, a deliberately planted bug may alter the entries.
        self.planted_bugs.entries(&mut commands);
        let mut reported = Vec::new();
        while let Err(error) = self.applier.apply(&mut commands).await {
            if !self.is_replayed {
                return Err(io::Error::other(error));
            }
            let damage = Damage::NeededValue(error.place);
            let is_new = self.store.damage().report(damage.clone());
            if is_new {
                reported.push(damage);
            }
            mainstay_world::sleep(UNREADABLE_PAUSE).await;
        }
        // All entries are applied, so the values could be read after all.
        reported.iter().for_each(|damage| self.store.damage().resolve(damage));
        Ok(())
    }

    /// Begins a snapshot of everything applied so far; the caller writes it while entries continue
    /// to be applied. Fails on a standby site that is still receiving its first copy of the data.
    pub(crate) fn begin_snapshot(&self) -> io::Result<PendingSnapshot> {
        if self.store.read(|store| store.fill_progress().is_some()) {
            return Err(io::Error::other(
                "this standby is being filled; try again when it is done",
            ));
        }
        let members = self.membership.clone().into_message();
        let header =
            SnapshotHeader::new(self.last_applied.into_message(), members, self.store.removed());
        PendingSnapshot::begin(
            self.store.clone(),
            self.storage.clone(),
            self.buggify.clone(),
            header,
        )
    }

    /// Applies a membership entry. The members that it drops are recorded in the store as removed,
    /// so that their ids are never admitted again.
    fn apply_membership(&mut self, next: StoredMembership) {
        let members = self.membership.nodes().map(|(id, _record)| *id);
        let removed = members.filter(|id| next.get_node(id).is_none()).collect();
        // This changes nothing, unless the simulator has deliberately planted a bug.
        let removed = self.planted_bugs.removed(removed);
        if !removed.is_empty() {
            self.store.note_removed(removed);
        }
        self.set_membership(next);
    }

    /// Replaces the membership. If it includes this node, the store is told the index of its log
    /// entry: a node that has joined serves no stale reads until it has applied the log up to the
    /// entry that made it a member.
    fn set_membership(&mut self, next: StoredMembership) {
        let is_member = next.get_node(&self.node_id).is_some();
        if is_member && let Some(entry) = next.log_id() {
            self.store.note_member_from(entry.index);
        }
        self.membership = next;
    }

    /// Decodes and applies committed entries in order, in several parts if they would take too much
    /// memory at once. At an entry that this version cannot apply, it applies the entries before
    /// that one and returns the error.
    async fn apply_batch(&mut self, batch: Vec<(Entry, Option<Responder>)>) -> io::Result<()> {
        let mut commands = VecDeque::with_capacity(batch.len());
        let mut failed = None;
        let mut decoded_bytes = 0;
        let committed = self.storage.committed().map(|committed| committed.index);
        for (entry, responder) in batch {
            let index = entry.log_id.index;
            let next = self.last_applied.as_ref().map_or(0, |last| last.index + 1);
            assert_eq!(index, next, "openraft applies each entry once and in order");
            assert!(Some(next) <= committed, "entry {next} is applied, {committed:?} is committed");
            let mark = self.simulator_mark_of(&entry)?;
            let envelope = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(encoded) => match self.decode(&encoded.0, index) {
                    Ok((envelope, len)) => {
                        decoded_bytes += len;
                        Some(envelope)
                    }
                    Err(error) => {
                        failed = Some(io::Error::other(error));
                        break;
                    }
                },
                EntryPayload::Membership(membership) => {
                    self.apply_membership(StoredMembership::new(Some(entry.log_id), membership));
                    None
                }
            };
            self.last_applied = Some(entry.log_id);
            commands.push_back(CommittedEntry {
                position: position(&entry.log_id),
                envelope,
                responder: responder.map(Proposer),
                mark,
            });
            if decoded_bytes >= self.store.memory_limit().decoded_entry_bytes() {
                self.apply_decoded(std::mem::take(&mut commands)).await?;
                decoded_bytes = 0;
            }
        }
        self.apply_decoded(commands).await?;
        failed.map_or(Ok(()), Err)
    }

    /// Decodes the committed entry at `index` into an envelope (a command with its time stamp and
    /// origin), and checks that this binary supports the data format that the command requires.
    /// Returns the envelope and its size after decompression. Compressed values are also counted in
    /// the statistics, and handed to the value cache.
    fn decode(&self, bytes: &[u8], index: u64) -> Result<(Envelope, usize), ApplyError> {
        let (envelope, compressed_values) =
            Envelope::decode(bytes).map_err(|source| ApplyError::Envelope { index, source })?;
        let decoded_len = Envelope::decoded_len(bytes.len(), &compressed_values);
        for value in compressed_values {
            let saved_bytes = value.plain.len().saturating_sub(value.compressed.len());
            self.store.note_saved_log_bytes(saved_bytes);
            // The value need not be compressed again when it moves to a file.
            if let Some(cache) = &self.applier.cache {
                cache.keep_compressed(value);
            }
        }
        // The first settings of an empty store also set its data format, so the check needs this.
        let is_store_empty = || self.store.read(|store| store.sequence() == 0);
        let command = &envelope.proposal.command;
        self.versions
            .check_command(command, is_store_empty)
            .map_err(|source| ApplyError::Rules { index, source })?;
        Ok((envelope, decoded_len))
    }

    /// Logs that `what` cannot be applied, publishes that as the node's failure, and returns
    /// `error`.
    fn report_failure(&self, what: &str, error: io::Error) -> io::Error {
        let why = format!("{what}: {}", with_causes(&error));
        error!(failure = %why, "this node cannot go on applying the log");
        self.failure.send_replace(Some(why));
        error
    }

    /// The fingerprint by which the simulator identifies an entry; `None` outside a simulation.
    fn simulator_mark_of(&self, entry: &Entry) -> io::Result<Option<EntryMark>> {
        if !self.buggify.is_watched() {
            return Ok(None);
        }
        Ok(Some(entry_mark(&stored_entry(entry.clone())?)))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        assert!(self.is_replayed, "the stored state is applied before openraft starts");
        Ok((self.last_applied, self.membership.clone()))
    }

    /// Applies a stream of committed entries in batches. An entry that cannot be applied becomes
    /// the node's failure, and stops openraft.
    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<openraft::storage::EntryResponder<TypeConfig>, io::Error>>
            + Unpin
            + OptionalSend,
    {
        let mut batches = entries.ready_chunks(APPLY_BATCH_MAX);
        while let Some(batch) = batches.next().await {
            self.buggify.pause(CrashPoint::BeforeApply).await;
            let batch = batch.into_iter().collect::<io::Result<_>>()?;
            self.apply_batch(batch)
                .await
                .map_err(|error| self.report_failure("a committed entry", error))?;
        }
        Ok(())
    }

    /// Declines while the newest file is a leader's snapshot that is not installed, for example
    /// because that leader was deposed during the transfer. If openraft took the file for the
    /// node's own state, it would ignore that snapshot from every leader, and the node would never
    /// catch up.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let newest = self.storage.snapshot();
        let covered = newest.as_ref().and_then(|info| info.last).map(|last| last.index);
        let is_installed = covered <= self.last_applied.map(|last| last.index);
        (force || is_installed).then_some(SnapshotBuilder(newest))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(self.storage.snapshot())
    }

    /// Replaces the store with a snapshot: this node's own file at a start, or one that was
    /// received from the leader. Then publishes the new state to readers and watches.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        received: SnapshotData,
    ) -> Result<(), io::Error> {
        let (store, removed) = match received {
            // This node's own file, at startup. The storage has already made the log consistent
            // with it, so nothing is purged here.
            SnapshotData::Stored(reader) => {
                let restored = snapshot::restore_with_removed(
                    reader,
                    &self.storage,
                    self.versions,
                    self.store.take_preloaded(),
                )
                .await;
                let (store, removed) =
                    restored.map_err(|error| self.report_failure("the newest snapshot", error))?;
                self.planted_bugs.snapshot_restored();
                (store, removed)
            }
            SnapshotData::Unopened => {
                return Err(io::Error::other("the newest snapshot cannot be opened"));
            }
            // The leader's snapshot, already decoded. `removed` holds the ids of former members,
            // which are never admitted again. The log entries that it replaces are purged.
            SnapshotData::Received { store, removed } => {
                self.planted_bugs.snapshot_received();
                if let Some(last) = &meta.last_log_id {
                    self.storage
                        .purge_for_snapshot(position(last))
                        .await
                        .map_err(io::Error::other)?;
                }
                (*store, removed)
            }
        };
        self.applier.replace(store);
        self.last_applied = meta.last_log_id;
        self.set_membership(meta.last_membership.clone());
        self.store.replace_removed(removed);
        if let Some(last) = &self.last_applied {
            // Members compare their state hashes by log index. The 0 says that no further entries
            // are waiting to be applied.
            self.store.read(|store| self.store.hashes().record(last.index, store, 0));
            self.buggify.note(|| {
                self.store.read(|store| NodeEvent::SnapshotInstalled {
                    index: last.index,
                    sequence: store.sequence(),
                    hash: store.hash(),
                })
            });
            // `leader_id` is the term, and `true` says that a snapshot has replaced the store.
            let batch = self.store.publish(*last.leader_id, last.index, true);
            self.store.feed().publish(batch);
        }
        info!(last_index = meta.last_log_id.map(|last| last.index), "a snapshot was installed");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        snapshot::newest_snapshot(&self.storage).await
    }
}
