//! The steps that change something: the site, the report at the witness, or the chain.

use std::time::Duration;

use mainstay_kv::{
    HighWaterMarks, PAIR_FORMAT, SiteChange, SiteEvent, SiteEventKind, Store, Takeover,
};
use mainstay_roles::{
    ChainEnd, ChainEndKind, Change, Claim, EndPut, Event, Fact, Obstacle, Phase,
    PrimaryLeaseChange, REPLACEMENT_EPOCHS, SiteReport,
};
use mainstay_storage::{Identity, LogPosition};
use mainstay_world::{self as world, ObjectErrorKind, planted};

use crate::{
    ArchiveError,
    archive::{
        lineage::reachable_in,
        point::{RestorePoint, StoreFingerprint, elapsed_at_most},
        rules_record::Heir,
        segment::Segment,
        tail::ChainTail,
    },
    sites::{
        SiteStepError,
        deadline::ORDER_VALID_FOR,
        decision::{Decision, readable_segment},
        inheritance, lost_writes,
    },
};

/// The time limit for the put of END; it is repeated in the next step.
const END_TIMEOUT: Duration = Duration::from_secs(3);

const NOTHING: RestorePoint = RestorePoint {
    position: LogPosition { index: 0, term: 0 },
    sequence: 0,
    wall_ms: 0,
    state: None,
};

impl Decision<'_> {
    /// Stores a change, and returns the event that the history has got.
    pub(super) async fn change(&self, change: &Change) -> Result<Option<SiteEvent>, SiteStepError> {
        let (sites, view) = (self.sites, &self.view);
        // The first chain of a cluster is not stored.
        let chain = if change.chain == view.chain { view.site.chain } else { change.chain };
        let event = match &change.event {
            Some(event) => self.describe(event).await?,
            None => None,
        };
        // A cluster that is fenced again stores no epoch, and an order has not begun the next one.
        let event = event.map(|it| SiteEvent { epoch: it.epoch.max(change.chain.epoch), ..it });
        let mut jump_above = match change.event {
            Some(Event::Opened(end)) if end.kind == ChainEndKind::Failover => self.numbers_used(),
            _ => None,
        };
        let replaces_primary = (view.phase, change.phase) == (Phase::Replacing, Phase::Primary);
        if replaces_primary {
            // With retries, because the old primary is closed already.
            let archive = sites.archiver().shared.archive(chain.id);
            let archived = inheritance::findings(&archive, chain.home).await?.used.reachable_now();
            jump_above = jump_above.map(|own| own.max(archived));
            sites.observations().recorded_rules.iter().for_each(|record| {
                sites.put_in_force(record, Heir::Replacement);
            });
        }
        let (role, takeover) = (change.phase.role(), change.phase.takeover());
        let stored = SiteChange {
            role,
            chain,
            takeover,
            jump_above,
            event: event.clone(),
            ..view.site.change()
        };
        let mut upload = None;
        if replaces_primary {
            let written_by = Identity { cluster_id: chain.id, epoch: chain.epoch, ..view.identity };
            let bases = &sites.archiver().shared.bases;
            upload = Some(bases.prepare_initial(&sites.archive(chain.id), written_by).await);
        }
        sites.change(stored).await?;
        #[expect(clippy::disallowed_methods, reason = "a task for one upload")]
        upload.map(world::spawn);
        Ok(event)
    }

    /// The last report of the primary that this site replaces.
    fn replaced_report(&self) -> Option<SiteReport> {
        let seen = || self.sites.observations().witness;
        let last = self.facts.read.witness.known().cloned().unwrap_or_else(seen).primary?;
        Some(last.replaces.clone().map_or(last, |before| *before))
    }

    /// The highest numbers that the old primary can have used.
    fn numbers_used(&self) -> Option<HighWaterMarks> {
        planted!(self.sites.options.buggify, FailoverWithoutJump, return None);
        let (own, written_ms) =
            self.sites.consensus().read(|store| (store.high_water_marks(), store.wall_ms()));
        let end = self.tail.as_ref().map_or(NOTHING, |tail| tail.to);
        let archived = end.state.map_or(end.sequence, |state| state.revision);
        let reported = self.replaced_report().map_or(0, |last| last.revision);
        let reached = HighWaterMarks { sequence: end.sequence, revision: archived.max(reported) };
        Some(reachable_in(own.max(reached), elapsed_at_most(written_ms, world::wall_clock_ms())))
    }

    /// When the last write was acknowledged before this site opens by `change`, in milliseconds since
    /// 1970; never later than it was.
    pub(super) fn outage_began_ms(&self, change: &Change) -> Option<u64> {
        let written_ms = self.sites.consensus().read(Store::wall_ms);
        match (self.view.phase, &change.event) {
            (Phase::Replacing, _) => None,
            (_, Some(Event::Opened(end))) if end.kind == ChainEndKind::Failover => {
                // A primary that yields reports although it refuses writes.
                let last = self.replaced_report().filter(|last| !last.yields)?;
                Some(last.wall_ms.max(written_ms))
            }
            (_, Some(Event::Opened(_planned))) => Some(written_ms),
            _ => None,
        }
    }

    /// The entry of the history for `event`; `None` if the format in force has none.
    pub(super) async fn describe(&self, event: &Event) -> Result<Option<SiteEvent>, SiteStepError> {
        use SiteEventKind as Kind;

        let (sites, phase) = (self.sites, self.view.phase);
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
                // What has held an overdue change up says more than that it is overdue.
                let trouble = sites.observations().error.filter(|_it| *why == Obstacle::Overdue);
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

    fn describe_failover(&self) -> SiteEvent {
        let (why, is_checked) = match self.view.phase.takeover() {
            Some(Takeover::Forced) | None => ("an operator forced it", false),
            Some(Takeover::Requested) => ("an operator asked for it", true),
            Some(Takeover::Automatic) => ("the primary's permit expired", true),
        };
        let revision = self.sites.consensus().read(Store::revision);
        let detail = format!("took over with all writes up to revision {revision}: {why}");
        // Only an RPO of zero is certain; the size of any loss is known only to the old primary.
        let bound = self.replaced_report().and_then(|last| last.loss_ms_max);
        let rpo_ms = bound.filter(|bound| *bound == 0 && is_checked);
        SiteEvent { rpo_ms, ..self.sites.event(SiteEventKind::Failover, detail) }
    }

    async fn report_lost_writes(&self, end: &ChainEnd) -> Result<SiteEvent, SiteStepError> {
        let at = self.tail.as_ref().map_or(NOTHING, |tail| tail.to);
        let (lost, by) = (lost_writes::report(self.sites, &self.view, &at).await?, end.successor);
        let (detail, rpo_ms) = if end.successor_epoch >= self.view.chain.epoch + REPLACEMENT_EPOCHS
        {
            let detail = "replaced this site with a state of its own; earlier writes are only in \
                          the archive";
            (format!("cluster {by} {detail}; after them, {lost}"), None)
        } else {
            (format!("cluster {by} took over; {lost}"), lost.span_ms())
        };
        let revision = at.state.map_or(0, |state| state.revision);
        Ok(SiteEvent { revision, rpo_ms, ..self.sites.event(SiteEventKind::Deposed, detail) })
    }

    /// Makes a claim; returns whether it has taken the permit.
    pub(super) async fn claim(&mut self, claim: Claim) -> Result<bool, SiteStepError> {
        let (Claim { version, report, permit }, own) = (claim, self.sites.report(&self.view));
        let SiteReport { site, endpoint, term, .. } = own;
        let report = SiteReport { site, endpoint, term, ..report };
        let witness = self.view.witness.as_ref().ok_or(Obstacle::NoWitness)?;
        let is_made = witness.report_primary(self.view.chain.home, version, report, permit).await?;
        self.facts.read.has_permit = is_made && permit != PrimaryLeaseChange::Keep;
        Ok(self.facts.read.has_permit)
    }

    /// Creates END; returns whether the segment `number` is an END now. `end_put` says at any moment
    /// whether one may have been sent.
    pub(super) async fn end_chain(
        &mut self,
        (number, end): (u64, ChainEnd),
        end_put: &mut EndPut,
    ) -> Result<bool, SiteStepError> {
        let (archive, view) = (self.archive(), &self.view);
        let (previous, at) = match (view.phase, view.site.closed_at) {
            (Phase::HandingOver(_), Some(closed_at)) => (self.tail.clone(), closed_at.into()),
            (Phase::Replacing, _) => {
                let record = self.sites.archiver().shared.site_record(&view.site, view.identity);
                record.write(&archive).await?;
                (self.tail.clone(), self.tail.as_ref().map_or(NOTHING, |tail| tail.to))
            }
            _taking_over => self.end_of_standby(number).await?,
        };
        let written_by =
            Identity { cluster_id: view.chain.id, epoch: view.chain.epoch, ..view.identity };
        let end = ChainEnd { wall_ms: world::wall_clock_ms(), ..end };
        let mut segment = ChainTail::end(previous.as_ref(), written_by, at, end);
        if segment.number != number {
            (segment.number, segment.unbroken_since) = (number, number);
        }
        let mut found = Some(ChainTail::of(&segment, segment.to_bytes().1));
        let mut is_needed = true;
        planted!(self.sites.options.buggify, FailoverWithoutEnd, is_needed = view.site.is_closed());
        if is_needed && !self.put_end(segment, end_put).await? {
            found = readable_segment(&archive, number).await?;
        }
        let tail = self.note_tail(number, found);
        self.facts.read.tail = Fact::Known(tail);
        Ok(tail.end.is_some())
    }

    /// Returns false if the number is taken.
    async fn put_end(&self, end: Segment, end_put: &mut EndPut) -> Result<bool, ArchiveError> {
        let archive = self.archive();
        if std::mem::replace(end_put, EndPut::InDoubt) != EndPut::NotSent {
            return Ok(archive.create_segment(end.into(), END_TIMEOUT).await?.is_some());
        }
        let deadline = self.sites.with_store_calls(END_TIMEOUT, 4);
        match archive.create_segment_unhedged(&end, deadline).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind == ObjectErrorKind::AlreadyExists => Ok(false),
            Err(error) => {
                *end_put = match error.kind {
                    ObjectErrorKind::Refused => EndPut::GivenUp,
                    ObjectErrorKind::Temporary => EndPut::NotSent,
                    _ => EndPut::InDoubt,
                };
                Err(archive.store_error(error))
            }
        }
    }

    /// The segment before a standby's END at `number`, and the standby's state.
    async fn end_of_standby(
        &self,
        number: u64,
    ) -> Result<(Option<ChainTail>, RestorePoint), SiteStepError> {
        let (archive, site) = (self.archive(), &self.view.site);
        let last = site.next_segment - 1;
        let applied = readable_segment(&archive, last).await?;
        // A base can be ahead of the segments.
        let of_base = site.base.map(|base| LogPosition { index: base.index, term: base.term });
        let known = applied.iter().map(|tail| tail.to.position).chain(of_base);
        let at = self.sites.consensus().read(|store| RestorePoint {
            position: known.max_by_key(|at| at.index).unwrap_or(NOTHING.position),
            sequence: store.sequence(),
            wall_ms: store.wall_ms(),
            state: Some(StoreFingerprint { revision: store.revision(), hash: store.hash() }),
        });
        let is_other = applied.as_ref().map_or(last > 0, |tail| tail.to.sequence > at.sequence);
        if is_other && site.takeover != Some(Takeover::Forced) {
            let missing = ArchiveError::Missing { name: archive.names().segment(last) };
            return Err(SiteStepError::Blocked(format!(
                "{missing}, or is not the one that was applied"
            )));
        }
        Ok((if number == last + 1 { applied } else { self.tail.clone() }, at))
    }
}
