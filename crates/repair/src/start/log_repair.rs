//! Gets what a damaged log or snapshot lacks from peers or the archive, before Raft runs (Alagappan
//! et al., "Protocol-Aware Recovery for Consensus-Based Storage", 2018).
//!
//! In *rounds*, the node asks all peers for the *outlines* of their logs: the terms of their
//! entries, and their ends. From those, `proof` derives how far the repaired log must reach at
//! least. The node then tries each log's end that reaches so far, its own first. The entries that
//! lead to that end are known by index and term, so each may come from another peer, or from the
//! archive. A peer's snapshot takes the place of entries that nobody has. The node waits while
//! anybody who may have a copy does not respond.

mod sources;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_consensus::StartError;
use mainstay_peer::{
    connection::handshake::LocalIdentity,
    entry::is_membership,
    log_id::log_order_key,
    message::{KnownMembers, LogOutline, NodePhase},
};
use mainstay_resilience::Backoff;
use mainstay_storage::{
    DamagedDirectory, FileAction, KnownTerms, LogPosition, OpenError, RepairedLog, SurveyOptions,
    TermSpan, keep_first_copy, value_file_id,
};
use mainstay_world::{self as world, Instant, planted};

use crate::{
    copies::{damaged_outline, is_sole_member},
    events::RepairStep,
    known_peers,
    start::{
        StartRepair,
        contacts::{Contacts, Reply},
        log_repair::sources::Gap,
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
    /// Repairs the damaged log or snapshot that has caused `error` with copies from peers or the
    /// archive, however long that takes. Meanwhile this node serves its intact entries to other
    /// starting nodes. `unusable_snapshot` names a snapshot to treat as damaged.
    ///
    /// Returns [`Outcome::Impossible`] if the node has lost its Raft vote, which no peer can
    /// supply.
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
            // This read finds no damage, so the start can simply be tried again.
            Ok(directory) if directory.is_sound() => return Ok(Outcome::Applied),
            Ok(directory) => Arc::new(directory),
            Err(lost_vote) if lost_vote.is_damage() => return Ok(Outcome::Impossible),
            Err(failure) => return Err(failure.into()),
        };
        // The repair cuts off an incomplete last write. The node may have acknowledged it, so it
        // remembers to ask its peers for those entries afterwards.
        self.has_cut_torn_tail |= directory.has_torn_tail();
        let repair = LogRepair::new(self, &directory, self.contacts(&own));
        let log = StartingLog::Damaged(Arc::clone(&directory));
        let repaired = self.while_answering_peers(&own, log, Box::pin(repair.run())).await;
        // Clears the status message that says what the start is waiting for.
        self.options.waiting.send_replace(None);
        if matches!(repaired, Err(StartError::Removed)) {
            self.record_removal().await?;
        }
        repaired.map(|()| Outcome::Applied)
    }

    /// Reads what is intact in the damaged directory. A member that has lost its vote cannot know
    /// what it has promised, so the survey fails. The exception is a sole member with a complete
    /// log, which can have voted for nobody else.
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
        // Only a lost vote makes the survey fail with damage. A node that remembers no peer may be
        // the sole member, so it surveys again without the vote to find out.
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

    /// If a value file has caused `error`, keeps a copy of it. The original is removed once a
    /// peer's snapshot has replaced the snapshot that refers to it.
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
    start: &'a StartRepair,
    directory: &'a DamagedDirectory,
    contacts: Contacts,
    own: LogOutline,
    /// What all responses so far say.
    terms: KnownTerms,
    members: Option<KnownMembers>,
    /// How far the repaired log must reach, so that it has all that this node may have acknowledged.
    least_end: LogOrder,
    /// The replies of the newest round, by address.
    replies: BTreeMap<String, Reply>,
    /// The addresses that were silent in the round before, or could not be asked for entries.
    silent_before: Vec<String>,
    rounds: u64,
    /// The payloads of the fetched entries, by term and index.
    fetched: BTreeMap<(u64, u64), Bytes>,
    fetched_bytes: usize,
    /// A node that lacks more waits for a snapshot.
    fetched_bytes_max: usize,
    /// By the index that the archive was asked for.
    archive_calls: BTreeMap<u64, ArchiveCall>,
    /// By address: when a snapshot from there last failed.
    failed_snapshots: BTreeMap<String, Instant>,
    hopeless: Option<HopelessGap>,
}

/// The last request to the archive for one entry.
struct ArchiveCall {
    ended_at: Instant,
    has_responded: bool,
}

/// A gap that no peer and no archive can fill.
struct HopelessGap {
    first: u64,
    since: Instant,
}

impl<'a> LogRepair<'a> {
    /// Prepares the repair of the log in the damaged `directory`. No peer has been asked yet, so
    /// the known terms and members are those in the outline (summary) of this node's own log.
    fn new(
        start: &'a StartRepair,
        directory: &'a DamagedDirectory,
        mut contacts: Contacts,
    ) -> Self {
        let own = damaged_outline(contacts.identity.node_id, directory);
        own.members.iter().for_each(|members| contacts.add_members(members));
        Self {
            start,
            directory,
            contacts,
            terms: own.terms.clone(),
            members: own.members.clone(),
            // Until peers respond, the repaired log must reach as far as the original may have.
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
            hopeless: None,
        }
    }

    /// Finds copies of all that the directory lacks, however long that takes, and then writes the
    /// repaired log. Each stage is recorded as an event.
    ///
    /// # Errors
    /// [`StartError`]: an entry has no sound copy, this node was removed, or the disk fails.
    async fn run(mut self) -> Result<(), StartError> {
        let damage = self.directory.describe_damage().join("; ");
        self.start.event(RepairStep::Found, &format!("at the start, {damage}"));
        self.start.options.waiting.send_replace(Some(format!("{damage}; this node repairs that")));
        let log = self.find_log(&damage).await?;
        if let Some(log) = log.as_ref().filter(|log| !log.fetched.is_empty()) {
            let text = format!("{} log entries from peers or the archive", log.fetched.len());
            self.start.event(RepairStep::Fetched, &text);
        }
        self.record_kept(&self.directory.repair(log.as_ref()).await?);
        self.start.event(RepairStep::Repaired, "log and snapshot are whole again");
        Ok(())
    }

    /// Asks the peers in rounds until a complete log can be assembled, and returns that log.
    /// Returns `None` if the log on disk can stay, because a snapshot covers whatever it lacks.
    /// `damage` describes the damage, for messages.
    ///
    /// Fails if it is certain that an entry has no copy, or if this node was removed.
    async fn find_log(&mut self, damage: &str) -> Result<Option<RepairedLog>, StartError> {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            // Purged entries exist only in a snapshot, so one is fetched if this node's is lost.
            if let Some(purged) = self.directory.purged() {
                self.fetch_snapshot(purged, purged).await;
            }
            if self.directory.is_log_usable() {
                return Ok(None);
            }
            let gap = match self.assemble_log().await {
                Ok(log) => return Ok(Some(log)),
                Err(gap) => gap,
            };
            if let Some(last) = gap.last
                && self.fetch_snapshot(gap.first, last).await
            {
                continue;
            }
            // It takes two rounds of replies to prove that a shorter log, which may avoid the gap,
            // is safe. So the node neither pauses nor gives up before it has asked twice.
            if self.rounds >= 2 {
                self.check_worth_waiting(damage, &gap)?;
                world::sleep(backoff.advance()).await;
            }
            self.ask_for_outlines().await;
            if self.contacts.is_removed() {
                return Err(StartError::Removed);
            }
        }
    }

    /// Decides whether to keep waiting for the missing entries in `gap`. While a member or the
    /// archive may still supply them, this reports whom the node waits for. Once nobody can, the
    /// gap is hopeless, and this fails after a delay in which other starting members can still copy
    /// entries from this node. `damage` describes the damage, for messages.
    fn check_worth_waiting(&mut self, damage: &str, gap: &Gap) -> Result<(), StartError> {
        let awaited = self.awaited_sources(gap);
        // A gap that begins elsewhere is a new one, so the earlier verdict and its timer are
        // dropped.
        self.hopeless.take_if(|earlier| earlier.first != gap.first);
        if awaited.is_empty() {
            self.hopeless.get_or_insert(HopelessGap { first: gap.first, since: Instant::now() });
        }
        let Some(hopeless) = &self.hopeless else {
            self.report_waiting(damage, gap, &awaited);
            return Ok(());
        };
        // The delay grows with the peers' response time, so that slow members get their turn too.
        let linger = LINGER_MIN.max(2 * self.contacts.slowest_outline());
        if self.other_members().is_empty() || hopeless.since.elapsed() >= linger {
            return Err(self.give_up(damage, gap));
        }
        Ok(())
    }

    /// Runs one round: asks all peers for the outlines of their logs (terms and ends, without
    /// payloads). Updates the known terms and the membership from the replies.
    ///
    /// `least_end` is the position that the repaired log must reach. It is lowered if the replies
    /// prove that a shorter log has every entry that this node may have helped to commit.
    async fn ask_for_outlines(&mut self) {
        let earlier: Vec<_> = self.outlines().cloned().collect();
        let replies = self.contacts.outlines(self.own.term, None).await;
        // Notes who did not respond in the previous round, before its replies are overwritten.
        let silent = replies.keys().filter(|address| self.is_silent(address));
        self.silent_before = silent.cloned().collect();
        self.replies = replies;
        self.rounds += 1;
        let round: Vec<_> = self.outlines().cloned().collect();
        round.iter().for_each(|outline| self.terms.merge(&outline.terms));
        let memberships =
            round.iter().chain([&self.own]).filter_map(|outline| outline.members.clone());
        self.members = KnownMembers::newest(memberships);
        if let Some(members) = &self.members {
            self.contacts.add_members(members);
        }
        let voters = self.members.as_ref().map_or(&[][..], |known| known.membership.voter_sets());
        let proven = least_end(&self.terms, &self.own, voters, &earlier, &round);
        self.least_end = self.least_end.min(proven);
    }

    /// The outlines that peers have sent in the newest round.
    fn outlines(&self) -> impl Iterator<Item = &LogOutline> {
        self.replies.values().filter_map(Reply::outline)
    }

    /// Whether the peer at `address` has not responded in the newest round, or was not asked.
    fn is_silent(&self, address: &str) -> bool {
        matches!(self.replies.get(address), Some(Reply::Silent) | None)
    }

    /// Tries each position at which the repaired log may safely end, best first. Returns the first
    /// such log whose entries are all available. Otherwise the error is the range of missing
    /// entries in the best candidate, or in this node's own log if there is no candidate.
    async fn assemble_log(&mut self) -> Result<RepairedLog, Gap> {
        let mut first_gap = None;
        for end in self.allowed_ends() {
            match self.fetch_log_to(end).await {
                Ok(spans) => return Ok(self.repaired_log(spans)),
                Err(gap) => first_gap = first_gap.or(Some(gap)),
            }
        }
        if let Some(gap) = first_gap {
            return Err(gap);
        }
        // No known log reaches far enough, so what is missing is whatever follows this node's log.
        let own_spans = self.fetch_log_to(self.own.last).await?;
        let first = own_spans.last().map_or(0, |span| span.last + 1);
        Err(Gap { first, last: None })
    }

    /// The positions at which the repaired log may end, best first: the end of this node's own log,
    /// then the ends of the peers' logs and of this node's snapshot in ascending order. `None`
    /// stands for an empty log. Ends below `least_end` are left out, since a log that stops there
    /// could lack a committed entry.
    fn allowed_ends(&self) -> Vec<Option<LogPosition>> {
        let mut ends: Vec<_> = self.outlines().map(|outline| outline.last).collect();
        let snapshot_end = self.directory.covered();
        ends.push(snapshot_end);
        ends.sort_by_key(|end| log_order_key(*end));
        ends.retain(|end| *end != self.own.last);
        ends.insert(0, self.own.last);
        ends.dedup();
        ends.retain(|end| log_order_key(*end) >= self.least_end);
        // As a last resort, one of these logs may be cut off exactly at `least_end`, provided that
        // it has an entry at that position.
        let (term, index) = self.least_end;
        let bound = Some(LogPosition { term, index });
        let includes_bound = |end: &LogPosition| self.terms.term_at(*end, index) == Some(term);
        if !ends.contains(&bound) && ends.iter().flatten().any(includes_bound) {
            ends.push(bound);
        }
        // A deliberate bug for the simulator to catch: it prefers to cut the log off at the damage.
        planted!(self.start.world.buggify, VoteAfterTruncation, {
            let before_damage = self.directory.damage().into_iter().find_map(|range| range.after);
            ends.splice(..0, before_damage.map(Some));
        });
        ends
    }

    /// Fetches the entries that this node lacks between its snapshot and `end`. Returns the log
    /// that ends there as one index range per term, as far back as the terms are known. The error
    /// is the first range of entries that cannot be fetched.
    async fn fetch_log_to(&mut self, end: Option<LogPosition>) -> Result<Vec<TermSpan>, Gap> {
        let snapshot_index = self.directory.covered().map(|covered| covered.index);
        let after_snapshot = snapshot_index.map_or(0, |index| index + 1);
        // An entry can be asked for only by its term, so all terms back to the snapshot are needed.
        loop {
            let Some(end) = self.end_or_snapshot_end(end) else { return Ok(Vec::new()) };
            let spans = self.terms.trace(end);
            let known_from = spans[0].first;
            if known_from <= snapshot_index.unwrap_or(0) {
                self.fetch_entries(&spans, after_snapshot).await?;
                return Ok(spans);
            }
            // Archived entries may reveal earlier terms. If any arrive, the log is traced again.
            let has_received_entries = self.ask_archive(known_from).await;
            if !has_received_entries {
                return Err(self.first_gap_before(known_from, after_snapshot).await);
            }
        }
    }

    /// Returns the first range of entries that this node lacks and cannot fetch.
    ///
    /// The log is needed from the index `after_snapshot` on, but its terms are known only from
    /// `known_from` on. An entry cannot be requested without its term, so the gap lies in between.
    async fn first_gap_before(&mut self, known_from: u64, after_snapshot: u64) -> Gap {
        // This node's own log may supply a prefix of that range. The prefix ends at an intact entry
        // just before some damage. If there are several, the one that reaches furthest back wins.
        let before_damage = self.directory.damage().into_iter().filter_map(|range| range.after);
        let prefix_start = |end: &LogPosition| self.terms.trace(*end)[0].first.max(after_snapshot);
        let prefix_end = before_damage
            .filter(|position| (after_snapshot..known_from).contains(&position.index))
            .min_by_key(prefix_start);
        let prefix = prefix_end.map(|position| self.terms.trace(position)).unwrap_or_default();
        // The prefix may itself lack entries that cannot be fetched. Then that gap is the first.
        if let Err(earlier_gap) = self.fetch_entries(&prefix, after_snapshot).await {
            return earlier_gap;
        }
        // Otherwise the gap lies between the prefix and `known_from`, and has at least one index.
        let last = after_snapshot.max(known_from - 1);
        let first = prefix_end.map_or(after_snapshot, |position| position.index + 1).min(last);
        Gap { first, last: Some(last) }
    }

    /// Returns `end` if the log that ends there continues this node's snapshot, and otherwise the
    /// end of the snapshot. A snapshot is committed, so entries that conflict with it can be
    /// dropped.
    fn end_or_snapshot_end(&self, end: Option<LogPosition>) -> Option<LogPosition> {
        let Some(covered) = self.directory.covered() else { return end };
        let continues_snapshot = |end: &LogPosition| {
            end.index > covered.index
                && end.term >= covered.term
                && self.terms.term_at(*end, covered.index).is_none_or(|term| term == covered.term)
        };
        end.filter(continues_snapshot).or(Some(covered))
    }

    /// Builds the repaired log from `spans`, which has one index range per term. All entries after
    /// the snapshot must be available. Older entries that cannot be kept count as purged. The
    /// fetched entries that belong to this log move into the result, and the others are dropped.
    fn repaired_log(&mut self, mut spans: Vec<TermSpan>) -> RepairedLog {
        let after_snapshot = self.directory.covered().map_or(0, |covered| covered.index + 1);
        let first = self.first_index_to_keep(&spans, after_snapshot);
        let purged = first.checked_sub(1).and_then(|index| {
            let span = spans.iter().find(|span| (span.first..=span.last).contains(&index))?;
            Some(LogPosition { index, term: span.term })
        });
        spans.retain(|span| span.last >= first);
        spans.iter_mut().for_each(|span| span.first = span.first.max(first));
        let mut fetched = std::mem::take(&mut self.fetched);
        let is_in_log = |position| spans.iter().any(|span| span.contains(position));
        fetched.retain(|&(term, index), _payload| is_in_log(LogPosition { index, term }));
        let are_adjacent = spans
            .windows(2)
            .all(|pair| pair[0].last + 1 == pair[1].first && pair[0].term < pair[1].term);
        assert!(are_adjacent, "a repaired log has no gap, and its terms grow: {spans:?}");
        assert!(
            spans.first().is_none_or(|span| span.first <= after_snapshot),
            "it begins within the snapshot or right after it"
        );
        RepairedLog { purged, spans, fetched }
    }

    /// The index at which the repaired log begins. `spans` has the log's index range for each term.
    ///
    /// The log could begin at `after_snapshot`, the first index after the snapshot. But followers
    /// and the archive may need older entries, so it begins as early as it can without a hole. Lost
    /// entries that the snapshot covers are not fetched, so it begins after the last of those.
    fn first_index_to_keep(&self, spans: &[TermSpan], after_snapshot: u64) -> u64 {
        // A log that begins after index 0 must record the term of the preceding entry. So the
        // oldest entry with a known term can only serve as that predecessor.
        let earliest = match spans.first() {
            Some(oldest) if oldest.first > 0 => oldest.first + 1,
            _ => 0,
        };
        let mut first = self.directory.purged().map_or(0, |purged| purged + 1).max(earliest);
        for span in spans.iter().filter(|span| span.first < after_snapshot) {
            let mut rest = TermSpan { last: span.last.min(after_snapshot - 1), ..*span };
            while rest.first <= rest.last {
                let Some(intact) = self.directory.first_sound(rest) else {
                    first = first.max(rest.last + 1);
                    break;
                };
                // The entries before `intact` are lost. A log has no holes, so it begins after
                // them.
                if intact.first > rest.first {
                    first = first.max(intact.first);
                }
                rest.first = intact.last + 1;
            }
        }
        first.min(after_snapshot)
    }

    /// The peer addresses of the other members, or of all contacts if no membership is known.
    fn other_members(&self) -> Vec<&String> {
        match &self.members {
            Some(members) => members.membership.other_addresses(self.own.node_id).collect(),
            None => self.contacts.addresses().collect(),
        }
    }

    /// The sources that are worth waiting for because of `gap`: members that were silent in one of
    /// the last two rounds, members whose snapshot could cover the gap, and an archive that has not
    /// responded.
    fn awaited_sources(&self, gap: &Gap) -> Vec<String> {
        let may_help = |address: &&String| {
            let outline = self.replies.get(*address).and_then(Reply::outline);
            let snapshot_index = outline.and_then(|outline| match outline.phase {
                // A starting peer sends no snapshot yet, but can send one once it runs.
                NodePhase::Starting { covered } => covered,
                running => running.applied(),
            });
            // No snapshot is fetched for a gap whose end is unknown.
            let could_send_snapshot = gap.last.is_some() && snapshot_index >= Some(gap.first);
            self.is_silent(address) || self.silent_before.contains(address) || could_send_snapshot
        };
        let mut awaited: Vec<_> =
            self.other_members().into_iter().filter(may_help).cloned().collect();
        if self.archive_calls.values().any(|call| !call.has_responded) {
            awaited.push("the archive".to_owned());
        }
        awaited
    }

    /// Publishes that the start waits for the `awaited` sources to fill `gap`, and records that as
    /// an event if the message has changed.
    fn report_waiting(&self, damage: &str, gap: &Gap, awaited: &[String]) {
        let text = format!(
            "{damage}; this node neither votes nor serves until it has a copy of {gap}, and waits \
             for {}; see docs/runbook/damaged-data.md",
            awaited.join(", ")
        );
        let previous_text = self.start.options.waiting.send_replace(Some(text.clone()));
        if previous_text.as_ref() != Some(&text) {
            self.start.event(RepairStep::Waiting, &text);
        }
    }

    /// Records that the repair has failed, and returns the error that explains why neither the
    /// members nor the archive can fill `gap`.
    fn give_up(&self, damage: &str, gap: &Gap) -> StartError {
        let is_unable = |address: &&String| matches!(self.replies[*address], Reply::Unable);
        let unable: Vec<_> = self.replies.keys().filter(is_unable).cloned().collect();
        let members = match (self.other_members().is_empty(), unable.is_empty()) {
            (true, _) => "this node knows no other member".to_owned(),
            (false, true) => "no other member has one".to_owned(),
            (false, false) => format!(
                "no other member has one, but {} cannot be asked because of a new directory",
                unable.join(", ")
            ),
        };
        let archive = match self.start.options.archive {
            Some(_) => "the archive cannot supply one",
            None => "there is no archive",
        };
        let report = format!("{damage}. There is no sound copy of {gap}: {members}, and {archive}");
        self.start.event(RepairStep::GaveUp, &report);
        StartError::Unrepaired { report }
    }

    /// Records an event for each of the `names` under which a damaged file is kept.
    fn record_kept(&self, names: &[String]) {
        for name in names {
            self.start.event(RepairStep::Kept, &format!("the damaged file is kept as {name}"));
        }
    }
}
