//! Fetches entries from peers and the archive, and snapshots from peers.

use std::time::Duration;

use mainstay_storage::{LogEntry, TermSpan};
use mainstay_world::{self as world, Instant, with_causes};
use tracing::warn;

use crate::{
    archived_log::ArchivedEntries,
    events::RepairStep,
    start::{contacts::Reply, gap::Gap, log_repair::LogRepair},
};

/// The time limit for the archive, and the pause before it is asked for the same entry again.
const ARCHIVE_DEADLINE: Duration = Duration::from_secs(60);
const ARCHIVE_PAUSE: Duration = Duration::from_secs(2);

/// The pause before a peer whose snapshot has failed is asked for one again.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(1);

impl LogRepair<'_> {
    /// Makes sure that there is a copy of each entry of `spans` from the index `from` on.
    pub(super) async fn fetch_entries(&mut self, spans: &[TermSpan], from: u64) -> Result<(), Gap> {
        for span in spans {
            let mut rest = TermSpan { first: span.first.max(from), ..*span };
            while rest.first <= rest.last {
                if self.fetched.contains_key(&(rest.term, rest.first)) {
                    rest.first += 1;
                    continue;
                }
                let sound = self.directory.first_sound(rest);
                if let Some(sound) = sound.filter(|sound| sound.first == rest.first) {
                    rest.first = sound.last + 1;
                    continue;
                }
                let last = sound.map_or(rest.last, |sound| sound.first - 1);
                if !self.fetch_first(TermSpan { last, ..rest }).await {
                    let mut later = self.fetched.range((rest.term, rest.first)..=(rest.term, last));
                    let last = later.next().map_or(last, |((_term, index), _payload)| index - 1);
                    return Err(Gap { first: rest.first, last: Some(last) });
                }
            }
        }
        Ok(())
    }

    /// Fetches some of the `wanted` entries; returns whether the first is among them.
    async fn fetch_first(&mut self, wanted: TermSpan) -> bool {
        let first = (wanted.term, wanted.first);
        let peers = self.replies.iter().filter(|(_address, reply)| reply.outline().is_some());
        let peers: Vec<String> = peers.map(|(address, _reply)| address.clone()).collect();
        for address in peers {
            let has_room = self.fetched_bytes <= self.fetched_bytes_max;
            let entries =
                if has_room { self.contacts.entries(&address, wanted).await } else { None };
            match entries {
                Some(entries) => entries.into_iter().for_each(|entry| self.keep(entry)),
                // It has not said that it lacks them. Its outline has been used already.
                None if has_room => drop(self.replies.insert(address, Reply::Silent)),
                None => self.silent_before.push(address),
            }
            if self.fetched.contains_key(&first) {
                return true;
            }
        }
        self.ask_archive(wanted.first).await && self.fetched.contains_key(&first)
    }

    /// Takes terms and entries around `index` from the archive, once the peers have been asked.
    /// Returns whether it got any. An index that it has responded to is not asked for again.
    pub(super) async fn ask_archive(&mut self, index: u64) -> bool {
        let Some(archive) = self.options.archive.clone() else { return false };
        let is_due = self.archive_calls.get(&index).is_none_or(|(asked_at, has_responded)| {
            !has_responded && asked_at.elapsed() >= ARCHIVE_PAUSE
        });
        // Without a snapshot the log is needed from its first membership on, which is not archived.
        let is_of_use = self.directory.covered().is_some() || self.directory.purged().is_none();
        if self.rounds == 0 || !is_due || !is_of_use || self.fetched_bytes > self.fetched_bytes_max
        {
            return false;
        }
        let asking = archive.entries_around(self.contacts.identity.cluster_id, index);
        let response = world::timeout(ARCHIVE_DEADLINE, asking).await;
        let response =
            response.unwrap_or_else(|_elapsed| Err(std::io::Error::other("it does not respond")));
        let asked_before = self.archive_calls.insert(index, (Instant::now(), response.is_ok()));
        match &response {
            Ok(_) => self.archive_calls.retain(|_index, (_at, has_responded)| *has_responded),
            Err(why) if asked_before.is_none() => {
                warn!(index, %why, "the archive cannot be asked for a log entry");
            }
            Err(_again) => {}
        }
        let Ok(Some(ArchivedEntries { mut before, entries })) = response else { return false };
        for entry in entries {
            let position = entry.position();
            self.terms.note_after(before, position);
            self.terms.note_committed(position);
            // A leader's first entry is blank. Any other without a payload may be a membership.
            let is_whole = !entry.payload.is_empty() || entry.term > before.term;
            let alone = TermSpan { term: entry.term, first: entry.index, last: entry.index };
            if is_whole && self.directory.first_sound(alone).is_none() {
                self.keep(entry);
            }
            before = position;
        }
        true
    }

    fn keep(&mut self, LogEntry { index, term, payload }: LogEntry) {
        let len = payload.len();
        if self.fetched.insert((term, index), payload).is_none() {
            self.fetched_bytes += len;
        }
    }

    /// Fetches a snapshot that covers the index `least`, and `wanted` if the peer has applied that,
    /// unless this node has one. Returns whether it did.
    pub(super) async fn fetch_snapshot(&mut self, least: u64, wanted: u64) -> bool {
        let directory = self.directory;
        let covering = || directory.covered().filter(|covered| covered.index >= least);
        if covering().is_some() {
            return false;
        }
        let mut peers: Vec<(u64, String)> = Vec::new();
        for (address, reply) in &self.replies {
            let applied = reply.outline().and_then(|outline| outline.phase.applied());
            let has_failed = |at: &Instant| at.elapsed() < SNAPSHOT_PAUSE;
            if !self.failed_snapshots.get(address).is_some_and(has_failed) {
                peers.extend(
                    applied
                        .filter(|applied| *applied >= least)
                        .map(|applied| (applied, address.clone())),
                );
            }
        }
        peers.sort();
        if !peers.is_empty() && self.failed_snapshots.is_empty() {
            match directory.set_snapshots_aside().await {
                Ok(kept) => self.record_kept(&kept),
                Err(error) => self.record(RepairStep::Failed, &with_causes(&error)),
            }
        }
        while let Some((applied, address)) = peers.pop() {
            let fetching = self.contacts.fetch_snapshot(&address, wanted.min(applied), directory);
            let fetched = Box::pin(fetching).await;
            if let Some(covered) = covering() {
                self.terms.note_committed(covered);
                self.fetched.retain(|(_term, index), _payload| *index > covered.index);
                self.fetched_bytes = self.fetched.values().map(|payload| payload.len()).sum();
                let text = format!("a snapshot up to {covered} from {address}");
                self.record(RepairStep::Fetched, &text);
                return true;
            }
            if self.failed_snapshots.insert(address.clone(), Instant::now()).is_none() {
                let why =
                    fetched.map_or_else(|error| with_causes(&error), |()| "it is old".to_owned());
                let text = format!("no snapshot could be fetched from {address}: {why}");
                self.record(RepairStep::Failed, &text);
            }
        }
        false
    }
}
