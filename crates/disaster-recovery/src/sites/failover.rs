//! A standby becomes the primary.
//!
//! A failover has four steps: the decision is replicated, the permit is taken, END is created at
//! the next free number of the chain, and the site opens with a jump of its revision. END is the
//! point of no return; before it, a standby that cannot finish gives the failover up and the permit
//! back. A put that was given up may still create END, so a site that finds an END naming it takes
//! the permit again and opens. In a switchover the primary creates END, and only the last step is
//! left, without the jump.

use std::time::Duration;

use mainstay_kv::{
    Chain, FailoverMode, HighWaterMarks, SiteChange, SiteEvent, SiteEventKind, SiteRole, Store,
    Takeover,
};
use mainstay_storage::{Identity, LogPosition};
use mainstay_world::{self as world, planted};

use crate::{
    Archive, ArchiveError,
    archive::{
        lineage::{chain_after, reachable_in},
        point::{RestorePoint, StoreFingerprint, elapsed_at_most},
        segment::{ChainEnd, ChainEndKind, Segment},
        tail::ChainTail,
    },
    sites::{
        PrimaryLeaseChange, RoleChangeError, SiteReport, SiteStepError, SiteView, Sites,
        replication::StandbyReplicator,
    },
};

/// The time limit for the put of END; it is repeated in the next step.
pub(super) const END_TIMEOUT: Duration = Duration::from_secs(3);

const OTHER_SUCCESSOR: &str = "another site has taken over";

/// The next step of a standby that has applied the whole chain.
pub(super) async fn step(
    sites: &Sites,
    view: &SiteView,
    follower: &mut StandbyReplicator,
) -> Result<(), SiteStepError> {
    assert!(
        view.is_leader && view.site.role == SiteRole::Standby,
        "only a standby's leader fails over"
    );
    let Some(takeover) = view.site.takeover else { return decide(sites, view, follower).await };
    let end = end(view);
    if takeover == Takeover::Forced {
        if has_other_successor(sites, view).await? {
            return abandon(sites, view, OTHER_SUCCESSOR.to_owned()).await;
        }
    } else {
        match take_permit(sites, view, &end, follower).await? {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(why) => return abandon(sites, view, why.to_string()).await,
        }
    }
    planted!(
        sites.options.buggify,
        FailoverWithoutEnd,
        return Box::pin(open(sites, view, &end)).await
    );
    if create_end(sites, view, &end).await? {
        open(sites, view, &end).await?;
    }
    Ok(())
}

/// The step of a forced failover at a standby that cannot reach the end of the chain: it ends the
/// chain after whatever is there, and gives that up.
pub(super) async fn force(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    let (archive, end) = (sites.archive(view.chain.id), end(view));
    let newest = archive.newest_segment(0).await?.unwrap_or(0);
    let tail = readable_tail(&archive, newest).await?;
    match tail.as_ref().and_then(|tail| tail.end.as_ref()) {
        Some(found) if found.successor == end.successor => return open(sites, view, found).await,
        None if !has_other_successor(sites, view).await? => {}
        _ => return abandon(sites, view, OTHER_SUCCESSOR.to_owned()).await,
    }
    let applied = readable_tail(&archive, view.site.next_segment - 1).await?;
    let at = own_point(sites, view, applied.map(|applied| applied.to.position));
    let number = view.site.next_segment.max(newest + 1);
    let segment = ChainTail::end(tail.as_ref(), written_by(view), at, end.clone());
    let segment = Segment { number, unbroken_since: number, ..segment };
    if archive.create_segment(segment.into(), END_TIMEOUT).await?.is_some() {
        open(sites, view, &end).await?;
    }
    Ok(())
}

/// The chain up to the segment `number`; `None` if that is missing or damaged, which a forced
/// failover accepts. A store that does not respond proves neither.
pub(super) async fn readable_tail(
    archive: &Archive,
    number: u64,
) -> Result<Option<ChainTail>, ArchiveError> {
    match archive.segment(number).await {
        Ok(found) => Ok(found.map(|(segment, digest)| ChainTail::of(&segment, digest))),
        Err(ArchiveError::Object { .. } | ArchiveError::Missing { .. }) => Ok(None),
        Err(error @ ArchiveError::Store { .. }) => Err(error),
    }
}

/// Whether a cluster of the pair has begun a chain after this one. That shows a takeover whose
/// END is lost or damaged.
async fn has_other_successor(sites: &Sites, view: &SiteView) -> Result<bool, ArchiveError> {
    sites.archive(view.chain.home).has_chain_after(view.chain.epoch).await
}

/// Opens the site as the primary after an END that was found in the chain.
pub(super) async fn resume(
    sites: &Sites,
    view: &SiteView,
    end: &ChainEnd,
    follower: &mut StandbyReplicator,
) -> Result<(), SiteStepError> {
    planted!(
        sites.options.buggify,
        FailoverNotResumed,
        if end.kind == ChainEndKind::Failover {
            return Err(SiteStepError::Blocked("the chain has ended".to_owned()));
        }
    );
    let needs_permit = end.kind == ChainEndKind::Failover && view.witness.is_some();
    match view.site.takeover {
        None if needs_permit => begin(sites, view).await,
        Some(Takeover::Automatic | Takeover::Requested) if needs_permit => {
            match take_permit(sites, view, end, follower).await? {
                Ok(true) => open(sites, view, end).await,
                Ok(false) => Ok(()),
                Err(why) => Err(SiteStepError::Blocked(format!("the chain has ended, but {why}"))),
            }
        }
        _ => open(sites, view, end).await,
    }
}

/// Gives a failover up; the permit task then gives the permit back.
pub(super) async fn abandon(
    sites: &Sites,
    view: &SiteView,
    why: String,
) -> Result<(), SiteStepError> {
    let event = Some(sites.event(SiteEventKind::FailoverAbandoned, why));
    let mut change = SiteChange { takeover: None, event, ..view.site.change() };
    if let SiteRole::Closed(_) = view.site.role {
        // A cluster that was to replace the primary is fenced again.
        (change.role, change.chain) =
            (SiteRole::Primary, Chain { home: view.chain.home, ..Chain::default() });
    }
    sites.change(change).await
}

async fn begin(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    sites.change(SiteChange { takeover: Some(Takeover::Automatic), ..view.site.change() }).await
}

/// Begins an automatic failover if the permit has expired.
async fn decide(
    sites: &Sites,
    view: &SiteView,
    follower: &mut StandbyReplicator,
) -> Result<(), SiteStepError> {
    let findings = sites.observations();
    if findings.witness_error.is_some() || sites.check_failover(&findings.witness, view).is_err() {
        return Ok(());
    }
    match view.pair.rules.failover.unwrap_or_default() {
        FailoverMode::On => {
            follower.proofs.write(sites, view).await?;
            begin(sites, view).await?;
        }
        FailoverMode::Observe if follower.observed != findings.witness.version => {
            // A primary that lets its permit expire goes on reporting.
            let yields = findings.witness.primary.is_some_and(|last| last.yields);
            let last = view.site.history.last().filter(|_last| yields);
            let detail = "the primary's permit expired; mainstay dr failover takes over".to_owned();
            if last.is_none_or(|last| last.kind != SiteEventKind::WouldFailOver) {
                tracing::warn!(detail, "automatic failover is not on");
                if sites.record(sites.event(SiteEventKind::WouldFailOver, detail)).await {
                    follower.observed = findings.witness.version;
                }
            }
        }
        FailoverMode::Observe | FailoverMode::Off => {}
    }
    Ok(())
}

/// Takes the permit for the next epoch; returns whether this site has it, or why it may not.
///
/// The report is replaced every time, so that no earlier attempt to give the permit back succeeds
/// afterwards.
async fn take_permit(
    sites: &Sites,
    view: &SiteView,
    end: &ChainEnd,
    follower: &mut StandbyReplicator,
) -> Result<Result<bool, RoleChangeError>, SiteStepError> {
    let Some(witness) = &view.witness else { return Ok(Err(RoleChangeError::NoWitness)) };
    let next = chain_after(view.chain, end);
    let state = sites.read_witness(view).await?;
    let last = state.primary.clone().unwrap_or_default();
    let replaces = if state.report_of(end.successor, next.epoch).is_some() {
        last.replaces
    } else {
        if let Err(why) = sites.check_failover(&state, view) {
            return Ok(Err(why));
        }
        if !follower.proofs.has_reached(sites, view, &state).await? {
            return Ok(Ok(false));
        }
        follower.proofs.write(sites, view).await?;
        Some(Box::new(last.clone()))
    };
    // Keep the old primary's time and loss bound, for the event that records the failover.
    let SiteReport { wall_ms, loss_ms_max, .. } = last;
    let (epoch, chain) = (next.epoch, Some(next.id));
    let report = SiteReport { epoch, chain, wall_ms, loss_ms_max, replaces, ..sites.report(view) };
    let permit = PrimaryLeaseChange::Take(view.permit_ttl());
    Ok(Ok(witness.report_primary(view.chain.home, state.version, report, permit).await?))
}

fn end(view: &SiteView) -> ChainEnd {
    ChainEnd {
        successor: view.identity.cluster_id,
        successor_epoch: view.chain.epoch + 1,
        wall_ms: world::wall_clock_ms(),
        kind: ChainEndKind::Failover,
    }
}

/// The writer of an END: this node, in the chain that it ends.
pub(super) const fn written_by(view: &SiteView) -> Identity {
    Identity { cluster_id: view.chain.id, epoch: view.chain.epoch, ..view.identity }
}

/// Creates END at the next number; returns false if that is taken.
async fn create_end(sites: &Sites, view: &SiteView, end: &ChainEnd) -> Result<bool, SiteStepError> {
    assert!(view.site.takeover.is_some(), "the decision is replicated before END is created");
    let (archive, next) = (sites.archive(view.chain.id), view.site.next_segment);
    let last = next.saturating_sub(1);
    // The next number is also free if retention has deleted it.
    if let Some(later) = archive.segments_after(last).await?.first() {
        let is_gone = *later > next && archive.segment(next).await?.is_none();
        return if is_gone {
            Err(SiteStepError::Blocked(format!("segment {next} is gone")))
        } else {
            Ok(false)
        };
    }
    let tail =
        archive.segment(last).await?.map(|(segment, digest)| ChainTail::of(&segment, digest));
    let at = own_point(sites, view, tail.as_ref().map(|tail| tail.to.position));
    if tail.as_ref().map_or(last > 0, |tail| tail.to.sequence > at.sequence) {
        let missing = ArchiveError::Missing { name: archive.names().segment(last) };
        return Err(SiteStepError::Blocked(format!(
            "{missing}, or is not the one that was applied"
        )));
    }
    let segment = ChainTail::end(tail.as_ref(), written_by(view), at, end.clone());
    Ok(archive.create_segment(segment.into(), END_TIMEOUT).await?.is_some())
}

/// The state of this standby, whose last segment ends with the entry `applied`.
fn own_point(sites: &Sites, view: &SiteView, applied: Option<LogPosition>) -> RestorePoint {
    // A base can be ahead of the segments.
    let of_base = view.site.base.map(|base| LogPosition { index: base.index, term: base.term });
    let known = applied.into_iter().chain(of_base);
    sites.consensus().read(|store| RestorePoint {
        position: known.max_by_key(|at| at.index).unwrap_or(LogPosition { index: 0, term: 0 }),
        sequence: store.sequence(),
        wall_ms: store.wall_ms(),
        state: Some(StoreFingerprint { revision: store.revision(), hash: store.hash() }),
    })
}

async fn open(sites: &Sites, view: &SiteView, end: &ChainEnd) -> Result<(), SiteStepError> {
    let (revision, written_ms) =
        (sites.consensus().read(Store::revision), sites.consensus().read(Store::wall_ms));
    let since = |wall_ms| world::wall_clock_ms().saturating_sub(wall_ms);
    let planned = |kind| SiteEvent {
        rto_ms: Some(since(written_ms)),
        rpo_ms: Some(0),
        ..sites.event(kind, "became the primary; nothing was lost".to_owned())
    };
    let last = sites.observations().witness.primary;
    let event = match end.kind {
        ChainEndKind::Switchover => planned(SiteEventKind::Switchover),
        ChainEndKind::Drill => planned(SiteEventKind::SwitchoverDrill),
        ChainEndKind::Failover => {
            let (why, is_checked) = match view.site.takeover {
                Some(Takeover::Forced) | None => ("an operator forced it", false),
                Some(Takeover::Requested) => ("an operator asked for it", true),
                Some(Takeover::Automatic) => ("the primary's permit expired", true),
            };
            let detail = format!("took over with all writes up to revision {revision}: {why}");
            let bound = last.as_ref().and_then(|last| last.loss_ms_max);
            // A primary that yields reports until the end, so since when it refused writes is unknown.
            let had_yielded = |last: &SiteReport| last.replaces.as_deref().unwrap_or(last).yields;
            SiteEvent {
                rto_ms: last
                    .as_ref()
                    .filter(|last| !had_yielded(last))
                    .map(|last| since(last.wall_ms.max(written_ms))),
                // Only an RPO of zero is certain; the size of any loss is known only to the old
                // primary.
                rpo_ms: bound.filter(|bound| *bound == 0 && is_checked),
                ..sites.event(SiteEventKind::Failover, detail)
            }
        }
    };
    let reported = HighWaterMarks { sequence: 0, revision: last.map_or(0, |last| last.revision) };
    open_above(sites, view, end, reported, event).await
}

/// Makes the site the primary after `end`. After a failover, it begins above everything that the old
/// primary can have used since it had `reached`, or this site's own state.
pub(super) async fn open_above(
    sites: &Sites,
    view: &SiteView,
    end: &ChainEnd,
    reached: HighWaterMarks,
    event: SiteEvent,
) -> Result<(), SiteStepError> {
    assert_ne!(view.site.role, SiteRole::Primary, "a site opens once for each END");
    let (own, written_ms) =
        sites.consensus().read(|store| (store.high_water_marks(), store.wall_ms()));
    let elapsed_ms = elapsed_at_most(written_ms, world::wall_clock_ms());
    let mut jumps = end.kind == ChainEndKind::Failover;
    planted!(sites.options.buggify, FailoverWithoutJump, jumps = false);
    let chain = chain_after(view.chain, end);
    let change = SiteChange {
        role: SiteRole::Primary,
        chain,
        takeover: None,
        jump_above: jumps.then(|| reachable_in(own.max(reached), elapsed_ms)),
        event: Some(SiteEvent { epoch: chain.epoch, ..event }),
        ..view.site.change()
    };
    sites.change(change).await
}
