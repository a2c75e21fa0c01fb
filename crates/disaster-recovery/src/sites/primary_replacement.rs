//! A fenced cluster takes the place of its pair's primary, by force.
//!
//! It has no entry of the pair's chain, only a state of its own. It closes, names that chain, and
//! reports a higher epoch at the witness, which closes the primary for good. When the permit has
//! expired, it ends the chain and opens as in a failover; the other site is filled from it.
//!
//! The epoch rises by two. That outranks a standby that is taking over at the same time, and tells
//! the other site that what the chain holds is not kept.

use mainstay_kv::{Chain, HighWaterMarks, SiteChange, SiteEvent, SiteEventKind};
use mainstay_storage::LogPosition;
use mainstay_world as world;

use crate::{
    archive::{
        lineage::{chain_after, open_chains},
        point::RestorePoint,
        segment::{ChainEnd, ChainEndKind},
        tail::ChainTail,
    },
    sites::{PrimaryPermitChange, SiteReport, SiteStepError, SiteView, Sites, failover},
};

/// By how much a replacement raises the epoch.
pub(super) const EPOCH_STEP: u64 = 2;

/// The chain that the pair `home` writes now, as far as witness and archive know.
pub(super) async fn newest_chain(
    sites: &Sites,
    view: &SiteView,
    home: u64,
) -> Result<Chain, SiteStepError> {
    let state = match &sites.options.witness {
        Some(witness) => witness.read(home).await.ok(),
        None => None,
    };
    let last = state.and_then(|state| state.primary).map(|last| match last.replaces {
        Some(before) => *before,
        None => last,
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

/// Reports the new epoch, and returns whether no other site holds the permit. A witness that does
/// not respond is not waited for, as in any forced failover.
async fn await_permit_expiry(
    sites: &Sites,
    view: &SiteView,
    end: &ChainEnd,
) -> Result<bool, SiteStepError> {
    let Some(witness) = &sites.options.witness else { return Ok(true) };
    let Ok(state) = witness.read(view.chain.home).await else { return Ok(true) };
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
    witness.report_primary(home, state.version, report, PrimaryPermitChange::Keep).await?;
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
    failover::open_above(
        sites,
        view,
        end,
        HighWaterMarks { sequence: at.sequence, revision },
        event,
    )
    .await
}
