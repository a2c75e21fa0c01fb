//! Gets what a damaged log or snapshot lacks from peers or the archive, before Raft runs (Alagappan
//! et al., "Protocol-Aware Recovery for Consensus-Based Storage", 2018).
//!
//! In rounds it asks all peers for the *outlines* of their logs: their terms and their last entries.
//! From those, `proof` derives how far the repaired log must reach at least. It tries each log's end
//! that reaches so far, its own first. The entries that lead to that end are known by index and term,
//! so each may come from another peer, or from the archive. A peer's snapshot takes the place of those
//! that nobody has. It waits while somebody who may have a copy does not respond.

mod sources;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_consensus::StartError;
use mainstay_peer::{
    entry::is_membership,
    handshake::LocalIdentity,
    log_id::log_order_key,
    message::{KnownMembers, LogOutline, NodePhase},
};
use mainstay_storage::{
    DamagedDirectory, FileAction, KnownTerms, LogPosition, OpenError, RepairedLog, SurveyOptions,
    TermSpan, keep_first_copy, value_file_id,
};
use mainstay_world::{self as world, Instant, World, planted};

use crate::{
    copies::{damaged_outline, is_sole_member},
    events::{RepairStep, record_repair_event},
    known_peers,
    start::{
        StartRepair, StartRepairOptions,
        contacts::{Contacts, Reply},
        gap::Gap,
        proof::{LogOrder, least_end},
        remedy::Outcome,
        starting_node::StartingLog,
    },
};

/// The first and the longest pause between two rounds; it doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// How long a node goes on serving its entries once it knows that it cannot start, so that the
/// other members get their responses, too. Slow rounds prolong it.
const LINGER_MIN: Duration = Duration::from_secs(3);

impl StartRepair {
    /// Completes the files that have caused `error`, however long that takes. It is impossible if the
    /// node has lost its vote.
    ///
    /// # Errors
    /// [`StartError`]: an entry has no sound copy, this node was removed, or the disk fails.
    pub async fn fetch_copies(
        &mut self,
        error: &StartError,
        unusable_snapshot: Option<String>,
    ) -> Result<Outcome, StartError> {
        self.keep_value_file(error).await?;
        let own = self.member_identity().await?;
        let directory = match Box::pin(self.survey(&own, unusable_snapshot)).await {
            Ok(directory) if directory.is_sound() => return Ok(Outcome::Applied),
            Ok(directory) => Arc::new(directory),
            Err(lost_vote) if lost_vote.is_damage() => return Ok(Outcome::Impossible),
            Err(failure) => return Err(failure.into()),
        };
        self.has_cut_torn_tail |= directory.has_torn_tail();
        let repair = LogRepair::new(self, &directory, self.contacts(&own));
        let log = StartingLog::Damaged(Arc::clone(&directory));
        let repaired = self.while_answering_peers(&own, log, Box::pin(repair.run())).await;
        self.options.waiting.send_replace(None);
        if matches!(repaired, Err(StartError::Removed)) {
            self.record_removal().await?;
        }
        repaired.map(|()| Outcome::Applied)
    }

    /// Reads what is left. A member that has lost its vote cannot know what it has promised, unless it
    /// is the only one: it has then voted for nobody else, and needs only the whole log.
    pub(super) async fn survey(
        &self,
        own: &LocalIdentity,
        unusable_snapshot: Option<String>,
    ) -> Result<DamagedDirectory, OpenError> {
        let survey = |ignores_lost_vote| {
            let options = SurveyOptions {
                identity: own.owner(),
                storage: self.node.storage.clone(),
                buggify: self.world.buggify.clone(),
                unusable_snapshot: unusable_snapshot.clone(),
                ignores_lost_vote,
                is_notable: is_membership,
            };
            DamagedDirectory::survey(Arc::clone(&self.world.snapshot_disk), options)
        };
        let knows_no_peer = known_peers::load(self.world.history.as_ref()).is_empty();
        let lost_vote = match survey(false).await {
            Err(error) if error.is_damage() && knows_no_peer => error,
            surveyed => return surveyed,
        };
        match survey(true).await {
            Ok(directory)
                if directory.is_log_usable()
                    && !directory.may_lack_later_segments()
                    && is_sole_member(own.node_id, &directory) =>
            {
                Ok(directory)
            }
            Ok(_) | Err(_) => Err(lost_vote),
        }
    }

    /// Keeps a copy of the value file that has caused `error`, if one has: it is removed once a
    /// snapshot from a peer has taken the place of the one that refers to it.
    async fn keep_value_file(&self, error: &StartError) -> Result<(), OpenError> {
        let (StartError::Storage(OpenError::Damaged { file, .. } | OpenError::File { file, .. })
        | StartError::Snapshot { value_file: Some(file), .. }) = error
        else {
            return Ok(());
        };
        if value_file_id(file).is_none() {
            return Ok(());
        }
        let failed =
            |source| OpenError::File { action: FileAction::Copy, file: file.clone(), source };
        keep_first_copy(&self.world.snapshot_disk, file).await.map(drop).map_err(failed)
    }
}

/// The search for what one directory lacks.
struct LogRepair<'a> {
    world: &'a World,
    options: &'a StartRepairOptions,
    directory: &'a DamagedDirectory,
    contacts: Contacts,
    own: LogOutline,
    /// What all responses so far say.
    terms: KnownTerms,
    members: Option<KnownMembers>,
    /// How far the repaired log must reach, so that it has all that this node may have acknowledged.
    least_end: LogOrder,
    /// The newest round by address, and those who were silent in the one before.
    replies: BTreeMap<String, Reply>,
    silent_before: Vec<String>,
    rounds: u64,
    /// Payloads by term and index, and their size.
    fetched: BTreeMap<(u64, u64), Bytes>,
    fetched_bytes: usize,
    /// A node that lacks more waits for a snapshot.
    fetched_bytes_max: usize,
    /// By index: when the archive was asked for it, and whether it responded.
    archive_calls: BTreeMap<u64, (Instant, bool)>,
    /// By address: when a snapshot from there last failed.
    failed_snapshots: BTreeMap<String, Instant>,
}

impl<'a> LogRepair<'a> {
    fn new(
        start: &'a StartRepair,
        directory: &'a DamagedDirectory,
        mut contacts: Contacts,
    ) -> Self {
        let own = damaged_outline(contacts.identity.node_id, directory);
        own.members.iter().for_each(|members| contacts.add_members(members));
        Self {
            world: &start.world,
            options: &start.options,
            directory,
            contacts,
            terms: own.terms.clone(),
            members: own.members.clone(),
            least_end: least_end(&own.terms, &own, &[], &[], &[]),
            own,
            replies: BTreeMap::new(),
            silent_before: Vec::new(),
            rounds: 0,
            fetched: BTreeMap::new(),
            fetched_bytes: 0,
            fetched_bytes_max: start.node.memory.fetched_entry_bytes(),
            archive_calls: BTreeMap::new(),
            failed_snapshots: BTreeMap::new(),
        }
    }

    /// Repairs the directory, however long that takes.
    ///
    /// # Errors
    /// [`StartError`]: an entry has no sound copy, this node was removed, or the disk fails.
    async fn run(mut self) -> Result<(), StartError> {
        let damage = self.directory.describe_damage().join("; ");
        self.record(RepairStep::Found, &format!("at the start, {damage}"));
        self.options.waiting.send_replace(Some(format!("{damage}; this node repairs that")));
        let log = self.find_log(&damage).await?;
        if let Some(log) = log.as_ref().filter(|log| !log.fetched.is_empty()) {
            let text = format!("{} log entries from peers or the archive", log.fetched.len());
            self.record(RepairStep::Fetched, &text);
        }
        self.record_kept(&self.directory.repair(log.as_ref()).await?);
        self.record(RepairStep::Repaired, "log and snapshot are whole again");
        Ok(())
    }

    /// The log to write; `None` if the one on disk can stay.
    async fn find_log(&mut self, damage: &str) -> Result<Option<RepairedLog>, StartError> {
        let mut pause = PAUSE_MIN;
        let mut hopeless = None::<(u64, Instant)>;
        loop {
            // Purged entries are only in a snapshot, so one is fetched if the own is lost.
            if let Some(purged) = self.directory.purged() {
                self.fetch_snapshot(purged, purged).await;
            }
            if self.directory.is_log_usable() {
                return Ok(None);
            }
            let gap = match self.try_ends().await {
                Ok(log) => return Ok(Some(log)),
                Err(gap) => gap,
            };
            if let Some(last) = gap.last
                && self.fetch_snapshot(gap.first, last).await
            {
                continue;
            }
            // `proof` compares two rounds of outlines, so the first one shows no gap to be final.
            if self.rounds >= 2 {
                let awaited = self.awaited(&gap);
                hopeless = hopeless.filter(|(first, _since)| *first == gap.first);
                if awaited.is_empty() {
                    hopeless.get_or_insert((gap.first, Instant::now()));
                }
                let is_alone = self.other_members().is_empty();
                let linger = LINGER_MIN.max(2 * self.contacts.slowest_outline());
                match hopeless {
                    Some((_first, since)) if is_alone || since.elapsed() >= linger => {
                        return Err(self.give_up(damage, &gap));
                    }
                    Some(_) => {}
                    None => self.report_waiting(damage, &gap, &awaited),
                }
                world::sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
            self.ask_for_outlines().await;
            if self.contacts.is_removed() {
                return Err(StartError::Removed);
            }
        }
    }

    async fn ask_for_outlines(&mut self) {
        let earlier: Vec<_> = self.outlines().cloned().collect();
        let replies = self.contacts.outlines(self.own.term, None).await;
        let silent = replies.keys().filter(|address| self.is_silent(address));
        self.silent_before = silent.cloned().collect();
        (self.replies, self.rounds) = (replies, self.rounds + 1);
        let round: Vec<_> = self.outlines().cloned().collect();
        round.iter().for_each(|outline| self.terms.merge(&outline.terms));
        let known = round.iter().chain([&self.own]).filter_map(|outline| outline.members.clone());
        self.members = KnownMembers::newest(known);
        self.members.iter().for_each(|members| self.contacts.add_members(members));
        let voters = self.members.as_ref().map_or(&[][..], |known| known.membership.voter_sets());
        self.least_end =
            self.least_end.min(least_end(&self.terms, &self.own, voters, &earlier, &round));
    }

    fn outlines(&self) -> impl Iterator<Item = &LogOutline> {
        self.replies.values().filter_map(Reply::outline)
    }

    fn is_silent(&self, address: &str) -> bool {
        matches!(self.replies.get(address), Some(Reply::Silent) | None)
    }

    /// The first log with an allowed end that can be completed, or the gap of the preferred one.
    async fn try_ends(&mut self) -> Result<RepairedLog, Gap> {
        let mut ends: Vec<_> = self.outlines().map(|outline| outline.last).collect();
        ends.push(self.directory.covered());
        ends.sort_by_key(|end| log_order_key(*end));
        ends.retain(|end| *end != self.own.last);
        ends.insert(0, self.own.last);
        ends.dedup();
        ends.retain(|end| log_order_key(*end) >= self.least_end);
        // The bound itself comes last, if it is a position in one of these logs.
        let least = LogPosition { term: self.least_end.0, index: self.least_end.1 };
        let is_in = |end: &LogPosition| self.terms.term_at(*end, least.index) == Some(least.term);
        if !ends.contains(&Some(least)) && ends.iter().flatten().any(is_in) {
            ends.push(Some(least));
        }
        planted!(self.world.buggify, VoteAfterTruncation, {
            let before_damage = self.directory.damage().into_iter().find_map(|range| range.after);
            ends.splice(..0, before_damage.map(Some));
        });
        let mut first_gap = None;
        for end in ends {
            match self.complete(end).await {
                Ok(spans) => return Ok(self.repaired_log(spans)),
                Err(gap) => first_gap = first_gap.or(Some(gap)),
            }
        }
        if let Some(gap) = first_gap {
            return Err(gap);
        }
        let before = self.complete(self.own.last).await?;
        let first = before.last().map_or(0, |span| span.last + 1);
        Err(Gap { first, last: None })
    }

    /// Gets the entries from the snapshot to `end`; returns them, with all known ones before.
    async fn complete(&mut self, end: Option<LogPosition>) -> Result<Vec<TermSpan>, Gap> {
        let covered = self.directory.covered();
        let next = covered.map_or(0, |covered| covered.index + 1);
        let spans = loop {
            let Some(end) = self.unless_replaced(end) else { return Ok(Vec::new()) };
            let spans = self.terms.trace(end);
            let known_from = spans[0].first;
            if known_from <= covered.map_or(0, |covered| covered.index) {
                break spans;
            }
            if !self.ask_archive(known_from).await {
                // The entry before is not even known by its term. Report it after all earlier gaps.
                let sound = self.directory.damage().into_iter().filter_map(|range| range.after);
                let sound = sound.filter(|after| (next..known_from).contains(&after.index));
                let sound = sound.min_by_key(|after| self.terms.trace(*after)[0].first.max(next));
                let before = sound.map(|after| self.terms.trace(after)).unwrap_or_default();
                self.fetch_entries(&before, next).await?;
                let last = next.max(known_from - 1);
                let first = sound.map_or(next, |after| after.index + 1).min(last);
                return Err(Gap { first, last: Some(last) });
            }
        };
        self.fetch_entries(&spans, next).await?;
        Ok(spans)
    }

    /// `end`, or the end of the snapshot if the log does not go on from there: what conflicts with
    /// a committed entry will never be committed.
    fn unless_replaced(&self, end: Option<LogPosition>) -> Option<LogPosition> {
        let Some(covered) = self.directory.covered() else { return end };
        let goes_on = |end: &LogPosition| {
            end.index > covered.index
                && end.term >= covered.term
                && self.terms.term_at(*end, covered.index).is_none_or(|term| term == covered.term)
        };
        end.filter(goes_on).or(Some(covered))
    }

    /// The log of complete `spans`. Of what the snapshot covers it keeps the sound entries after the
    /// last gap, for followers and the archive.
    fn repaired_log(&mut self, mut spans: Vec<TermSpan>) -> RepairedLog {
        let next = self.directory.covered().map_or(0, |covered| covered.index + 1);
        // The term of the purge point has to be known.
        let known_from = spans.first().map_or(0, |span| span.first + u64::from(span.first > 0));
        let mut first = self.directory.purged().map_or(0, |purged| purged + 1).max(known_from);
        for span in spans.iter().filter(|span| span.first < next) {
            let mut rest = TermSpan { last: span.last.min(next - 1), ..*span };
            while rest.first <= rest.last {
                let sound = self.directory.first_sound(rest);
                let sound_from = sound.map_or(rest.last + 1, |sound| sound.first);
                if sound_from > rest.first {
                    first = first.max(sound_from);
                }
                rest.first = sound.map_or(rest.last, |sound| sound.last) + 1;
            }
        }
        let first = first.min(next);
        let purged = first.checked_sub(1).and_then(|index| {
            let span = spans.iter().find(|span| (span.first..=span.last).contains(&index))?;
            Some(LogPosition { index, term: span.term })
        });
        spans.retain(|span| span.last >= first);
        spans.iter_mut().for_each(|span| span.first = span.first.max(first));
        let mut fetched = std::mem::take(&mut self.fetched);
        let is_used = |at| spans.iter().any(|span| span.contains(at));
        fetched.retain(|&(term, index), _payload| is_used(LogPosition { index, term }));
        let are_adjacent = spans
            .windows(2)
            .all(|pair| pair[0].last + 1 == pair[1].first && pair[0].term < pair[1].term);
        assert!(are_adjacent, "a repaired log has no gap, and its terms grow: {spans:?}");
        assert!(
            spans.first().is_none_or(|span| span.first <= next),
            "it begins within the snapshot or right after it"
        );
        RepairedLog { purged, spans, fetched }
    }

    /// The addresses of the other members, or all if no membership is known.
    fn other_members(&self) -> Vec<&String> {
        match &self.members {
            Some(members) => members.membership.other_addresses(self.own.node_id).collect(),
            None => self.contacts.addresses().collect(),
        }
    }

    /// Who may still have a copy of the first entry of `gap`, or a proof that it is not needed.
    fn awaited(&self, gap: &Gap) -> Vec<String> {
        let may_help = |address: &&String| {
            let phase =
                self.replies.get(*address).and_then(Reply::outline).map(|outline| outline.phase);
            let covered = match phase {
                Some(NodePhase::Starting { covered }) => covered,
                other => other.and_then(NodePhase::applied),
            };
            self.is_silent(address)
                || self.silent_before.contains(address)
                || gap.last.is_some() && covered >= Some(gap.first)
        };
        let peers = self.other_members().into_iter().filter(may_help).cloned();
        let mut awaited: Vec<_> = peers.collect();
        if self.archive_calls.values().any(|(_asked_at, has_responded)| !has_responded) {
            awaited.push("the archive".to_owned());
        }
        awaited
    }

    fn report_waiting(&self, damage: &str, gap: &Gap, awaited: &[String]) {
        let text = format!(
            "{damage}; this node neither votes nor serves until it has a copy of {gap}, and waits \
             for {}; see docs/runbook/damaged-data.md",
            awaited.join(", ")
        );
        if self.options.waiting.send_replace(Some(text.clone())).as_ref() != Some(&text) {
            self.record(RepairStep::Waiting, &text);
        }
    }

    fn give_up(&self, damage: &str, gap: &Gap) -> StartError {
        let is_unable = |address: &&String| matches!(self.replies[*address], Reply::Unable);
        let unable: Vec<_> = self.replies.keys().filter(is_unable).cloned().collect();
        let members = match (self.other_members().is_empty(), unable.is_empty()) {
            (true, _) => "this node knows no other member".to_owned(),
            (false, true) => "no other member has one".to_owned(),
            (false, false) => format!(
                "no other member has one, but {} cannot be asked because of a new directory or an \
                 older version",
                unable.join(", ")
            ),
        };
        let archive = match self.options.archive {
            Some(_) => "the archive cannot supply one",
            None => "there is no archive",
        };
        let report = format!("{damage}. There is no sound copy of {gap}: {members}, and {archive}");
        self.record(RepairStep::GaveUp, &report);
        StartError::Unrepaired { report }
    }

    fn record_kept(&self, names: &[String]) {
        for name in names {
            self.record(RepairStep::Kept, &format!("the damaged file is kept as {name}"));
        }
    }

    fn record(&self, step: RepairStep, text: &str) {
        record_repair_event(self.world.history.as_ref(), step, text);
    }
}
