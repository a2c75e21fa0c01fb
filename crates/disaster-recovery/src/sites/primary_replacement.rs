//! A fenced cluster takes the place of its pair's primary, by force.
//!
//! It has no entry of the pair's chain, only a state of its own. It closes, names that chain, and
//! reports a higher epoch at the witness, which closes the primary for good. When the permit has
//! expired, it ends the chain and opens as in a failover; the other site is filled from it.
//!
//! The epoch rises by two. That outranks a standby that is taking over at the same time, and tells
//! the other site that what the chain holds is not kept.

use std::time::Duration;

use mainstay_kv::{Chain, HighWaterMarks, SiteChange, SiteEvent, SiteEventKind};
use mainstay_storage::{Identity, LogPosition};
use mainstay_world as world;

use crate::{
    archive::{
        lineage::{chain_after, open_chains},
        point::RestorePoint,
        segment::{ChainEnd, ChainEndKind},
        tail::ChainTail,
    },
    sites::{
        PrimaryLeaseChange, SiteReport, SiteStepError, SiteView, Sites, WitnessError, WitnessState,
        failover,
    },
};

/// By how much a replacement raises the epoch.
pub(super) const EPOCH_STEP: u64 = 2;

/// For how long calls to the witness must fail before a replacement goes on without it.
const WITNESS_LOST_AFTER: Duration = Duration::from_secs(5);

/// The response of the witness; `None` if it is lost. A single failed call does not show that.
fn unless_lost(
    sites: &Sites,
    read: Result<WitnessState, WitnessError>,
) -> Result<Option<WitnessState>, WitnessError> {
    let failing_since = sites.observations.borrow().witness_failing_since;
    let is_lost = failing_since.is_some_and(|since| since.elapsed() >= WITNESS_LOST_AFTER);
    read.map(Some).or_else(|error| if is_lost { Ok(None) } else { Err(error) })
}

/// Whether this site's takeover has closed the pair's primary for good, so that it has to be finished.
pub(super) async fn is_final(sites: &Sites, view: &SiteView) -> Result<bool, SiteStepError> {
    let own = view.identity.cluster_id;
    if sites.archive(view.chain.id).end().await?.is_some_and(|(end, _at)| end.successor == own) {
        return Ok(true);
    }
    let Some(witness) = &view.witness else { return Ok(false) };
    let state = unless_lost(sites, witness.read(view.chain.home).await)?;
    let successor = state.as_ref().and_then(|state| state.successor_of(view.chain.epoch));
    Ok(successor.is_some_and(|last| last.cluster_id == own))
}

/// The chain that the pair `home` writes now, as far as witness and archive know.
pub(super) async fn newest_chain(
    sites: &Sites,
    view: &SiteView,
    home: u64,
) -> Result<Chain, SiteStepError> {
    let state = match &view.witness {
        Some(witness) => unless_lost(sites, witness.read(home).await)?,
        None => None,
    };
    let last = state.and_then(|state| state.primary);
    // Its own report is that of an attempt which it has given up.
    let last =
        last.filter(|last| last.cluster_id != view.identity.cluster_id).map(|last| {
            match last.replaces {
                Some(before) => *before,
                None => last,
            }
        });
    let mut id = last.as_ref().and_then(|last| last.chain).unwrap_or(home);
    if last.is_none()
        && sites.archive(id).tail(0).await?.is_none()
        && let [only] = open_chains(&sites.options.archiver.store()).await?[..]
    {
        // The archive was moved after the first chain had ended.
        id = only;
    }
    let archive = sites.archive(id);
    let epoch = match archive.segments_after(0).await?.first() {
        Some(first) => archive.segment(*first).await?.map(|(first, _)| first.written_by.epoch),
        None => None,
    };
    let epoch = epoch.or(last.map(|last| last.epoch)).unwrap_or(view.identity.epoch);
    let mut chain = Chain { id, epoch, home };
    while let Some((end, _at)) = sites.archive(chain.id).end().await?
        && end.successor_epoch > chain.epoch
    {
        chain = chain_after(chain, &end);
    }
    Ok(chain)
}

/// The next step of a closed site that has named the chain that it replaces.
pub(super) async fn step(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    let archive = sites.archive(view.chain.id);
    let tail = archive.tail(0).await?;
    match tail.as_ref().and_then(|tail| Some((tail.end.as_ref()?, tail.to))) {
        Some((end, at)) if end.successor == view.identity.cluster_id => {
            return open(sites, view, end, at).await;
        }
        Some((end, _at)) => {
            let chain = chain_after(view.chain, end);
            return sites.change(SiteChange { chain, ..view.site.change() }).await;
        }
        None => {}
    }
    let end = ChainEnd {
        successor: view.identity.cluster_id,
        successor_epoch: view.chain.epoch + EPOCH_STEP,
        wall_ms: world::wall_clock_ms(),
        kind: ChainEndKind::Failover,
    };
    if !await_permit_expiry(sites, view, &end).await? {
        return Ok(());
    }
    sites.options.archiver.shared.site_record(&view.site, view.identity).write(&archive).await?;
    let nothing = LogPosition { index: 0, term: 0 };
    let nothing = RestorePoint { position: nothing, sequence: 0, wall_ms: 0, state: None };
    let at = tail.as_ref().map_or(nothing, |tail| tail.to);

    let segment = ChainTail::end(tail.as_ref(), failover::written_by(view), at, end);
    // The next step finds it, or whatever has taken its number.
    archive.create_segment(segment.into(), failover::END_TIMEOUT).await?;
    Ok(())
}

/// Reports the new epoch, and returns whether no other site holds the permit. A witness that is
/// lost is not waited for, as in any forced failover.
async fn await_permit_expiry(
    sites: &Sites,
    view: &SiteView,
    end: &ChainEnd,
) -> Result<bool, SiteStepError> {
    let Some(witness) = &view.witness else { return Ok(true) };
    let Some(state) = unless_lost(sites, witness.read(view.chain.home).await)? else {
        return Ok(true);
    };
    let Chain { id, epoch, home } = chain_after(view.chain, end);
    if state.report_of(end.successor, epoch).is_some() {
        return Ok(state.permit.is_none());
    }
    let (last, own) = (state.primary.unwrap_or_default(), sites.report(view));
    if last.epoch >= epoch {
        let chain = newest_chain(sites, view, home).await?;
        let chain = Chain { epoch: chain.epoch.max(last.epoch), ..chain };
        sites.change(SiteChange { chain, ..view.site.change() }).await?;
        return Ok(false);
    }
    // The revision is kept for the jump.
    let revision = own.revision.max(last.revision);
    let report = SiteReport { epoch, chain: Some(id), revision, ..own };
    witness.report_primary(home, state.version, report, PrimaryLeaseChange::Keep).await?;
    Ok(false)
}

async fn open(
    sites: &Sites,
    view: &SiteView,
    end: &ChainEnd,
    at: RestorePoint,
) -> Result<(), SiteStepError> {
    let reported = sites.observations().witness.primary.map_or(0, |last| last.revision);
    let revision = at.state.map_or(at.sequence, |state| state.revision).max(reported);
    let detail = "replaced the primary by force, with a state of its own".to_owned();
    let event = SiteEvent { revision: 0, ..sites.event(SiteEventKind::Failover, detail) };
    let Chain { id, epoch, .. } = chain_after(view.chain, end);
    let written_by = Identity { cluster_id: id, epoch, ..view.identity };
    let bases = &sites.options.archiver.shared.bases;
    let upload = bases.prepare_initial(&sites.archive(id), written_by).await;
    let reached = HighWaterMarks { sequence: at.sequence, revision };
    failover::open_above(sites, view, end, reached, event).await?;
    #[expect(clippy::disallowed_methods, reason = "a task for one upload")]
    world::spawn(upload);
    Ok(())
}
