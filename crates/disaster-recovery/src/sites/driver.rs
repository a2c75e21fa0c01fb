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
//! Every change names the state that it was derived from, so a deposed leader cannot do harm.

use std::time::Duration;

use mainstay_kv::{
    Chain, Refusal, SITE_FORMAT, SiteChange, SiteCommand, SiteEvent, SiteEventKind, SiteRole, Store,
};
use mainstay_world::{Instant, with_causes};
use tracing::{info, warn};

use crate::{
    lineage::{chain_after, open_chains},
    segment::EndKind,
    sites::{
        Moment, Order, PROPOSAL_DEADLINE, Sites, StepError, filling::fill, following::Follower,
        lost_writes,
    },
};

/// The pause when there is nothing to do.
const IDLE: Duration = Duration::from_millis(500);

/// The pause while a closed site waits for the end of its chain.
const ENDING: Duration = Duration::from_millis(50);

/// Runs for as long as the node does.
pub(super) async fn run(sites: Sites) {
    let mut follower = Follower::default();
    loop {
        let now = sites.moment();
        let stepped = match &now {
            Some(now) if now.leads => Box::pin(step(&sites, now, &mut follower)).await,
            _ => Ok(IDLE),
        };
        let (pause, trouble) = match stepped {
            Ok(pause) => (pause, None),
            Err(StepError::Refused(Refusal::SiteChanged)) => (ENDING, None),
            Err(error) => (IDLE, Some(with_causes(&error))),
        };
        sites.findings.send_modify(|findings| {
            if let (None, Some(why)) = (&findings.trouble, &trouble) {
                warn!(%why, "disaster recovery is held up");
            }
            findings.trouble = trouble;
        });
        sites.rest(now.as_ref(), pause).await;
    }
}

/// Returns the time until the next step.
async fn step(sites: &Sites, now: &Moment, follower: &mut Follower) -> Result<Duration, StepError> {
    let consensus = sites.consensus();
    match now.site.role {
        SiteRole::Primary if consensus.settings().format < SITE_FORMAT => {}
        SiteRole::Primary if consensus.primary_epoch().is_err() => enrol(sites, now).await?,
        SiteRole::Primary => lead(sites, now).await?,
        SiteRole::Closed(_) => return follow_successor(sites, now).await.map(|()| ENDING),
        SiteRole::Filling => fill(sites, now).await?,
        SiteRole::Standby => return follower.step(sites, now).await,
    }
    Ok(IDLE)
}

impl Sites {
    /// Changes the site, and logs the event.
    pub(super) async fn change(&self, change: SiteChange) -> Result<(), StepError> {
        let event = change.event.clone();
        self.run(SiteCommand::Change(change)).await?;
        if let Some(SiteEvent { kind, epoch, revision, detail, .. }) = event {
            info!(event = kind.as_str(), epoch, revision, detail, "the site has changed");
        }
        Ok(())
    }
}

/// Makes a new cluster the standby of a chain.
async fn enrol(sites: &Sites, now: &Moment) -> Result<(), StepError> {
    let blocked = |why: String| Err(StepError::Blocked(why));
    if sites.consensus().read_index(Instant::now() + PROPOSAL_DEADLINE).await.is_err() {
        return Ok(());
    }
    if sites.consensus().read(|store| store.revision() > 1) {
        return blocked(
            "this cluster has data of its own, which a standby would lose; nothing was changed. \
             Start it with --archive instead of --standby-of, or with empty data folders"
                .to_owned(),
        );
    }
    let place = sites.task.archiver.place();
    let id = match sites.task.first_chain {
        Some(id) => id,
        None => match open_chains(&sites.task.archiver.store()).await?[..] {
            [only] => only,
            [] => {
                return blocked(format!(
                    "no cluster archives to {place} yet; give the primary this --archive"
                ));
            }
            ref several => {
                return blocked(format!(
                    "several clusters archive to {place}: {several:?}; name one with --standby-cluster"
                ));
            }
        },
    };
    let archive = sites.archive(id);
    let Some(name) = archive.bases().await?.pop() else {
        return blocked(format!("there is no base of cluster {id} at {place} yet"));
    };
    // The home of the pair is taken from the base once that has arrived.
    let chain = Chain { id, epoch: archive.base(&name).await?.written_by.epoch, home: 0 };
    let event = sites.event(SiteEventKind::Fill, format!("became the standby of {place}"));
    let event = Some(SiteEvent { epoch: chain.epoch, ..event });
    sites.change(SiteChange { role: SiteRole::Filling, chain, event, ..now.site.change() }).await
}

async fn lead(sites: &Sites, now: &Moment) -> Result<(), StepError> {
    let (consensus, epoch) = (sites.consensus(), now.site.chain.epoch);
    let is_drill =
        |event: &SiteEvent| (event.kind, event.epoch) == (SiteEventKind::SwitchoverDrill, epoch);
    if consensus.gate().facts(epoch).has_ended {
        sites.change(SiteChange { role: SiteRole::Closed(None), ..now.site.change() }).await?;
    } else if now.site.opened_at.is_some_and(|at| at.sequence == consensus.read(Store::sequence)) {
        // A new chain gets its first base after its first segment, which needs an entry.
        let _retried = consensus.barrier(epoch, Instant::now() + PROPOSAL_DEADLINE).await;
    } else if now.site.history.iter().any(is_drill) {
        let blocked = |why| StepError::Blocked(format!("the drill cannot switch back yet: {why}"));
        sites.change(sites.plan(Order::Switchover).await.map_err(blocked)?.change).await?;
    }
    Ok(())
}

/// Makes a closed site the standby of its successor, once its own chain has ended.
async fn follow_successor(sites: &Sites, now: &Moment) -> Result<(), StepError> {
    let status = sites.task.archiver.status();
    let ended = status.end.zip(status.newest).filter(|_ended| status.chain == now.chain.id);
    let Some((end, at)) = ended else {
        return status.trouble.map_or(Ok(()), |why| Err(StepError::Blocked(why)));
    };
    let successor = end.successor;
    let (role, event) = if end.kind == EndKind::Failover {
        let lost = lost_writes::report(sites, now, &at).await?;
        let event =
            sites.event(SiteEventKind::Deposed, format!("cluster {successor} took over; {lost}"));
        let revision = at.state.map_or(0, |state| state.revision);
        (SiteRole::Filling, SiteEvent { revision, rpo_ms: lost.span_ms(), ..event })
    } else {
        let detail = format!("handed over to cluster {successor}");
        (
            SiteRole::Standby,
            SiteEvent { rpo_ms: Some(0), ..sites.event(SiteEventKind::HandedOver, detail) },
        )
    };
    let chain = chain_after(now.chain, &end);
    let event = Some(SiteEvent { epoch: chain.epoch, ..event });
    sites.change(SiteChange { role, chain, event, ..now.site.change() }).await
}
