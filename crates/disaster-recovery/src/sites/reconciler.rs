//! The task of a site's leader: it asks for the next step, and performs it.

use std::time::Duration;

use mainstay_kv::{DRAINING_FORMAT, Refusal, SiteEvent};
use mainstay_roles::{Change, EndPutMemory, Event, Obstacle, Phase, Step, next_step};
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
    /// Whether the END marker of a switchover may have been sent.
    end_put: EndPutMemory,
    /// Set from the opening of the site until it has acknowledged its first write.
    outage: Option<Outage>,
    /// Whether the history says that the permit, which is still free, has expired.
    has_noted_expiry: bool,
}

/// The time during a change of roles in which neither site acknowledges writes.
struct Outage {
    /// The event with which this site has opened as the primary.
    opening: SiteEvent,
    /// When the old primary acknowledged its last write, in milliseconds since 1970.
    began_ms: u64,
}

/// The task that changes the site's role; it runs for as long as the node does. In each round, the
/// leader (or any node of a fenced cluster) makes one decision, and then waits for news or a pause.
pub(super) async fn run(sites: Sites) {
    let mut replicator = StandbyReplicator::default();
    let mut memory = Memory::default();
    let mut deadline = ChangeDeadline::default();
    loop {
        let mut archiver = sites.archiver().shared.state.subscribe();
        let view = sites.view();
        let newest_segment = archiver.borrow().status.newest_segment;
        let time_left = view.as_ref().and_then(|view| deadline.time_left(&sites, view));
        let result = match view.clone().filter(|view| view.is_leader || view.phase == Phase::Fenced)
        {
            Some(view) => {
                let mut decision = Decision::new(&sites, view);
                decision.replicator = Some(&mut replicator);
                decision.facts.is_overdue = time_left.is_some_and(|left| left.is_zero());
                let step = Box::pin(memory.step(decision));
                match time_left.filter(|left| !left.is_zero()) {
                    Some(left) => match world::timeout(left, step).await {
                        Ok(result) => result,
                        // The next decision finds the change of role overdue.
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
        let pause = publish_result(&sites, result);
        // A closed site waits for its last entries to be archived.
        let is_closed = view.as_ref().is_some_and(|view| view.site.is_closed());
        let woken = async {
            tokio::select! {
                biased;
                () = sites.wake_reconciler.notified() => {}
                _grown = archiver.wait_for(|now| now.status.newest_segment != newest_segment), if is_closed => {}
            }
        };
        sites.wait(view.as_ref(), pause, woken).await;
    }
}

/// Publishes the error of a failed step for the node's status, or clears it after a success, and logs
/// when steps begin to fail. Returns the pause before the next step.
fn publish_result(sites: &Sites, result: Result<Duration, SiteStepError>) -> Duration {
    let is_name_taken = matches!(result, Err(SiteStepError::Obstacle(Obstacle::Fenced(_))));
    let (pause, error) = match result {
        Ok(pause) => (pause, None),
        // A concurrent change came first, which the next decision takes into account.
        Err(SiteStepError::Refused(Refusal::SiteChanged)) => (CHANGING_PAUSE, None),
        // A cluster without a witness takes writes meanwhile, and its archiver reports the outage.
        Err(SiteStepError::Obstacle(Obstacle::Unchecked(_))) if !sites.is_fenced() => {
            (IDLE_PAUSE, None)
        }
        Err(error) if is_name_taken => (FENCED_PAUSE, Some(with_causes(&error))),
        Err(error) => (IDLE_PAUSE, Some(with_causes(&error))),
    };
    sites.observations.send_modify(|seen| {
        let is_new = seen.error.is_none() || (is_name_taken && seen.error != error);
        if is_new && let Some(why) = &error {
            warn!(%why, "disaster recovery is held up");
        }
        seen.error = error;
    });
    pause
}

impl Memory {
    /// Asks the state machine for the site's next step and performs it; returns the pause before the
    /// next decision. After taking the permit or ending the chain, it asks again immediately.
    async fn step(&mut self, mut decision: Decision<'_>) -> Result<Duration, SiteStepError> {
        let sites = decision.sites;
        let view = decision.view.clone();
        self.add_to_facts(&mut decision);
        loop {
            match decision.run(next_step).await {
                Step::Claim(claim) => {
                    let has_permit = decision.claim(*claim).await?;
                    if has_permit {
                        continue;
                    }
                }
                Step::EndChain { number, end } => {
                    let has_ended =
                        decision.end_chain(number, end, &mut self.end_put.state).await?;
                    if has_ended {
                        continue;
                    }
                }
                Step::Change(change) => {
                    self.store_change(&decision, &change).await?;
                    return Ok(Duration::ZERO);
                }
                Step::Note(event) => self.note(&decision, &event).await?,
                Step::Barrier => return Ok(self.confirm_writes(sites, &view).await),
                Step::Admit => sites.admit(),
                Step::Join => seeding::join(sites, &view, sites.options.first_chain).await?,
                Step::Fill => seeding::fill(sites, &view).await?,
                // A fenced cluster without data may become the standby of the pair that has its name.
                Step::Wait(Obstacle::Fenced(home)) if view.is_leader => {
                    let chain =
                        fencing::chain_to_follow(sites, &view, &decision.facts, home).await?;
                    let chain = chain.ok_or(Obstacle::Fenced(home))?;
                    seeding::join(sites, &view, Some(chain)).await?;
                }
                Step::Wait(obstacle) => return Err(obstacle.into()),
                Step::Idle | Step::Read(_) => {}
            }
            return match (view.phase, decision.replicator) {
                (Phase::Standby | Phase::TakingOver(_), Some(replicator)) => {
                    replicator.finish_step(sites, &view).await
                }
                _ if view.site.is_closed() => Ok(CHANGING_PAUSE),
                _ => Ok(IDLE_PAUSE),
            };
        }
    }

    /// Forgets what no longer applies to the site, and adds what this leader still remembers to the
    /// facts of a new decision.
    fn add_to_facts(&mut self, decision: &mut Decision<'_>) {
        self.end_put.observe(decision.view.site.changes);
        if decision.view.phase != Phase::Primary {
            self.outage = None;
        }
        if decision.sites.observations.borrow().witness.permit.is_some() {
            self.has_noted_expiry = false;
        }
        decision.facts.end_put = self.end_put.state;
        decision.facts.awaits_first_write |= self.outage.is_some();
    }

    /// Commits a change of the site's phase, and updates what this leader remembers: whether an END
    /// marker may be sent, and, if the site opens as the primary, when the outage of writes began.
    async fn store_change(
        &mut self,
        decision: &Decision<'_>,
        change: &Change,
    ) -> Result<(), SiteStepError> {
        let began_ms = decision.outage_began_ms(change);
        // This comes first, because the proposal may take effect even if it fails or is cancelled.
        self.end_put.state = self.end_put.state.proposing(change.phase);
        let event = decision.store_change(change).await?;
        self.outage = event.zip(began_ms).map(|(opening, began_ms)| Outage { opening, began_ms });
        self.end_put.record_own_change(decision.view.phase);
        Ok(())
    }

    /// Logs an event that changes no role, and adds it to the site's history. That the standby would
    /// fail over is recorded only once for each expiry of the primary's permit.
    async fn note(&mut self, decision: &Decision<'_>, event: &Event) -> Result<(), SiteStepError> {
        let is_expiry = *event == Event::WouldFailOver;
        if is_expiry && self.has_noted_expiry {
            return Ok(());
        }
        if let Some(event) = decision.describe(event).await? {
            warn!(event = event.kind.as_str(), event.detail, "the roles stay as they are");
            let is_recorded = decision.sites.record(event).await;
            self.has_noted_expiry = is_expiry && is_recorded;
        }
        Ok(())
    }

    /// Writes an empty entry and waits for its acknowledgement, which shows that clients can write. If
    /// the site has just become the primary, that ends the outage, whose length (the RTO) is added to
    /// the history. Returns the pause before the next step.
    async fn confirm_writes(&mut self, sites: &Sites, view: &SiteView) -> Duration {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        if sites.log().barrier(view.gate_epoch(), deadline).await.is_err() {
            return CHANGING_PAUSE;
        }
        let Some(outage) = self.outage.take() else { return IDLE_PAUSE };
        let rto_ms = Some(world::wall_clock_ms().saturating_sub(outage.began_ms));
        // Under an older format, a member of release 0.1.2 would list the event twice.
        if sites.replica().settings().format >= DRAINING_FORMAT {
            sites.record(SiteEvent { rto_ms, ..outage.opening }).await;
        }
        Duration::ZERO
    }
}
