//! The task of a site's leader: it asks for the next step, and performs it.

use std::time::Duration;

use mainstay_kv::{Refusal, SiteEvent, SiteEventKind};
use mainstay_site_roles::{
    ChainEndKind, Change, EndPutMemory, Event, Obstacle, Phase, Step, next_step,
};
use mainstay_world::{self as world, Instant, with_causes};
use tracing::warn;

use crate::sites::{
    PROPOSAL_TIMEOUT, SiteStepError, SiteView, Sites, claim, deadline::ChangeDeadline,
    decision::Decision, fencing, replication::StandbyReplicator, seeding,
};

/// The pause when there is nothing to do, and after a failure.
const IDLE_PAUSE: Duration = Duration::from_millis(500);

/// The pause while roles change.
const CHANGING_PAUSE: Duration = Duration::from_millis(100);

/// The pause between two checks of a fenced cluster, each of which lists the archive.
const FENCED_PAUSE: Duration = Duration::from_secs(10);

/// How long a site without a witness waits between ending the old primary's chain and taking writes. An
/// idle primary that can reach the archive reads the end of its chain within 11 s.
pub(super) const OLD_PRIMARY_STOPS_WITHIN: Duration = Duration::from_secs(12);

/// What a leader remembers between two decisions.
#[derive(Default)]
struct Memory {
    /// Whether the END marker of a switchover may have been sent.
    end_put: EndPutMemory,
    /// Set from the opening of the site until it has acknowledged its first write.
    outage: Option<Outage>,
    /// Whether the history says that the permit, which is still free, has expired.
    has_noted_expiry: bool,
    /// The epoch that an end marker gives to this site, and when this leader first saw that marker.
    own_end_seen: Option<(u64, Instant)>,
}

/// The time during a change of roles in which neither site acknowledges writes.
struct Outage {
    /// The event with which this site has opened as the primary.
    opening: SiteEvent,
    /// When the old primary acknowledged its last write, in milliseconds since 1970.
    began_ms: u64,
}

/// The task that moves this site between roles such as primary and standby, and replicates the
/// archive at a standby. It runs for as long as the node does. In each round, the Raft leader
/// decides on one step and performs it, and then sleeps until a pause ends or something changes.
///
/// Followers take steps only while the cluster is fenced, that is, while it is new and does not
/// know yet that no other cluster has its site name.
pub(super) async fn run(sites: Sites) {
    let mut replicator = StandbyReplicator::default();
    let mut memory = Memory::default();
    let mut deadline = ChangeDeadline::default();
    loop {
        let mut archiver = sites.archiver().shared.state.subscribe();
        let view = sites.view();
        let newest_segment = archiver.borrow().status.newest_segment;
        // A switchover or failover that is under way has a deadline, at which a running step is
        // cancelled. Later steps have no time limit, and are told that the change is overdue.
        let time_left = view.as_ref().and_then(|view| deadline.time_left(&sites, view));
        let takes_steps = |view: &SiteView| view.is_leader || view.phase == Phase::Fenced;
        let result = match view.clone().filter(takes_steps) {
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
                // Only the leader measures how long writes were interrupted by a change of roles.
                memory.outage = None;
                Ok(IDLE_PAUSE)
            }
        };
        let pause = publish_result(&sites, result);
        // A closed site is a primary that has stopped taking writes. It waits for its last entries
        // to be archived, so each new segment of the archive wakes it.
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
    // Another cluster holds this one's place, which only an operator can change.
    let displaced = match &result {
        Err(SiteStepError::Obstacle(
            it @ (Obstacle::Outdated(_) | Obstacle::Unnamed | Obstacle::HistoryEnded(_)),
        )) => Some(it.clone()),
        _ => None,
    };
    let is_place_taken =
        displaced.is_some() || matches!(result, Err(SiteStepError::Obstacle(Obstacle::Fenced(_))));
    let (pause, error) = match result {
        Ok(pause) => (pause, None),
        // A concurrent change came first, which the next decision takes into account.
        Err(SiteStepError::Refused(Refusal::SiteChanged)) => (CHANGING_PAUSE, None),
        // The site name could not be checked, but this cluster is allowed to take writes meanwhile.
        // Its archiver reports the outage, so no error is published here.
        Err(SiteStepError::Obstacle(Obstacle::Unchecked(_))) if !sites.is_fenced() => {
            (IDLE_PAUSE, None)
        }
        Err(error) if is_place_taken => (FENCED_PAUSE, Some(with_causes(&error))),
        Err(error) => (IDLE_PAUSE, Some(with_causes(&error))),
    };
    sites.observations.send_modify(|seen| {
        seen.displaced = displaced.or(seen.displaced.take());
        let should_log = seen.error.is_none() || (is_place_taken && seen.error != error);
        if should_log && let Some(why) = &error {
            warn!(%why, "disaster recovery is held up");
        }
        seen.error = error;
    });
    pause
}

impl Memory {
    /// Asks the state machine of site roles, `next_step`, what this site should do next, and does
    /// it. Returns the pause before the next call. After a successful `Claim` or `EndChain`, the
    /// state machine is asked again immediately, because its next step builds on that result.
    async fn step(&mut self, mut decision: Decision<'_>) -> Result<Duration, SiteStepError> {
        let sites = decision.sites;
        let view = decision.view.clone();
        self.add_to_facts(&mut decision);
        loop {
            match decision.run(next_step).await {
                // Claims the primary's role for this site at the witness cluster, which arbitrates
                // failover. The permit is the lease there that the primary holds.
                Step::Claim(claim) => {
                    let has_permit = decision.claim(*claim).await?;
                    if has_permit {
                        continue;
                    }
                }
                // Closes the old primary's chain, its series of segments in the archive, by writing
                // an END marker as the segment `number`.
                Step::EndChain { number, end } => {
                    let has_ended =
                        decision.end_chain(number, end, &mut self.end_put.state).await?;
                    if has_ended {
                        continue;
                    }
                }
                Step::Change(change) => {
                    let left = self.wait_for_old_primary(&decision, &change);
                    if !left.is_zero() {
                        return Ok(left);
                    }
                    self.store_change(&decision, &change).await?;
                    return Ok(Duration::ZERO);
                }
                // Adds an event to the site's history.
                Step::Note(event) => self.note(&decision, &event).await?,
                // Tests with an empty log entry whether clients can write.
                Step::Barrier => return Ok(self.confirm_writes(sites, &view).await),
                // No other cluster has this new cluster's site name, so it may take writes.
                Step::Admit => {
                    claim::claim(sites, &view).await?;
                    sites.admit();
                }
                // A new standby first chooses the chain to follow, and then loads a base backup.
                Step::Join => seeding::join(sites, &view, None).await?,
                Step::Fill => seeding::fill(sites, &view).await?,
                // Another cluster holds this site's name in the pair of sites `home`. If this one
                // is empty and that pair lacks a standby, it can become that standby.
                Step::Wait(Obstacle::Fenced(home)) if view.is_leader => {
                    let chain =
                        fencing::chain_to_follow(sites, &view, &decision.facts, home).await?;
                    let chain = chain.ok_or(Obstacle::Fenced(home))?;
                    seeding::join(sites, &view, Some(chain)).await?;
                }
                // A restored cluster has taken this one's place. This one keeps its data, and lists
                // once what the archive lacks of it.
                Step::Wait(Obstacle::HistoryEnded(end)) if view.phase == Phase::Deposed => {
                    let last = view.site.history.last();
                    if last.is_none_or(|event| event.kind != SiteEventKind::Deposed) {
                        self.note(&decision, &Event::Deposed(end)).await?;
                    }
                    return Err(Obstacle::HistoryEnded(end).into());
                }
                Step::Wait(obstacle) => return Err(obstacle.into()),
                // `decision.run` performs all reads itself, and never returns one.
                Step::Idle | Step::Read(_) => {}
            }
            return match (view.phase, decision.replicator) {
                (Phase::Standby | Phase::TakingOver(_), Some(replicator)) => {
                    replicator.finish_step(sites, &view).await
                }
                // A primary that has stopped taking writes is in the middle of a role change.
                _ if view.site.is_closed() => Ok(CHANGING_PAUSE),
                _ => Ok(IDLE_PAUSE),
            };
        }
    }

    /// How long `change` must wait if it opens the site after a failover without a witness. Nothing but
    /// the end marker stops the old primary then, and until it has read that, both would take writes.
    fn wait_for_old_primary(&mut self, decision: &Decision<'_>, change: &Change) -> Duration {
        let Some(Event::Opened(end)) = &change.event else { return Duration::ZERO };
        if end.kind != ChainEndKind::Failover || decision.facts.rules.has_witness {
            return Duration::ZERO;
        }
        self.own_end_seen.take_if(|(epoch, _at)| *epoch != end.successor_epoch);
        let (_epoch, seen_at) =
            self.own_end_seen.get_or_insert((end.successor_epoch, Instant::now()));
        OLD_PRIMARY_STOPS_WITHIN.saturating_sub(seen_at.elapsed())
    }

    /// Adds what this leader remembers from earlier steps to the facts on which the site's next
    /// step is decided, after discarding what is out of date.
    fn add_to_facts(&mut self, decision: &mut Decision<'_>) {
        // `end_put` says whether the END marker, which closes this primary's archive in a
        // switchover, may have been sent. That becomes unknown if another leader has changed the
        // site since.
        self.end_put.observe(decision.view.site.changes);
        // After its end marker, a failover cannot be given up. The wait for the old primary is longer
        // than a change may stall, so one failed read of the marker would otherwise abandon it.
        if self.own_end_seen.is_some_and(|(epoch, _at)| epoch > decision.view.chain.epoch) {
            decision.facts.is_overdue = false;
        }
        // `outage` is kept only while a new primary waits for its first acknowledged write.
        if decision.view.phase != Phase::Primary {
            self.outage = None;
        }
        // The site's history records each expiry of the permit (the primary's lease at the witness
        // cluster) once. If the permit is held again, the next expiry has to be recorded too.
        if decision.sites.observations.borrow().witness.permit.is_some() {
            self.has_noted_expiry = false;
        }
        decision.facts.end_put = self.end_put.state;
        decision.facts.awaits_first_write |= self.outage.is_some();
    }

    /// Commits a change of the site's phase, such as from standby to primary, through Raft. It also
    /// updates two things that this leader remembers. `end_put` tracks whether the END marker,
    /// which closes the primary's archive in a switchover, may have been sent. `outage` records, if
    /// the site becomes the primary, since when neither site has acknowledged writes.
    async fn store_change(
        &mut self,
        decision: &Decision<'_>,
        change: &Change,
    ) -> Result<(), SiteStepError> {
        let began_ms = decision.outage_began_ms(change);
        // After a proposal to take writes again, the END marker must not be sent. That is noted
        // first, because the proposal may take effect even if this call fails or is cancelled.
        self.end_put.state = self.end_put.state.proposing(change.phase);
        let event = decision.store_change(change).await?;
        self.outage = match (event, began_ms) {
            (Some(opening), Some(began_ms)) => Some(Outage { opening, began_ms }),
            _ => None,
        };
        self.end_put.record_own_change(decision.view.phase);
        Ok(())
    }

    /// Logs an event that changes no role, and adds it to the site's history.
    ///
    /// A standby that only observes raises `WouldFailOver` in every step while the primary's permit
    /// (its lease at the witness cluster) is expired. That is recorded only once for each expiry.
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
        // The event with which the site became the primary is recorded again, now with the RTO.
        sites.record(SiteEvent { rto_ms, ..outage.opening }).await;
        Duration::ZERO
    }
}
