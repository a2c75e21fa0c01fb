//! The steps that change something: the site, the report at the witness, or the chain.

use std::time::Duration;

use mainstay_kv::{
    Chain, HighWaterMarks, PAIR_FORMAT, SiteChange, SiteEvent, SiteEventKind, Store, Takeover,
};
use mainstay_site_roles::{
    ChainEnd, ChainEndKind, Change, Claim, EndPut, Event, Fact, Obstacle, Phase,
    PrimaryLeaseChange, REPLACEMENT_EPOCHS, SiteReport,
};
use mainstay_storage::{Identity, LogPosition};
use mainstay_world::{self as world, ObjectErrorKind, planted};

use crate::{
    ArchiveError, TimeLines,
    archive::{
        lineage::reachable_in,
        point::{RestorePoint, elapsed_at_most},
        rules_record::Heir,
        segment::{ChainTail, Segment},
        succession_record::SuccessionRecord,
    },
    sites::{SiteStepError, deadline::ORDER_VALID_FOR, decision::Decision, lost_writes},
};

/// The time limit for the put of END; it is repeated in the next step.
const END_TIMEOUT: Duration = Duration::from_secs(3);

/// Where an END marker goes in its chain.
struct EndPlace {
    /// The segment before it, if that can be read.
    previous: Option<ChainTail>,
    /// The last point of the chain that the next primary keeps.
    at: RestorePoint,
}

impl Decision<'_> {
    /// Commits a change of the site's phase, and returns the event that it adds to the history. If
    /// a failover makes the site the primary, its revision also jumps above all that the old
    /// primary may have used (`jump_above`).
    pub(super) async fn store_change(
        &self,
        change: &Change,
    ) -> Result<Option<SiteEvent>, SiteStepError> {
        let view = &self.view;
        let event = match &change.event {
            Some(event) => self.describe(event).await?,
            None => None,
        };
        // The event belongs to the later of the epochs before and after the change.
        let event =
            event.map(|event| SiteEvent { epoch: event.epoch.max(change.chain.epoch), ..event });
        let jump_above = match change.event {
            Some(Event::Opened(end)) if end.kind == ChainEndKind::Failover => {
                self.old_primary_upper_bound()
            }
            _ => None,
        };
        let stored = SiteChange {
            role: change.phase.role(),
            // An unchanged chain keeps its stored form, which is the id 0 for a cluster's first one.
            chain: if change.chain == view.chain { view.site.chain } else { change.chain },
            takeover: change.phase.takeover(),
            jump_above,
            event: event.clone(),
            ..view.site.change()
        };
        if view.phase == Phase::Replacing && change.phase == Phase::Primary {
            self.open_as_replacement(stored).await?;
        } else {
            self.sites.change(stored).await?;
        }
        Ok(event)
    }

    /// Commits the `change` by which a new cluster, such as a restored one, replaces the primary of
    /// a pair of sites and takes writes with its own state. It skips every revision that the pair
    /// can have used, inherits the pair's settings, and uploads a base backup of its state, which
    /// the other site needs in order to follow it.
    async fn open_as_replacement(&self, mut change: SiteChange) -> Result<(), SiteStepError> {
        let archiver = &self.sites.archiver().shared;
        let Chain { id, epoch, home } = change.chain;
        // This handle retries failed calls: the old primary is shut out already, so no site takes
        // writes until this succeeds.
        let archive = archiver.archive(id);
        // The highest numbers that any cluster in this object store can have used by now.
        let time_lines = TimeLines::read(&archive).await?;
        let highest_used = time_lines.used_numbers(time_lines.containing(home)).reachable_now();
        change.jump_above = change.jump_above.map(|own| own.max(highest_used));
        // A cluster that was not made from old data keeps none of the pair's writes.
        let origin = self.sites.replica().read(|store| store.origin().copied()).unwrap_or_default();
        let record = SuccessionRecord {
            home,
            chain: id,
            time_line: time_lines.containing(home).map_or(home, |line| line.id),
            first_sequence: highest_used.sequence,
            kept_sequence: origin.kept_sequence,
        };
        record.write(&archive).await?;
        if let Some(record) = &self.sites.observations().recorded_rules {
            self.sites.put_in_force(record, Heir::Replacement);
        }
        let written_by = Identity { cluster_id: id, epoch, ..self.view.identity };
        // The snapshot is taken now, before the first write, and is uploaded in the background.
        let upload = archiver.prepare_initial_base(&self.sites.archive(id), written_by).await;
        self.sites.change(change).await?;
        #[expect(clippy::disallowed_methods, reason = "a task for one upload")]
        world::spawn(upload);
        Ok(())
    }

    /// The old primary's last status report to the witness, as seen by the site that takes over
    /// from it. A standby that fails over overwrites that report with its own, and keeps the old
    /// one in the field `replaces`.
    fn replaced_report(&self) -> Option<SiteReport> {
        let report = match self.facts.read.witness.known() {
            Some(witness) => witness.primary.clone()?,
            None => self.sites.observations().witness.primary?,
        };
        Some(report.replaces.as_deref().unwrap_or(&report).clone())
    }

    /// The point at which the newest segment that this decision has read ends; the origin without one.
    fn end_of_tail(&self) -> RestorePoint {
        self.tail.as_ref().map_or(RestorePoint::BEFORE_ALL, |tail| tail.to)
    }

    /// An upper bound on the revision and the sequence (the count of applied commands) that the old
    /// primary can have reached before a failover. The new primary continues above it, so that no
    /// number is used twice. It is the highest that this site, the archive or the witness knows,
    /// plus all that could have been written since. `None` only with a bug that the simulator
    /// plants.
    fn old_primary_upper_bound(&self) -> Option<HighWaterMarks> {
        planted!(self.sites.options.buggify, FailoverWithoutJump, return None);
        let (own, last_write_ms) =
            self.sites.replica().read(|store| (store.high_water_marks(), store.wall_ms()));
        let archive_end = self.end_of_tail();
        // If the archive does not record the revision at its end, the sequence stands in for it.
        let archived = archive_end.state.map_or(archive_end.sequence, |state| state.revision);
        let reported = self.replaced_report().map_or(0, |report| report.revision);
        let old_primary =
            HighWaterMarks { sequence: archive_end.sequence, revision: archived.max(reported) };
        let highest_known = own.max(old_primary);
        let elapsed_ms = elapsed_at_most(last_write_ms, world::wall_clock_ms());
        Some(reachable_in(highest_known, elapsed_ms))
    }

    /// If `change` makes this site the primary: when the outage of writes began, in milliseconds
    /// since 1970, for measuring the recovery time (RTO). It errs on the early side, and is `None`
    /// if it is unknown.
    pub(super) fn outage_began_ms(&self, change: &Change) -> Option<u64> {
        let last_write_ms = self.sites.replica().read(Store::wall_ms);
        match &change.event {
            // A new cluster that replaces the primary by force has never followed it, so this
            // cluster's last write says nothing about the outage.
            _ if self.view.phase == Phase::Replacing => None,
            Some(Event::Opened(end)) if end.kind == ChainEndKind::Failover => {
                // The old primary still took writes when it last reported to the witness, unless it
                // was deliberately letting its lease there expire (`yields`).
                let report = self.replaced_report().filter(|report| !report.yields)?;
                Some(report.wall_ms.max(last_write_ms))
            }
            Some(Event::Opened(_switchover)) => Some(last_write_ms),
            _ => None,
        }
    }

    /// Turns an `event` of the state machine for role changes into an entry for the site's history,
    /// which operators read. `None` if the replicated format in force is too old to store it. For a
    /// primary that another site has replaced (`Deposed`), this also writes the list of its lost
    /// writes to the archive.
    pub(super) async fn describe(&self, event: &Event) -> Result<Option<SiteEvent>, SiteStepError> {
        use SiteEventKind as Kind;

        let sites = self.sites;
        let phase = self.view.phase;
        let lossless = |kind, detail| SiteEvent { rpo_ms: Some(0), ..sites.event(kind, detail) };
        Ok(Some(match event {
            Event::Ordered if self.facts.format < PAIR_FORMAT => return Ok(None),
            Event::Ordered => {
                let seconds = ORDER_VALID_FOR.as_secs();
                let detail = format!("an operator ordered a failover, which has {seconds} s");
                sites.event(Kind::FailoverOrdered, detail)
            }
            Event::Opened(_) if phase == Phase::Replacing => {
                let detail = "replaced the primary by force, with a state of its own".to_owned();
                // The event's revision is the last one kept from the old primary. A cluster that
                // brings its own state guarantees none of those writes, hence 0.
                SiteEvent { revision: 0, ..sites.event(Kind::Failover, detail) }
            }
            Event::Opened(ChainEnd { kind: ChainEndKind::Failover, .. }) => {
                self.describe_failover()
            }
            Event::Opened(end) => {
                let is_drill = end.kind == ChainEndKind::Drill;
                let kind = if is_drill { Kind::SwitchoverDrill } else { Kind::Switchover };
                lossless(kind, "became the primary; nothing was lost".to_owned())
            }
            Event::HandedOver(to) => {
                lossless(Kind::HandedOver, format!("handed over to cluster {to}"))
            }
            Event::Deposed(end) => self.report_lost_writes(end).await?,
            Event::DeposedWithoutEnd(by) => {
                let detail =
                    format!("cluster {by} took over; the archive does not say what it kept");
                sites.event(Kind::Deposed, detail)
            }
            Event::Refill(why) => sites.event(Kind::Fill, why.cause()),
            Event::Abandoned(why) => {
                // For an overdue change, the error that has held it up is the better reason.
                let trouble = sites.observations().error.filter(|_| *why == Obstacle::Overdue);
                let is_failover = phase.takeover().is_some();
                let kind =
                    if is_failover { Kind::FailoverAbandoned } else { Kind::SwitchoverAbandoned };
                sites.event(kind, trouble.unwrap_or_else(|| why.to_string()))
            }
            Event::WouldFailOver => {
                let detail = "the primary's permit expired; mainstay dr failover takes over";
                sites.event(Kind::WouldFailOver, detail.to_owned())
            }
            Event::DrillMissed(why) => {
                sites.event(Kind::DrillMissed, format!("the drill did not switch back: {why}"))
            }
        }))
    }

    /// The history entry of a standby that has become the primary by a failover. It states an RPO only
    /// if that is certainly zero, because only the old primary knows the size of any loss.
    fn describe_failover(&self) -> SiteEvent {
        let (why, is_loss_checked) = match self.view.phase.takeover() {
            Some(Takeover::Forced) | None => ("an operator forced it", false),
            Some(Takeover::Requested) => ("an operator asked for it", true),
            Some(Takeover::Automatic) => ("the primary's permit expired", true),
        };
        let revision = self.sites.replica().read(Store::revision);
        let detail = format!("took over with all writes up to revision {revision}: {why}");
        let loss_ms_max = self.replaced_report().and_then(|report| report.loss_ms_max);
        let rpo_ms = (is_loss_checked && loss_ms_max == Some(0)).then_some(0);
        SiteEvent { rpo_ms, ..self.sites.event(SiteEventKind::Failover, detail) }
    }

    /// At a primary that another site has replaced: writes a list of the writes that the new
    /// primary lacks to the archive, and returns the history entry that sums them up. They are the
    /// writes after `end`, the END marker by which the other site has closed this site's archive.
    async fn report_lost_writes(&self, end: &ChainEnd) -> Result<SiteEvent, SiteStepError> {
        let last_kept = self.end_of_tail();
        let lost = lost_writes::report(self.sites, &self.view, &last_kept).await?;
        let by = end.successor;
        // A standby raises the epoch by one. A larger step means that a new cluster has taken over
        // with its own state. Archived writes may then be lost too, so the RPO is unknown.
        let was_replaced =
            end.ends_history() || end.successor_epoch >= self.view.chain.epoch + REPLACEMENT_EPOCHS;
        let detail = if was_replaced {
            format!(
                "cluster {by} replaced this site with a state of its own, which may lack archived \
                 writes; after the archived ones, {lost}"
            )
        } else {
            format!("cluster {by} took over; {lost}")
        };
        Ok(SiteEvent {
            revision: last_kept.state.map_or(0, |state| state.revision),
            rpo_ms: if was_replaced { None } else { lost.span_ms() },
            ..self.sites.event(SiteEventKind::Deposed, detail)
        })
    }

    /// Announces at the witness that this site takes over in a later epoch, by replacing the
    /// primary's status report there, provided that the report still has the version in `claim`.
    /// The same transaction can take the permit, the primary's lease. Returns whether this site has
    /// taken the permit, and notes that in the decision's facts.
    pub(super) async fn claim(&mut self, claim: Claim) -> Result<bool, SiteStepError> {
        let Claim { version, report, permit } = claim;
        // The state machine has left these fields of its report empty.
        let SiteReport { site, endpoint, term, endpoints, other_endpoints, .. } =
            self.sites.basic_report(&self.view);
        let report = SiteReport { site, endpoint, term, endpoints, other_endpoints, ..report };
        let witness = self.view.witness.as_ref().ok_or(Obstacle::NoWitness)?;
        let is_claimed =
            witness.report_primary(self.view.chain.home, version, report, permit).await?;
        // `Keep` leaves the permit with its holder, to expire.
        self.facts.read.has_permit = is_claimed && permit != PrimaryLeaseChange::Keep;
        Ok(self.facts.read.has_permit)
    }

    /// Closes the old primary's chain of archive segments: creates the END marker `end`, which
    /// names the next primary, as the segment `number`, unless that number is taken. Returns
    /// whether that segment is an END marker now, whoever wrote it. `end_put` tracks whether a
    /// marker may have been sent, even if this call fails or is cancelled.
    pub(super) async fn end_chain(
        &mut self,
        number: u64,
        end: ChainEnd,
        end_put: &mut EndPut,
    ) -> Result<bool, SiteStepError> {
        let view = &self.view;
        assert!(!view.site.is_primary(), "a site that takes writes ends no chain");
        let archive = self.archive();
        // `previous` is the segment before the marker, and `at` the log position at which the chain
        // ends.
        let EndPlace { previous, at } = match (view.phase, view.site.closing_entry()) {
            // In a switchover, the chain ends with the entry by which this site stopped taking
            // writes.
            (Phase::HandingOver(_), Some(closing)) => {
                EndPlace { previous: self.tail.clone(), at: closing.into() }
            }
            // A new cluster that replaces the primary ends the chain after its newest segment.
            (Phase::Replacing, _) => {
                // This record lets other clusters find the chain that this one is about to begin.
                let record = self.sites.archiver().shared.site_record(&view.site, view.identity);
                record.write(&archive).await?;
                EndPlace { previous: self.tail.clone(), at: self.end_of_tail() }
            }
            _taking_over => self.end_place_of_standby(number).await?,
        };
        // Every segment of a chain carries the chain's id and epoch, whichever site writes it.
        let written_by =
            Identity { cluster_id: view.chain.id, epoch: view.chain.epoch, ..view.identity };
        let end = ChainEnd { wall_ms: world::wall_clock_ms(), ..end };
        // If the segment before it could not be read, the marker follows a gap.
        let marker = ChainTail::end(previous.as_ref(), written_by, at, end).numbered(number);
        let (_bytes, digest) = marker.to_bytes();
        let marker_as_tail = ChainTail::of(&marker, digest);
        // This stays false except with a bug that the simulator plants.
        let mut skips_put = false;
        planted!(
            self.sites.options.buggify,
            FailoverWithoutEnd,
            skips_put = !view.site.is_closed()
        );
        let is_created = skips_put || self.put_end(marker, end_put).await?;
        let found = if is_created {
            Some(marker_as_tail)
        } else {
            archive.readable_segment(number).await?
        };
        let tail = self.note_tail(number, found);
        self.facts.read.tail = Fact::Known(tail);
        Ok(tail.end.is_some())
    }

    /// Sends an END `marker`, the archive segment that lets the next primary take writes, to the
    /// object store with a create-only put. Returns false if its segment number is taken.
    ///
    /// A switchover can be undone safely only if no marker can appear, which `end_put` tracks. It
    /// is set to `InDoubt` before the put, so that it is right if this future is dropped, and is
    /// reset only if an error proves that no marker exists.
    async fn put_end(&self, marker: Segment, end_put: &mut EndPut) -> Result<bool, ArchiveError> {
        let archive = self.archive();
        let before = std::mem::replace(end_put, EndPut::InDoubt);
        // An earlier put may have arrived, so no error from this one can prove that there is no
        // marker.
        if before != EndPut::NotSent {
            return Ok(archive.create_segment(marker.into(), END_TIMEOUT).await?.is_some());
        }
        // This is the first put that can arrive. It is sent as a single request (unhedged), so that
        // a definite error proves that no marker exists.
        let time_limit = self.sites.with_store_calls(END_TIMEOUT, 4);
        match archive.create_segment_unhedged(&marker, time_limit).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind == ObjectErrorKind::AlreadyExists => Ok(false),
            Err(error) => {
                *end_put = match error.kind {
                    // Nothing was written, and a retry would be rejected too.
                    ObjectErrorKind::Refused => EndPut::GivenUp,
                    // Nothing was written, and a retry may succeed.
                    ObjectErrorKind::Temporary => EndPut::NotSent,
                    _ => EndPut::InDoubt,
                };
                Err(archive.store_error(error))
            }
        }
    }

    /// For a standby that fails over: prepares the END marker, which closes the old primary's
    /// archive as the segment `number`. Returns the segment before the marker, and the state that
    /// the standby has applied.
    ///
    /// Fails if the segment that the standby applied last is gone from the archive, or holds more
    /// than was applied. A forced failover skips that check.
    async fn end_place_of_standby(&self, number: u64) -> Result<EndPlace, SiteStepError> {
        let archive = self.archive();
        let site = &self.view.site;
        let last_number = site.next_segment - 1;
        let last_applied = archive.readable_segment(last_number).await?;
        // The standby is at the end of that segment, or at its base backup if that is later.
        let segment_end = last_applied.as_ref().map(|segment| segment.to.position);
        let base_end = site.base.map(|base| LogPosition { index: base.index, term: base.term });
        let position = segment_end.into_iter().chain(base_end).max_by_key(|end| end.index);
        let position = position.unwrap_or(RestorePoint::BEFORE_ALL.position);
        let at = self.sites.replica().read(|store| RestorePoint::of_store(store, position));
        let matches_archive = match &last_applied {
            Some(segment) => segment.to.sequence <= at.sequence,
            // Segments are numbered from 1, so 0 means that there is no segment to be found.
            None => last_number == 0,
        };
        if !matches_archive && site.takeover != Some(Takeover::Forced) {
            let missing = archive.missing_segment(last_number);
            return Err(SiteStepError::Blocked(format!(
                "{missing}, or is not the one that was applied"
            )));
        }
        // A forced failover may skip segments that it cannot apply. The marker then follows the
        // newest segment in the archive.
        let previous = if number == site.next_segment { last_applied } else { self.tail.clone() };
        Ok(EndPlace { previous, at })
    }
}
