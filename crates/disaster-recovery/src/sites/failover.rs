//! A standby becomes the primary.
//!
//! A failover has four steps: the decision is replicated, the permit is taken, END is created at
//! the next free number of the chain, and the site opens with a jump of its revision. END is the
//! point of no return; before it, a standby that cannot finish gives the failover up and the permit
//! back. A put that was given up may still create END, so a site that finds an END naming it takes
//! the permit again and opens. In a switchover the primary creates END, and only the last step is
//! left, without the jump.

use std::time::Duration;

use mainstay_kv::{Reached, SiteChange, SiteEvent, SiteEventKind, SiteRole, Store, Takeover};
use mainstay_storage::{Identity, LogPosition};
use mainstay_world as world;

use crate::{
    ArchiveError,
    archive::{
        lineage::{chain_after, reachable_in},
        point::{Point, StoreState, elapsed_at_most},
        segment::{End, EndKind, Segment},
        tail::Tail,
    },
    sabotage,
    sites::{
        FailoverMode, Moment, OrderError, PermitChange, SiteReport, Sites, StepError,
        replication::Follower,
    },
};

/// The time limit for the put of END; it is repeated in the next step.
pub(super) const END_DEADLINE: Duration = Duration::from_secs(3);

/// The next step of a standby that has applied the whole chain.
pub(super) async fn step(
    sites: &Sites,
    now: &Moment,
    follower: &mut Follower,
) -> Result<(), StepError> {
    let Some(takeover) = now.site.takeover else { return decide(sites, now, follower).await };
    let end = end(now);
    if takeover != Takeover::Forced {
        match take_permit(sites, now, &end, follower).await? {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(why) => return abandon(sites, now, why.to_string()).await,
        }
    }
    if sabotage::skips_end(&sites.task.buggify) || create_end(sites, now, &end).await? {
        open(sites, now, &end).await?;
    }
    Ok(())
}

/// The step of a forced failover at a standby that cannot reach the end of the chain: it ends the
/// chain after whatever is there, and gives that up.
pub(super) async fn force(sites: &Sites, now: &Moment) -> Result<(), StepError> {
    let (archive, end) = (sites.archive(now.chain.id), end(now));
    let newest = archive.newest_segment(0).await?.unwrap_or(0);
    let tail = archive.segment(newest).await.ok().flatten();
    let tail = tail.map(|(segment, digest)| Tail::of(&segment, digest));
    match tail.as_ref().and_then(|tail| tail.end.as_ref()) {
        Some(found) if found.successor == end.successor => return open(sites, now, found).await,
        Some(_other) => return abandon(sites, now, "another site has taken over".to_owned()).await,
        None => {}
    }
    let applied = archive.segment(now.site.next_segment - 1).await.ok().flatten();
    let at = own_point(sites, now, applied.map(|(segment, _digest)| segment.to.position));
    let number = now.site.next_segment.max(newest + 1);
    let segment = Tail::end(tail.as_ref(), written_by(now), at, end.clone());
    let segment = Segment { number, unbroken_since: number, ..segment };
    if archive.create_segment(segment.into(), END_DEADLINE).await?.is_some() {
        open(sites, now, &end).await?;
    }
    Ok(())
}

/// Opens the site as the primary after an END that was found in the chain.
pub(super) async fn resume(
    sites: &Sites,
    now: &Moment,
    end: &End,
    follower: &mut Follower,
) -> Result<(), StepError> {
    if end.kind == EndKind::Failover && sabotage::forgets_own_end(&sites.task.buggify) {
        return Err(StepError::Blocked("the chain has ended".to_owned()));
    }
    let needs_permit = end.kind == EndKind::Failover && sites.task.witness.is_some();
    match now.site.takeover {
        None if needs_permit => begin(sites, now).await,
        Some(Takeover::Automatic | Takeover::Requested) if needs_permit => {
            match take_permit(sites, now, end, follower).await? {
                Ok(true) => open(sites, now, end).await,
                Ok(false) => Ok(()),
                Err(why) => Err(StepError::Blocked(format!("the chain has ended, but {why}"))),
            }
        }
        _ => open(sites, now, end).await,
    }
}

/// Gives a failover up; the permit task then gives the permit back.
pub(super) async fn abandon(sites: &Sites, now: &Moment, why: String) -> Result<(), StepError> {
    let event = Some(sites.event(SiteEventKind::FailoverAbandoned, why));
    sites.change(SiteChange { takeover: None, event, ..now.site.change() }).await
}

async fn begin(sites: &Sites, now: &Moment) -> Result<(), StepError> {
    sites.change(SiteChange { takeover: Some(Takeover::Automatic), ..now.site.change() }).await
}

/// Begins an automatic failover if the permit has expired.
async fn decide(sites: &Sites, now: &Moment, follower: &mut Follower) -> Result<(), StepError> {
    let findings = sites.findings();
    if findings.witness_trouble.is_some() || sites.check_failover(&findings.witness, now).is_err() {
        return Ok(());
    }
    match sites.task.failover {
        FailoverMode::On => {
            follower.proofs.write(sites, now).await?;
            begin(sites, now).await?;
        }
        FailoverMode::Observe if follower.observed != findings.witness.version => {
            // A primary that lets its permit expire goes on reporting.
            let yields = findings.witness.primary.is_some_and(|last| last.yields);
            let last = now.site.history.last().filter(|_last| yields);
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
    now: &Moment,
    end: &End,
    follower: &mut Follower,
) -> Result<Result<bool, OrderError>, StepError> {
    let Some(witness) = &sites.task.witness else {
        return Err(StepError::Blocked(
            "a failover waits for the permit; start this node with --witness".to_owned(),
        ));
    };
    let next = chain_after(now.chain, end);
    let state = witness.read(now.chain.home).await?;
    sites.findings.send_modify(|findings| findings.witness = state.clone());
    let last = state.primary.clone().unwrap_or_default();
    let replaces = if state.report_of(end.successor, next.epoch).is_some() {
        last.replaces
    } else {
        if let Err(why) = sites.check_failover(&state, now) {
            return Ok(Err(why));
        }
        if !sabotage::skips_proofs(&sites.task.buggify)
            && !follower.proofs.has_reached(sites, now, &state).await?
        {
            return Ok(Ok(false));
        }
        follower.proofs.write(sites, now).await?;
        Some(Box::new(last.clone()))
    };
    // Keep the old primary's time and loss bound, for the event that records the failover.
    let SiteReport { wall_ms, loss_ms_max, .. } = last;
    let (epoch, chain) = (next.epoch, Some(next.id));
    let report = SiteReport { epoch, chain, wall_ms, loss_ms_max, replaces, ..sites.report(now) };
    let permit = PermitChange::Take(sites.task.permit_ttl);
    Ok(Ok(witness.report_primary(now.chain.home, state.version, report, permit).await?))
}

fn end(now: &Moment) -> End {
    End {
        successor: now.identity.cluster_id,
        successor_epoch: now.chain.epoch + 1,
        wall_ms: world::wall_clock_ms(),
        kind: EndKind::Failover,
    }
}

/// The writer of an END: this node, in the chain that it ends.
pub(super) const fn written_by(now: &Moment) -> Identity {
    Identity { cluster_id: now.chain.id, epoch: now.chain.epoch, ..now.identity }
}

/// Creates END at the next number; returns false if that is taken.
async fn create_end(sites: &Sites, now: &Moment, end: &End) -> Result<bool, StepError> {
    let (archive, next) = (sites.archive(now.chain.id), now.site.next_segment);
    let last = next.saturating_sub(1);
    // The next number is also free if retention has deleted it.
    if let Some(later) = archive.segments_after(last).await?.first() {
        let is_gone = *later > next && archive.segment(next).await?.is_none();
        return if is_gone {
            Err(StepError::Blocked(format!("segment {next} is gone")))
        } else {
            Ok(false)
        };
    }
    let tail = archive.segment(last).await?.map(|(segment, digest)| Tail::of(&segment, digest));
    let at = own_point(sites, now, tail.as_ref().map(|tail| tail.to.position));
    if tail.as_ref().map_or(last > 0, |tail| tail.to.sequence > at.sequence) {
        let missing = ArchiveError::Missing { name: archive.names().segment(last) };
        return Err(StepError::Blocked(format!("{missing}, or is not the one that was applied")));
    }
    let segment = Tail::end(tail.as_ref(), written_by(now), at, end.clone());
    Ok(archive.create_segment(segment.into(), END_DEADLINE).await?.is_some())
}

/// The state of this standby, whose last segment ends with the entry `applied`.
fn own_point(sites: &Sites, now: &Moment, applied: Option<LogPosition>) -> Point {
    // A base can be ahead of the segments.
    let of_base = now.site.base.map(|base| LogPosition { index: base.index, term: base.term });
    let known = applied.into_iter().chain(of_base);
    sites.consensus().read(|store| Point {
        position: known.max_by_key(|at| at.index).unwrap_or(LogPosition { index: 0, term: 0 }),
        sequence: store.sequence(),
        wall_ms: store.wall_ms(),
        state: Some(StoreState { revision: store.revision(), hash: store.hash() }),
    })
}

async fn open(sites: &Sites, now: &Moment, end: &End) -> Result<(), StepError> {
    let (revision, written_ms) =
        (sites.consensus().read(Store::revision), sites.consensus().read(Store::wall_ms));
    let since = |wall_ms| world::wall_clock_ms().saturating_sub(wall_ms);
    let planned = |kind| SiteEvent {
        rto_ms: Some(since(written_ms)),
        rpo_ms: Some(0),
        ..sites.event(kind, "became the primary; nothing was lost".to_owned())
    };
    let last = sites.findings().witness.primary;
    let event = match end.kind {
        EndKind::Switchover => planned(SiteEventKind::Switchover),
        EndKind::Drill => planned(SiteEventKind::SwitchoverDrill),
        EndKind::Failover => {
            let (why, is_checked) = match now.site.takeover {
                Some(Takeover::Forced) | None => ("an operator forced it", false),
                Some(Takeover::Requested) => ("an operator asked for it", true),
                Some(Takeover::Automatic) => ("the primary's permit expired", true),
            };
            let detail = format!("took over with all writes up to revision {revision}: {why}");
            let bound = last.as_ref().and_then(|last| last.loss_ms_max);
            SiteEvent {
                rto_ms: last.as_ref().map(|last| since(last.wall_ms.max(written_ms))),
                // Only an RPO of zero is certain; the size of any loss is known only to the old
                // primary.
                rpo_ms: bound.filter(|bound| *bound == 0 && is_checked),
                ..sites.event(SiteEventKind::Failover, detail)
            }
        }
    };
    let reported = Reached { sequence: 0, revision: last.map_or(0, |last| last.revision) };
    open_above(sites, now, end, reported, event).await
}

/// Makes the site the primary after `end`. After a failover, it begins above everything that the old
/// primary can have used since it had `reached`, or this site's own state.
pub(super) async fn open_above(
    sites: &Sites,
    now: &Moment,
    end: &End,
    reached: Reached,
    event: SiteEvent,
) -> Result<(), StepError> {
    let (own, written_ms) = sites.consensus().read(|store| (store.reached(), store.wall_ms()));
    let elapsed_ms = elapsed_at_most(written_ms, world::wall_clock_ms());
    let jumps = end.kind == EndKind::Failover && sabotage::jumps(&sites.task.buggify);
    let chain = chain_after(now.chain, end);
    let change = SiteChange {
        role: SiteRole::Primary,
        chain,
        takeover: None,
        jump_above: jumps.then(|| reachable_in(own.max(reached), elapsed_ms)),
        event: Some(SiteEvent { epoch: chain.epoch, ..event }),
        ..now.site.change()
    };
    sites.change(change).await
}
