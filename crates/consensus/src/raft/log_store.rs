//! openraft's log store on `storage`.
//!
//! An append returns when its entries can be read, and its callback runs after they are synced.
//! Storage refuses a gap between entries. The encoding of an entry is in
//! [`entry`](crate::raft::entry).

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use mainstay_peer::member_record::MemberRecord;
use mainstay_replica::damage::DamageReports;
use mainstay_storage::{LogPosition, Storage};
use mainstay_world::{Buggify, MemberSets, NodeEvent};
use openraft::{
    LogState, Membership, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};

use crate::{
    raft::{
        entry::{entry_mark, entry_of, stored_entry},
        type_config::{
            Entry, EntryPayload, LogId, TypeConfig, Vote, log_id, position, stored_vote, vote,
        },
    },
    write_trace::{LogTraceEvent, WriteRecorder},
};

/// Bytes of entries in one replication request; at least one entry goes whatever its size.
pub(crate) const REPLICATION_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of entries read at once where the caller takes them as a stream.
const STREAM_BYTES_MAX: usize = 4 * 1024 * 1024;

/// openraft's view of the storage.
#[derive(Clone)]
pub(crate) struct LogStore {
    /// Invariants: the term of the vote and the commit index never decrease, a term gets at most
    /// one vote, a vote is durable before it is granted, and no committed entry is truncated.
    storage: Storage,
    buggify: Buggify,
    recorder: Arc<WriteRecorder>,
    damage: DamageReports,
}

impl LogStore {
    pub(crate) fn new(storage: Storage, buggify: Buggify, recorder: Arc<WriteRecorder>) -> Self {
        Self { storage, buggify, recorder, damage: DamageReports::default() }
    }

    /// Reports entries that cannot be read to `damage`.
    pub(crate) fn reporting_to(self, damage: DamageReports) -> Self {
        Self { damage, ..self }
    }

    fn committed_index(&self) -> Option<u64> {
        self.storage.committed().map(|committed| committed.index)
    }

    /// All entries that the log has from `start` up to, but not including, `end`, read in parts of
    /// about `bytes_max` bytes.
    ///
    /// A failed read ends the stream, and is reported as damage. openraft stops on the error; the
    /// damage report makes the node restart and repair the log.
    fn entries(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> impl Stream<Item = io::Result<Entry>> + use<> {
        let parts = stream::try_unfold((self.clone(), start), move |(store, next)| async move {
            if next >= end {
                return io::Result::Ok(None);
            }
            let stored = store.storage.read(next..end, bytes_max).await;
            let stored = stored.inspect_err(|error| store.damage.report_read(error));
            let stored = stored.map_err(io::Error::other)?;
            let entries = stored.into_iter().map(entry_of).collect::<io::Result<Vec<_>>>()?;
            let Some(next) = entries.last().map(|last| last.log_id.index + 1) else {
                return Ok(None);
            };
            Ok(Some((stream::iter(entries).map(Ok), (store, next))))
        });
        parts.try_flatten()
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds(&range);
        // Purged entries may be missing at the beginning.
        let first_kept = self.storage.purged().map_or(0, |purged| purged.index.saturating_add(1));
        self.entries(start.max(first_kept), end, usize::MAX).try_collect().await
    }

    /// Reads the entries for one replication request, up to [`REPLICATION_BYTES_MAX`]. Returns none
    /// if they cannot be read.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        match self.storage.try_read(start..end, REPLICATION_BYTES_MAX).await {
            Ok(stored) => stored.into_iter().map(entry_of).collect(),
            // The entries were purged before the replication stream was told, or they are damaged
            // and their repair will purge them. openraft would stop for good on an error; on an
            // empty result it asks again.
            Err(error) => {
                self.damage.report_read(&error);
                Ok(Vec::new())
            }
        }
    }

    /// Streams the entries in `range`, reading up to [`STREAM_BYTES_MAX`] at a time.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        Box::pin(self.entries(start, end, STREAM_BYTES_MAX))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.storage.vote().map(vote))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let purged = self.storage.purged();
        Ok(LogState {
            last_purged_log_id: purged.map(log_id),
            last_log_id: self.storage.last().or(purged).map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Makes `vote` durable. Panics if it goes back to an earlier term, or is a second vote in the
    /// same term.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = stored_vote(vote);
        if let Some(before) = self.storage.vote() {
            // A committed vote is no second vote: it records who won the term, which may differ
            // from the candidate that this node voted for.
            let is_consistent = vote.node_id == before.node_id || vote.committed;
            assert!(
                vote.term > before.term || (vote.term == before.term && is_consistent),
                "{vote:?} contradicts {before:?}"
            );
        }
        self.storage.save_vote(vote).await.map_err(io::Error::other)?;
        assert_eq!(self.storage.vote(), Some(vote), "a vote is durable before it is granted");
        self.buggify.note(|| NodeEvent::VoteSaved {
            term: vote.term,
            candidate: vote.node_id,
            is_committed: vote.committed,
        });
        Ok(())
    }

    /// Passes the new commit index to the storage. Panics if it is lower than the previous one.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            let before = self.committed_index();
            assert!(before <= Some(committed.index), "{before:?} was committed, now {committed}");
            self.storage.save_committed(position(&committed));
            self.recorder.reached(LogTraceEvent::Committed, committed.index);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.storage.committed().map(log_id))
    }

    /// Hands `entries` to the storage, where they can be read immediately. `callback` is called
    /// once they are synced. Calls of `buggify.note` only inform the simulator.
    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let note_membership = |entry: &Entry| {
            if let EntryPayload::Membership(membership) = &entry.payload {
                let LogPosition { index, term } = position(&entry.log_id);
                self.buggify.note(|| NodeEvent::MembershipAppended {
                    index,
                    term,
                    members: member_sets(membership),
                });
            }
        };
        let entries = entries.into_iter().inspect(note_membership).map(stored_entry);
        let entries = entries.collect::<io::Result<Vec<_>>>()?;
        let last = entries.last().map_or(0, |entry| entry.index);
        for entry in &entries {
            self.buggify.note(|| NodeEvent::Appended(entry_mark(entry)));
        }
        let buggify = self.buggify.clone();
        let recorder = Arc::clone(&self.recorder);
        self.storage.append(
            entries,
            Box::new(move |outcome| {
                if outcome.is_ok() {
                    buggify.note(|| NodeEvent::Flushed { through: last });
                    recorder.reached(LogTraceEvent::Synced, last);
                }
                callback.io_completed(outcome.map_err(io::Error::other));
            }),
        );
        Ok(())
    }

    /// Removes the entries after `last`. Panics if one of them is committed.
    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.buggify
            .note(|| NodeEvent::Truncated { from: last.as_ref().map_or(0, |last| last.index + 1) });
        let last = last.map(|last| last.index);
        let committed = self.committed_index();
        assert!(committed <= last, "the log is cut after {last:?}, {committed:?} is committed");
        self.storage.truncate_after(last).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.buggify.note(|| NodeEvent::Purged { through: upto.index });
        self.storage.purge(position(&upto));
        Ok(())
    }
}

/// The ids of the voters and learners in `membership`, and of the members that were added through
/// etcd's API, which reserves an id for a node. The simulator checks these sets.
fn member_sets(membership: &Membership<u64, MemberRecord>) -> MemberSets {
    let reserved = membership.nodes().filter(|(_id, record)| record.reservation.is_some());
    MemberSets {
        voters: membership.get_joint_config().clone(),
        learners: membership.non_write_voter_ids().collect(),
        reserved: reserved.map(|(id, _record)| *id).collect(),
    }
}

/// The first index of `range`, and the index after its last.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_storage::{Identity, LogEntry, StorageOptions};
    use mainstay_world::{Disk, RealDisk, Scope};

    use super::*;

    /// A log with the entries 6 to 9, of which 7 is committed.
    async fn log_in(directory: &tempfile::TempDir) -> LogStore {
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::start(directory.path(), "log").expect("a thread"));
        let identity = Identity { cluster_id: 1, node_id: 1, epoch: 1 };
        let options = StorageOptions::default();
        let opened = Storage::open(Arc::clone(&disk), disk, identity, options, Buggify::none());
        let (storage, _recovered) = Scope::production().run(opened).await.expect("it opens");
        let entry = |index| LogEntry { index, term: 1, payload: Bytes::new() };
        storage.append((1..=9).map(entry).collect(), Box::new(drop));
        storage.purge(LogPosition { index: 5, term: 1 });
        storage.save_committed(LogPosition { index: 7, term: 1 });
        LogStore::new(storage, Buggify::none(), Arc::default())
    }

    #[tokio::test]
    #[should_panic(expected = "Some(7) is committed")]
    async fn truncating_a_committed_entry_stops_the_node() {
        let directory = tempfile::tempdir().expect("a directory");
        let last = log_id(LogPosition { index: 6, term: 1 });
        drop(log_in(&directory).await.truncate_after(Some(last)).await);
    }

    #[tokio::test]
    #[should_panic(expected = "contradicts")]
    async fn a_second_vote_in_one_term_stops_the_node() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut log = log_in(&directory).await;
        log.save_vote(&Vote::new(2, 5)).await.expect("is saved");
        drop(log.save_vote(&Vote::new(2, 6)).await);
    }

    #[tokio::test]
    async fn reading_purged_entries_omits_them_without_an_error() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut log = log_in(&directory).await;
        let indexes = |entries: Vec<Entry>| -> Vec<u64> {
            entries.iter().map(|entry| entry.log_id.index).collect()
        };
        let rest = log.try_get_log_entries(3..8).await.expect("what is left of them");
        assert_eq!(indexes(rest), [6, 7]);
        // A stream of entries has no gap: it gets nothing, asks again, and ends.
        let next = log.limited_get_log_entries(3, 8).await.expect("nothing yet");
        assert_eq!(indexes(next), [0_u64; 0]);
        let next = log.limited_get_log_entries(6, 8).await.expect("the next ones");
        assert_eq!(indexes(next), [6, 7]);
    }
}
