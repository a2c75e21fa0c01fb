//! Fetches entries from peers and the archive, and snapshots from peers.

use std::{fmt, time::Duration};

use mainstay_storage::{LogEntry, TermSpan};
use mainstay_world::{self as world, Instant, with_causes};
use tracing::warn;

use crate::{
    events::RepairStep,
    start::{
        ArchivedEntries,
        contacts::Reply,
        log_repair::{ArchiveCall, LogRepair},
    },
};

/// The time limit for the archive, and the pause before it is asked for the same entry again.
const ARCHIVE_DEADLINE: Duration = Duration::from_secs(60);
const ARCHIVE_PAUSE: Duration = Duration::from_secs(2);

/// The pause before a peer whose snapshot has failed is asked for one again.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(1);

/// A peer that can send a snapshot; ordered by how far it has applied the log.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SnapshotSource {
    applied: u64,
    address: String,
}

impl LogRepair<'_> {
    /// Makes sure that this node has each entry of `spans` from the index `from` on, either intact
    /// on its disk or fetched into memory. The error is the first run of entries that no source
    /// supplies.
    pub(super) async fn fetch_entries(&mut self, spans: &[TermSpan], from: u64) -> Result<(), Gap> {
        for span in spans {
            let mut rest = TermSpan { first: span.first.max(from), ..*span };
            while rest.first <= rest.last {
                if self.fetched.contains_key(&(rest.term, rest.first)) {
                    rest.first += 1;
                    continue;
                }
                let intact = self.directory.first_sound(rest);
                if let Some(intact) = intact.filter(|intact| intact.first == rest.first) {
                    rest.first = intact.last + 1;
                    continue;
                }
                let lost =
                    TermSpan { last: intact.map_or(rest.last, |intact| intact.first - 1), ..rest };
                let has_fetched_first_entry = self.fetch_first(lost).await;
                if !has_fetched_first_entry {
                    // The gap ends before the next entry that has been fetched already.
                    let mut later =
                        self.fetched.range((lost.term, lost.first)..=(lost.term, lost.last));
                    let last =
                        later.next().map_or(lost.last, |((_term, index), _payload)| index - 1);
                    return Err(Gap { first: lost.first, last: Some(last) });
                }
            }
        }
        Ok(())
    }

    /// Tries to fetch the first of the `wanted` entries, and returns whether it has arrived. Asks
    /// the responsive peers in turn, and then the archive. Other entries that arrive are kept too.
    async fn fetch_first(&mut self, wanted: TermSpan) -> bool {
        let first = (wanted.term, wanted.first);
        let peers = self.replies.iter().filter(|(_address, reply)| reply.outline().is_some());
        let peers: Vec<String> = peers.map(|(address, _reply)| address.clone()).collect();
        for address in peers {
            // Once the memory limit for fetched entries is exceeded, the peer is not asked. It may
            // still have the entries, so it is noted as silent, like a peer that fails to respond.
            // The repair keeps waiting for silent peers instead of giving up.
            if self.fetched_bytes > self.fetched_bytes_max {
                self.silent_before.push(address);
            } else if let Some(entries) = self.contacts.entries(&address, wanted).await {
                entries.into_iter().for_each(|entry| self.keep(entry));
            } else {
                self.replies.insert(address, Reply::Silent);
            }
            if self.fetched.contains_key(&first) {
                return true;
            }
        }
        self.ask_archive(wanted.first).await && self.fetched.contains_key(&first)
    }

    /// Asks the archive for the entries around `index`, and returns whether it has supplied any.
    /// Returns false without asking if no archive is configured, or a request is of no use now.
    pub(super) async fn ask_archive(&mut self, index: u64) -> bool {
        let Some(archive) = self.start.options.archive.clone() else { return false };
        if !self.may_ask_archive(index) {
            return false;
        }
        let asking = archive.entries_around(self.contacts.identity.cluster_id, index);
        let response = world::timeout(ARCHIVE_DEADLINE, asking).await;
        let response =
            response.unwrap_or_else(|_elapsed| Err(std::io::Error::other("it does not respond")));
        let call = ArchiveCall { ended_at: Instant::now(), has_responded: response.is_ok() };
        let is_first_call = self.archive_calls.insert(index, call).is_none();
        match &response {
            // The archive works again, so earlier failures are no reason to wait for it.
            Ok(_) => self.archive_calls.retain(|_index, call| call.has_responded),
            Err(why) if is_first_call => {
                warn!(index, %why, "the archive cannot be asked for a log entry");
            }
            Err(_again) => {}
        }
        let Ok(Some(archived)) = response else { return false };
        self.keep_archived(archived);
        true
    }

    /// Whether to ask the archive for the entry `index` now. It is asked only after the peers have
    /// been asked once, and only while the fetched entries fit their memory limit. The same index
    /// is requested again only if the archive did not respond, and only after a pause.
    fn may_ask_archive(&self, index: u64) -> bool {
        let is_due = self
            .archive_calls
            .get(&index)
            .is_none_or(|call| !call.has_responded && call.ended_at.elapsed() >= ARCHIVE_PAUSE);
        // A node that has purged entries and has no snapshot would need the whole log again. The
        // archive lacks its beginning, the first membership entry, so it cannot help that node.
        let is_of_use = self.directory.covered().is_some() || self.directory.purged().is_none();
        let has_room = self.fetched_bytes <= self.fetched_bytes_max;
        self.rounds > 0 && is_due && is_of_use && has_room
    }

    /// Learns the terms of committed entries from the archive, and keeps those that this node's
    /// disk lacks. The archive stores memberships without their payload, so those cannot be kept.
    fn keep_archived(&mut self, ArchivedEntries { mut before, entries }: ArchivedEntries) {
        for entry in entries {
            let position = entry.position();
            self.terms.note_after(before, position);
            self.terms.note_committed(position);
            // A leader's first entry is blank. Any other without a payload may be a membership.
            let is_complete = !entry.payload.is_empty() || entry.term > before.term;
            let span = TermSpan { term: entry.term, first: entry.index, last: entry.index };
            if is_complete && self.directory.first_sound(span).is_none() {
                self.keep(entry);
            }
            before = position;
        }
    }

    /// Holds a fetched entry in memory until the repaired log is written, and counts its bytes.
    fn keep(&mut self, LogEntry { index, term, payload }: LogEntry) {
        let len = payload.len();
        if self.fetched.insert((term, index), payload).is_none() {
            self.fetched_bytes += len;
        }
    }

    /// Fetches a snapshot from a peer, trying the most advanced peer first. The snapshot must cover
    /// the index `least`, and should cover `wanted` if the peer has applied that far.
    ///
    /// Returns whether a snapshot was fetched. Does nothing if the local snapshot covers `least`.
    pub(super) async fn fetch_snapshot(&mut self, least: u64, wanted: u64) -> bool {
        let directory = self.directory;
        let sufficient_snapshot = || directory.covered().filter(|covered| covered.index >= least);
        if sufficient_snapshot().is_some() {
            return false;
        }
        let sources = self.snapshot_sources(least);
        let is_first_try = self.failed_snapshots.is_empty();
        // Damaged snapshots are renamed first, so that they are kept for inspection. Otherwise a
        // start would delete them once a new snapshot is stored.
        if !sources.is_empty() && is_first_try {
            match directory.set_snapshots_aside().await {
                Ok(kept) => self.record_kept(&kept),
                Err(error) => self.start.event(RepairStep::Failed, &with_causes(&error)),
            }
        }
        for SnapshotSource { applied, address } in sources {
            let fetching = self.contacts.fetch_snapshot(&address, wanted.min(applied), directory);
            let fetched = Box::pin(fetching).await;
            // Success is judged by the snapshot that is now on disk, since a transfer can succeed
            // and yet deliver one that is too old. Fetched entries that it covers are no longer
            // needed.
            if let Some(covered) = sufficient_snapshot() {
                self.terms.note_committed(covered);
                self.fetched.retain(|(_term, index), _payload| *index > covered.index);
                self.fetched_bytes = self.fetched.values().map(|payload| payload.len()).sum();
                let text = format!("a snapshot up to {covered} from {address}");
                self.start.event(RepairStep::Fetched, &text);
                return true;
            }
            let is_first_failure =
                self.failed_snapshots.insert(address.clone(), Instant::now()).is_none();
            if is_first_failure {
                let why =
                    fetched.map_or_else(|error| with_causes(&error), |()| "it is old".to_owned());
                let text = format!("no snapshot could be fetched from {address}: {why}");
                self.start.event(RepairStep::Failed, &text);
            }
        }
        false
    }

    /// The running peers that have applied the index `least`, most advanced first. A peer whose
    /// snapshot has just failed is left out.
    fn snapshot_sources(&self, least: u64) -> Vec<SnapshotSource> {
        let mut sources = Vec::new();
        for (address, reply) in &self.replies {
            let failed_at = self.failed_snapshots.get(address);
            if failed_at.is_none_or(|failed_at| failed_at.elapsed() >= SNAPSHOT_PAUSE)
                && let Some(applied) = reply.outline().and_then(|outline| outline.phase.applied())
                && applied >= least
            {
                sources.push(SnapshotSource { applied, address: address.clone() });
            }
        }
        sources.sort_by(|one, other| other.cmp(one));
        sources
    }
}

/// The first entries of a log of which no copy was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) first: u64,
    /// `None` if it is not known where the log ended.
    pub(super) last: Option<u64>,
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first;
        match self.last {
            Some(last) if last == first => write!(formatter, "the log entry {first}"),
            Some(last) => write!(formatter, "the log entries {first} to {last}"),
            None => write!(formatter, "the end of the log, from index {first} on"),
        }
    }
}
