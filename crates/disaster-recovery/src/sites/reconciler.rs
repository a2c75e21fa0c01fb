//! The task of a site's leader: it asks for the next step, and performs it.

use std::time::Duration;

use mainstay_kv::{DRAINING_FORMAT, Refusal, SiteEvent};
use mainstay_roles::{EndPut, Event, Obstacle, Phase, Step, next_step};
use mainstay_world::{self as world, Instant, with_causes};
use tracing::warn;

use crate::sites::{
    PROPOSAL_TIMEOUT, SiteStepError, SiteView, Sites, deadline::ChangeDeadline, decision::Decision,
    fencing, replication::StandbyReplicator, seeding,
};

/// The pause when there is nothing to do, and after a failure.
const IDLE_PAUSE: Duration = Duration::from_millis(500);

/// The pause while roles change.
const CHANGING_PAUSE: Duration = Duration::from_millis(100);

/// The pause between two checks of a fenced cluster, each of which lists the archive.
const FENCED_PAUSE: Duration = Duration::from_secs(10);

/// What a leader remembers between two decisions.
#[derive(Default)]
struct Memory {
    /// The [`Site::changes`](mainstay_kv::Site::changes) after this node's last change, and whether
    /// END may have been sent since.
    end_put: (u64, EndPut),
    /// The event with which the site has opened, and since when no write has been acknowledged.
    outage: Option<(SiteEvent, u64)>,
    /// Whether the history says that the permit, which is still free, has expired.
    has_noted_expiry: bool,
}

/// Runs for as long as the node does.
pub(super) async fn run(sites: Sites) {
    let (mut replicator, mut memory) = (StandbyReplicator::default(), Memory::default());
    let (mut deadline, shared) = (ChangeDeadline::default(), &sites.archiver().shared);
    loop {
        let mut archiver = shared.state.subscribe();
        let (view, archived) = (sites.view(), archiver.borrow().status.newest_segment);
        let time_left = view.as_ref().and_then(|view| deadline.time_left(&sites, view));
        let stepped = match view.clone().filter(|it| it.is_leader || it.phase == Phase::Fenced) {
            Some(view) => {
                let mut decision = Decision::new(&sites, view);
                decision.replicator = Some(&mut replicator);
                decision.facts.is_overdue = time_left.is_some_and(|left| left.is_zero());
                let step = Box::pin(memory.step(decision));
                match time_left.filter(|left| !left.is_zero()) {
                    // The next decision finds the change overdue.
                    Some(left) => match world::timeout(left, step).await {
                        Ok(stepped) => stepped,
                        Err(_elapsed) => continue,
                    },
                    None => step.await,
                }
            }
            None => {
                memory.outage = None;
                Ok(IDLE_PAUSE)
            }
        };
        let is_closed = view.as_ref().is_some_and(|view| view.site.is_closed());
        let woken = async {
            tokio::select! {
                biased;
                () = sites.wake_reconciler.notified() => {}
                _grown = archiver.wait_for(|it| it.status.newest_segment != archived), if is_closed => {}
            }
        };
        sites.wait(view.as_ref(), publish(&sites, stepped), woken).await;
    }
}

/// Publishes why a step has failed, if it has, and returns the time until the next one.
fn publish(sites: &Sites, stepped: Result<Duration, SiteStepError>) -> Duration {
    let fenced_by = match stepped {
        Err(SiteStepError::Obstacle(Obstacle::Fenced(home))) => Some(home),
        _ => None,
    };
    let (pause, trouble) = match stepped {
        Ok(pause) => (pause, None),
        Err(SiteStepError::Refused(Refusal::SiteChanged)) => (CHANGING_PAUSE, None),
        // A cluster without a witness takes writes meanwhile, and its archiver reports the outage.
        Err(SiteStepError::Obstacle(Obstacle::Unchecked(_))) if !sites.is_fenced() => {
            (IDLE_PAUSE, None)
        }
        Err(error) => {
            (fenced_by.map_or(IDLE_PAUSE, |_home| FENCED_PAUSE), Some(with_causes(&error)))
        }
    };
    sites.observations.send_modify(|seen| {
        let is_new = seen.error.is_none() || fenced_by.is_some() && seen.error != trouble;
        if let Some(why) = trouble.as_ref().filter(|_why| is_new) {
            warn!(%why, "disaster recovery is held up");
        }
        seen.error = trouble;
    });
    pause
}

impl Memory {
    /// Runs a decision to its end; returns the time until the next one.
    async fn step(&mut self, mut decision: Decision<'_>) -> Result<Duration, SiteStepError> {
        let (sites, view) = (decision.sites, decision.view.clone());
        if self.end_put.0 != view.site.changes {
            self.end_put = (view.site.changes, EndPut::Inherited);
        }
        self.outage.take_if(|_outage| view.phase != Phase::Primary);
        self.has_noted_expiry &= sites.observations.borrow().witness.permit.is_none();
        decision.facts.end_put = self.end_put.1;
        decision.facts.awaits_first_write |= self.outage.is_some();
        loop {
            match decision.run(next_step).await {
                Step::Claim(claim) => {
                    if decision.claim(*claim).await? {
                        continue;
                    }
                }
                Step::EndChain { number, end } => {
                    if decision.end_chain((number, end), &mut self.end_put.1).await? {
                        continue;
                    }
                }
                Step::Change(change) => {
                    let began_ms = decision.outage_began_ms(&change);
                    self.end_put.1 = self.end_put.1.proposing(change.phase);
                    self.outage = decision.change(&change).await?.zip(began_ms);
                    self.end_put = (view.site.changes + 1, EndPut::after_change(view.phase));
                    return Ok(Duration::ZERO);
                }
                Step::Note(event) => self.note(&decision, &event).await?,
                Step::Barrier => return Ok(self.confirm_writes(sites, &view).await),
                Step::Admit => sites.admit(),
                Step::Join => seeding::join(sites, &view, sites.options.first_chain).await?,
                Step::Fill => seeding::fill(sites, &view).await?,
                Step::Wait(Obstacle::Fenced(home)) if view.is_leader => {
                    let chain = fencing::chain_to_follow(&decision, home).await?;
                    seeding::join(sites, &view, Some(chain.ok_or(Obstacle::Fenced(home))?)).await?;
                }
                Step::Wait(obstacle) => return Err(obstacle.into()),
                Step::Idle | Step::Read(_) => {}
            }
            return match (view.phase, decision.replicator) {
                (Phase::Standby | Phase::TakingOver(_), Some(replicator)) => {
                    replicator.rest(sites, &view).await
                }
                _ if view.site.is_closed() => Ok(CHANGING_PAUSE),
                _ => Ok(IDLE_PAUSE),
            };
        }
    }

    async fn note(&mut self, decision: &Decision<'_>, event: &Event) -> Result<(), SiteStepError> {
        let is_expiry = *event == Event::WouldFailOver;
        if !(is_expiry && self.has_noted_expiry)
            && let Some(event) = decision.describe(event).await?
        {
            warn!(event = event.kind.as_str(), event.detail, "the roles stay as they are");
            self.has_noted_expiry = decision.sites.record(event).await && is_expiry;
        }
        Ok(())
    }

    /// Has an empty entry acknowledged, and records that as the end of the outage: a client's write
    /// needs no more. Returns the time until the next step.
    async fn confirm_writes(&mut self, sites: &Sites, view: &SiteView) -> Duration {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        if sites.consensus().barrier(view.site.chain.epoch, deadline).await.is_err() {
            return CHANGING_PAUSE;
        }
        let Some((event, began_ms)) = self.outage.take() else { return IDLE_PAUSE };
        let rto_ms = Some(world::wall_clock_ms().saturating_sub(began_ms));
        // Under an older format, a member of release 0.1.2 would list the event twice.
        if sites.consensus().settings().format >= DRAINING_FORMAT {
            sites.record(SiteEvent { rto_ms, ..event }).await;
        }
        Duration::ZERO
    }
}
