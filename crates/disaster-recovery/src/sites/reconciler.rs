//! The leader's next step, by the role of its site.
//!
//! ```text
//!            finds END, or switches over            END after a switchover
//!  Primary ------------------------------> Closed --------------------------> Standby
//!     ^                                      | END after a failover            ^   |
//!     |                                      +-----------> Filling ------------+   |
//!     +------------------------- END that names this site -------------------------+
//! ```
//!
//! A fenced cluster that replaces the primary is `Closed` meanwhile, with a takeover.
//!
//! Every change names the state that it was derived from, so a deposed leader cannot do harm.

use std::time::Duration;

use mainstay_kv::{
    Chain, Refusal, SITE_FORMAT, SiteChange, SiteCommand, SiteEvent, SiteEventKind, SiteRole, Store,
};
use mainstay_world::{self as world, Instant, planted, with_causes};
use tracing::{info, warn};

use crate::{
    archive::{
        lineage::{chain_after, open_chains},
        segment::ChainEndKind,
    },
    sites::{
        PROPOSAL_TIMEOUT, RoleChange, SiteStepError, SiteView, Sites, failover, fencing,
        lost_writes, primary_replacement, replication::StandbyReplicator, seeding::fill,
        takeover_limit::TakeoverLimit,
    },
};

/// The pause when there is nothing to do.
const IDLE_PAUSE: Duration = Duration::from_millis(500);

/// The pause while a closed site waits for the end of its chain.
const CLOSING_PAUSE: Duration = Duration::from_millis(50);

/// The pause between two checks of a fenced cluster, each of which lists the archive.
const FENCED_PAUSE: Duration = Duration::from_secs(10);

/// Runs for as long as the node does.
pub(super) async fn run(sites: Sites) {
    let (mut follower, mut limit) = (StandbyReplicator::default(), TakeoverLimit::default());
    let mut checked_since = None;
    loop {
        let view = sites.view();
        let time_left = view.as_ref().and_then(|view| limit.time_left(view));
        let stepped = match &view {
            Some(view) if sites.awaits_admission(view) => {
                let since = *checked_since.get_or_insert_with(Instant::now);
                Box::pin(fencing::check(&sites, view, since)).await.map(|()| IDLE_PAUSE)
            }
            Some(view) if view.is_leader => {
                match Box::pin(step_within(&sites, view, &mut follower, time_left)).await {
                    Err(SiteStepError::Blocked(why)) => {
                        Box::pin(skip_to_successor(&sites, view, why)).await
                    }
                    stepped => stepped,
                }
            }
            _ => Ok(IDLE_PAUSE),
        };
        let (pause, trouble) = match stepped {
            Ok(pause) => (pause, None),
            Err(SiteStepError::Refused(Refusal::SiteChanged)) => (CLOSING_PAUSE, None),
            Err(error @ SiteStepError::Fenced { .. }) => (FENCED_PAUSE, Some(error.to_string())),
            Err(error) => (IDLE_PAUSE, Some(with_causes(&error))),
        };
        sites.observations.send_modify(|findings| {
            let is_new_error =
                findings.error.is_none() || pause == FENCED_PAUSE && findings.error != trouble;
            if let Some(why) = trouble.as_ref().filter(|_why| is_new_error) {
                warn!(%why, "disaster recovery is held up");
            }
            findings.error = trouble;
        });
        sites.wait(view.as_ref(), pause, sites.wake_reconciler.notified()).await;
    }
}

/// Takes a step, or gives a takeover up that has no `time_left`.
async fn step_within(
    sites: &Sites,
    view: &SiteView,
    follower: &mut StandbyReplicator,
    time_left: Option<Duration>,
) -> Result<Duration, SiteStepError> {
    let Some(time_left) = time_left.filter(|_left| follower.ended != Some(view.chain.id)) else {
        return Box::pin(step(sites, view, follower)).await;
    };
    if !time_left.is_zero()
        && let Ok(stepped) = world::timeout(time_left, Box::pin(step(sites, view, follower))).await
    {
        return stepped;
    }
    if matches!(view.site.role, SiteRole::Closed(_))
        && primary_replacement::is_final(sites, view).await?
    {
        return Box::pin(step(sites, view, follower)).await;
    }
    let why = sites.observations().error;
    let why = why.unwrap_or_else(|| "it did not finish in time".to_owned());
    failover::abandon(sites, view, why).await.map(|()| CLOSING_PAUSE)
}

/// Returns the time until the next step.
async fn step(
    sites: &Sites,
    view: &SiteView,
    follower: &mut StandbyReplicator,
) -> Result<Duration, SiteStepError> {
    let consensus = sites.consensus();
    match view.site.role {
        SiteRole::Primary if consensus.settings().format < SITE_FORMAT => {}
        SiteRole::Primary if consensus.primary_epoch().is_err() => {
            enroll_as_standby(sites, view).await?
        }
        SiteRole::Primary => step_as_primary(sites, view).await?,
        SiteRole::Closed(_) if view.site.takeover.is_some() => {
            return primary_replacement::step(sites, view).await.map(|()| 4 * CLOSING_PAUSE);
        }
        SiteRole::Closed(_) => return follow_successor(sites, view).await.map(|()| CLOSING_PAUSE),
        SiteRole::Filling => fill(sites, view).await?,
        SiteRole::Standby => return follower.step(sites, view).await,
    }
    Ok(IDLE_PAUSE)
}

impl Sites {
    /// Changes the site, and logs the event.
    pub(super) async fn change(&self, change: SiteChange) -> Result<(), SiteStepError> {
        let event = change.event.clone();
        self.run(SiteCommand::Change(change)).await?;
        if let Some(SiteEvent { kind, epoch, revision, detail, .. }) = event {
            info!(event = kind.as_str(), epoch, revision, detail, "the site has changed");
        }
        Ok(())
    }
}

/// Makes a new cluster the standby of a chain.
async fn enroll_as_standby(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    let blocked = |why: String| Err(SiteStepError::Blocked(why));
    if sites.consensus().read_index(Instant::now() + PROPOSAL_TIMEOUT).await.is_err() {
        return Ok(());
    }
    if sites.consensus().read(|store| store.revision() > 1) {
        return blocked(
            "this cluster has data of its own, which a standby would lose; nothing was changed. \
             Start it with empty data directories, or with --archive instead of --standby-of. If it \
             was restored to replace the primary, run mainstay dr failover --force with its \
             endpoints only"
                .to_owned(),
        );
    }
    let location = sites.options.archiver.location();
    let id = match sites.options.first_chain {
        Some(id) => id,
        None => match open_chains(&sites.options.archiver.store()).await?[..] {
            [only] => only,
            [] => {
                return blocked(format!(
                    "no cluster archives to {location} yet; give the primary this --archive"
                ));
            }
            ref several => {
                return blocked(format!(
                    "several clusters archive to {location}: {several:?}; name one with --standby-cluster"
                ));
            }
        },
    };
    let archive = sites.archive(id);
    let Some(name) = archive.bases().await?.pop() else {
        return blocked(format!("there is no base of cluster {id} at {location} yet"));
    };
    // The home of the pair is taken from the base once that has arrived.
    let chain = Chain { id, epoch: archive.base(&name).await?.written_by.epoch, home: 0 };
    let event = sites.event(SiteEventKind::Fill, format!("became the standby of {location}"));
    let event = Some(SiteEvent { epoch: chain.epoch, ..event });
    sites.change(SiteChange { role: SiteRole::Filling, chain, event, ..view.site.change() }).await
}

async fn step_as_primary(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    let (consensus, epoch) = (sites.consensus(), view.site.chain.epoch);
    let is_drill =
        |event: &SiteEvent| (event.kind, event.epoch) == (SiteEventKind::SwitchoverDrill, epoch);
    let mut has_successor = sites.observations().witness.successor_of(view.chain.epoch).is_some();
    planted!(sites.options.buggify, ForgetHigherEpoch, has_successor = false);
    if consensus.gate().facts(epoch).has_ended || has_successor {
        sites.change(SiteChange { role: SiteRole::Closed(None), ..view.site.change() }).await?;
    } else if view.site.opened_at.is_some_and(|at| at.sequence == consensus.read(Store::sequence)) {
        // A new chain gets its first base after its first segment, which needs an entry.
        let _retried = consensus.barrier(epoch, Instant::now() + PROPOSAL_TIMEOUT).await;
    } else if view.site.history.iter().any(is_drill) {
        let blocked =
            |why| SiteStepError::Blocked(format!("the drill cannot switch back yet: {why}"));
        sites.change(sites.plan(RoleChange::Switchover).await.map_err(blocked)?.change).await?;
    }
    Ok(())
}

/// Makes a closed site the standby of its successor, once its own chain has ended.
async fn follow_successor(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    let status = sites.options.archiver.status();
    let ended = status.end.zip(status.newest).filter(|_ended| status.chain == view.chain.id);
    let Some((end, at)) = ended else {
        let why = match (status.error, view.site.role) {
            (None, SiteRole::Closed(None)) => Some("this site has closed for good".to_owned()),
            (trouble, _role) => trouble,
        };
        return why.map_or(Ok(()), |why| Err(SiteStepError::Blocked(why)));
    };
    let successor = end.successor;
    // After a rollback of its disks, a site may find the END of a switchover that it does not know.
    let is_own_end = view.site.closed_at.is_some_and(|closed| at.is_same_entry(&closed.into()));
    let (role, event) = if end.kind == ChainEndKind::Failover || !is_own_end {
        let lost = lost_writes::report(sites, view, &at).await?;
        let (detail, rpo_ms) = if end.successor_epoch
            >= view.chain.epoch + primary_replacement::EPOCH_STEP
        {
            let detail = "replaced this site with a state of its own; earlier writes are only in \
                          the archive";
            (format!("cluster {successor} {detail}; after them, {lost}"), None)
        } else {
            (format!("cluster {successor} took over; {lost}"), lost.span_ms())
        };
        let revision = at.state.map_or(0, |state| state.revision);
        let event = sites.event(SiteEventKind::Deposed, detail);
        (SiteRole::Filling, SiteEvent { revision, rpo_ms, ..event })
    } else {
        let detail = format!("handed over to cluster {successor}");
        (
            SiteRole::Standby,
            SiteEvent { rpo_ms: Some(0), ..sites.event(SiteEventKind::HandedOver, detail) },
        )
    };
    let chain = chain_after(view.chain, &end);
    let event = Some(SiteEvent { epoch: chain.epoch, ..event });
    sites.change(SiteChange { role, chain, event, ..view.site.change() }).await
}

/// Continues with the chain of the primary that the witness names, if a step is blocked for the
/// reason `why` and this store has no END that leads there.
async fn skip_to_successor(
    sites: &Sites,
    view: &SiteView,
    why: String,
) -> Result<Duration, SiteStepError> {
    let witness = sites.observations().witness;
    let successor = witness
        .successor_of(view.chain.epoch)
        .filter(|last| last.cluster_id != view.identity.cluster_id && !view.site.is_primary());
    let Some((successor, id)) = successor.and_then(|last| Some((last, last.chain?))) else {
        return Err(SiteStepError::Blocked(why));
    };
    let (cluster_id, epoch) = (successor.cluster_id, successor.epoch);
    // END is older than any base after it.
    let has_base = !sites.archive(id).bases().await?.is_empty();
    if sites.archive(view.chain.id).end().await?.is_some() {
        return Err(SiteStepError::Blocked(why));
    }
    if !has_base {
        return Err(SiteStepError::Blocked(format!(
            "cluster {cluster_id} is the primary in epoch {epoch}, but its chain is not at {}; give \
             this site the archive of that one, and it becomes the standby",
            sites.options.archiver.location()
        )));
    }
    let detail = format!("cluster {cluster_id} took over; the archive does not say what it kept");
    let event = Some(SiteEvent { epoch, ..sites.event(SiteEventKind::Deposed, detail) });
    let (role, chain) = (SiteRole::Filling, Chain { id, epoch, ..view.chain });
    sites.change(SiteChange { role, chain, takeover: None, event, ..view.site.change() }).await?;
    Ok(Duration::ZERO)
}
