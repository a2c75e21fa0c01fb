//! A standby becomes the primary.
//!
//! A failover has four steps: the decision is replicated, the permit is taken, END is created at
//! the next free number of the chain, and the site opens with a jump of its revision. END is the
//! point of no return. A site that finds an END naming it opens, even if the put was given up long
//! ago. In a switchover the primary creates END, and only the last step is left, without the jump.

use std::time::Duration;

use mainstay_kv::{SiteChange, SiteEvent, SiteEventKind, SiteRole, Store, Takeover};
use mainstay_storage::{Identity, LogPosition};
use mainstay_world as world;

use crate::{
    ArchiveError,
    lineage::{chain_after, reachable_in},
    point::{Point, StoreState},
    sabotage,
    segment::{End, EndKind},
    sites::{
        FailoverMode, Moment, SiteReport, Sites, StepError, following::Follower,
        orders::check_failover,
    },
    tail::Tail,
};

/// The time limit for the put of END; it is repeated in the next step.
const END_DEADLINE: Duration = Duration::from_secs(3);

/// The next step of a standby that has applied the whole chain.
pub(super) async fn step(
    sites: &Sites,
    now: &Moment,
    follower: &mut Follower,
) -> Result<(), StepError> {
    let Some(takeover) = now.site.takeover else { return decide(sites, now, follower).await };
    if takeover != Takeover::Forced && !take_permit(sites, now).await? {
        return Ok(());
    }
    let end = End {
        successor: now.identity.cluster_id,
        successor_epoch: now.chain.epoch + 1,
        wall_ms: world::wall_clock_ms(),
        kind: EndKind::Failover,
    };
    if sabotage::skips_end(&sites.task.buggify) || create_end(sites, now, &end).await? {
        open(sites, now, &end).await?;
    }
    Ok(())
}

/// Opens the site as the primary after an END that was found in the chain.
pub(super) async fn resume(sites: &Sites, now: &Moment, end: &End) -> Result<(), StepError> {
    if sabotage::forgets_own_end(&sites.task.buggify, end) {
        return Err(StepError::Blocked("the chain has ended".to_owned()));
    }
    open(sites, now, end).await
}

/// Begins an automatic failover if the permit has expired.
async fn decide(sites: &Sites, now: &Moment, follower: &mut Follower) -> Result<(), StepError> {
    let findings = sites.findings();
    if findings.witness_trouble.is_some()
        || check_failover(&findings.witness, now.chain.epoch).is_err()
    {
        return Ok(());
    }
    match sites.task.failover {
        FailoverMode::On => {
            sites
                .change(SiteChange { takeover: Some(Takeover::Automatic), ..now.site.change() })
                .await?;
        }
        FailoverMode::Observe if follower.observed != findings.witness.version => {
            let detail = "the primary's permit expired; mainstay dr failover takes over".to_owned();
            tracing::warn!(detail, "automatic failover is not on");
            if sites.record(sites.event(SiteEventKind::WouldFailOver, detail)).await {
                follower.observed = findings.witness.version;
            }
        }
        FailoverMode::Observe | FailoverMode::Off => {}
    }
    Ok(())
}

/// Takes the permit for the next epoch, or renews it; returns whether this site has it.
async fn take_permit(sites: &Sites, now: &Moment) -> Result<bool, StepError> {
    let Some(witness) = &sites.task.witness else {
        return Err(StepError::Blocked(
            "a failover waits for the permit; start this node with --witness".to_owned(),
        ));
    };
    let (own, epoch) = (now.identity.cluster_id, now.chain.epoch + 1);
    let state = witness.read(now.chain.home).await?;
    sites.findings.send_modify(|findings| findings.witness = state.clone());
    if let Some(lease) = state.lease_of(own, epoch) {
        return Ok(witness.renew(lease).await?);
    }
    let last = state.primary.clone().unwrap_or_default();
    if (last.cluster_id, last.epoch) != (own, epoch)
        && let Err(why) = check_failover(&state, now.chain.epoch)
    {
        let event = Some(sites.event(SiteEventKind::FailoverAbandoned, why.to_string()));
        sites.change(SiteChange { takeover: None, event, ..now.site.change() }).await?;
        return Ok(false);
    }
    // Keep the old primary's time and loss bound, for the event that records the failover.
    let SiteReport { wall_ms, loss_ms_max, .. } = last;
    let report = SiteReport { epoch, wall_ms, loss_ms_max, ..sites.report(now) };
    Ok(witness.report_primary(now.chain.home, state.version, report, true).await?)
}

/// Creates END at the next number; returns false if that is taken.
async fn create_end(sites: &Sites, now: &Moment, end: &End) -> Result<bool, StepError> {
    let (archive, last) = (sites.archive(now.chain.id), now.site.next_segment.saturating_sub(1));
    // The next number is also free if retention has deleted it.
    if !archive.segments_after(last).await?.is_empty() {
        return Ok(false);
    }
    let tail = archive.segment(last).await?.map(|(segment, digest)| Tail::of(&segment, digest));
    if tail.is_none() && last > 0 {
        return Err(ArchiveError::Missing { name: archive.names().segment(last) }.into());
    }
    // A base can be ahead of the segments.
    let of_base = now.site.base.map(|base| LogPosition { index: base.index, term: base.term });
    let known = tail.iter().map(|tail| tail.to.position).chain(of_base);
    let at = sites.consensus().read(|store| Point {
        position: known.max_by_key(|at| at.index).unwrap_or(LogPosition { index: 0, term: 0 }),
        sequence: store.sequence(),
        wall_ms: store.wall_ms(),
        state: Some(StoreState { revision: store.revision(), hash: store.hash() }),
    });
    let written_by = Identity { cluster_id: now.chain.id, epoch: now.chain.epoch, ..now.identity };
    let segment = Tail::end(tail.as_ref(), written_by, at, end.clone());
    Ok(archive.create_segment(segment.into(), END_DEADLINE).await?.is_some())
}

async fn open(sites: &Sites, now: &Moment, end: &End) -> Result<(), StepError> {
    let (reached, written_ms) =
        (sites.consensus().read(Store::reached), sites.consensus().read(Store::wall_ms));
    let since = |wall_ms| world::wall_clock_ms().saturating_sub(wall_ms);
    let planned = |kind| SiteEvent {
        rto_ms: Some(since(written_ms)),
        rpo_ms: Some(0),
        ..sites.event(kind, "became the primary; nothing was lost".to_owned())
    };
    let event = match end.kind {
        EndKind::Switchover => planned(SiteEventKind::Switchover),
        EndKind::Drill => planned(SiteEventKind::SwitchoverDrill),
        EndKind::Failover => {
            let why = match now.site.takeover {
                Some(Takeover::Forced) => "an operator forced it",
                Some(Takeover::Requested) => "an operator asked for it",
                Some(Takeover::Automatic) | None => "the primary's permit expired",
            };
            let revision = reached.revision;
            let detail = format!("took over with all writes up to revision {revision}: {why}");
            let last = sites.findings().witness.primary;
            SiteEvent {
                rto_ms: last.as_ref().map(|last| since(last.wall_ms.max(written_ms))),
                // Only an RPO of zero is certain; the size of any loss is known only to the old
                // primary.
                rpo_ms: last.and_then(|last| last.loss_ms_max).filter(|bound| *bound == 0),
                ..sites.event(SiteEventKind::Failover, detail)
            }
        }
    };
    let jumps = end.kind == EndKind::Failover && sabotage::jumps(&sites.task.buggify);
    let elapsed_ms = crate::point::elapsed_at_most(written_ms, world::wall_clock_ms());
    let chain = chain_after(now.chain, end);
    let change = SiteChange {
        role: SiteRole::Primary,
        chain,
        takeover: None,
        jump_above: jumps.then(|| reachable_in(reached, elapsed_ms)),
        event: Some(SiteEvent { epoch: chain.epoch, ..event }),
        ..now.site.change()
    };
    sites.change(change).await
}
