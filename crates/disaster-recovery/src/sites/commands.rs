//! An operator's orders: each is checked and described, stored as one change, and waited for.

use std::time::Duration;

use mainstay_consensus::ProposeError;
use mainstay_kv::{EPOCH_JUMP, Refusal, SiteEventKind, Store};
use mainstay_site_roles::{
    Change, Obstacle, Order, Outcome, Phase, Step, WitnessState, check_order, outcome,
};
use mainstay_world::{self as world, BoxFuture, Instant};

use crate::sites::{
    PROPOSAL_TIMEOUT, RoleChangeError, RoleChangePlan, SiteStepError, SiteView, Sites,
    deadline::ORDER_VALID_FOR, decision::Decision, reconciler::OLD_PRIMARY_STOPS_WITHIN,
};

/// How long an order is waited for: until one that was not carried out has expired.
const COMPLETION_MAX: Duration = ORDER_VALID_FOR.saturating_add(Duration::from_secs(5));

/// How long a switchover is waited for after the permit has expired, if the standby has not opened. With
/// automatic failover, this site has taken over again by then.
const OPENING_LATE_AFTER: Duration = Duration::from_secs(4);

/// What to say when the standby of a switchover does not open.
const SUCCESSOR_SILENT: &str = "this site has handed over, but the other site has not opened, so no \
    site is known to take writes. Start the nodes of the other site, or run mainstay dr failover to make this \
    site the primary again";

/// How often the progress of an order is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An order that this site can carry out, and that is not stored yet.
pub struct CheckedOrder<'a> {
    order: Order,
    decision: Decision<'a>,
    change: Change,
    /// What the order would do.
    pub plan: RoleChangePlan,
}

impl<'a> CheckedOrder<'a> {
    /// Stores the order in the site's replicated state, and waits until the site that it makes the
    /// primary takes writes. A cancellation is complete as soon as it is stored.
    ///
    /// # Errors
    /// [`RoleChangeError`]. The order is refused if the site has changed since the check.
    pub fn carry_out(self) -> BoxFuture<'a, Result<RoleChangePlan, RoleChangeError>> {
        Box::pin(async move {
            let Self { order, decision, change, plan } = self;
            let sites = decision.sites;
            let started = Instant::now();
            let is_stored = match decision.store_change(&change).await {
                Err(SiteStepError::Refused(Refusal::SiteChanged)) => {
                    return Err(Obstacle::Busy.into());
                }
                Err(SiteStepError::Propose(ProposeError::RequestRejection(_))) => {
                    return Err(RoleChangeError::no_quorum());
                }
                // After any other error, the change may still take effect.
                Err(_in_doubt) => false,
                Ok(_) => true,
            };
            match order {
                Order::Cancel | Order::ForcedCancel if is_stored => {}
                Order::Cancel | Order::ForcedCancel => return Err(sites.unfinished()),
                _ => sites.await_outcome(&decision.view, &change).await?,
            }
            Ok(RoleChangePlan { duration: started.elapsed(), ..plan })
        })
    }
}

impl Sites {
    /// Checks an operator's order, and carries it out unless it is a dry run. For a switchover, `to`
    /// can name the site that must become the primary.
    ///
    /// # Errors
    /// [`RoleChangeError`].
    pub fn order<'a>(
        &'a self,
        order: Order,
        to: Option<&'a str>,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<RoleChangePlan, RoleChangeError>> {
        Box::pin(async move {
            let checked = self.check(order, to).await?;
            if dry_run { Ok(checked.plan) } else { checked.carry_out().await }
        })
    }

    /// Checks an operator's order against the newest committed state of this cluster, and plans it
    /// without storing it. For a switchover, `to` can name the site that must become the primary.
    ///
    /// # Errors
    /// [`RoleChangeError::Refused`].
    pub fn check<'a>(
        &'a self,
        order: Order,
        to: Option<&'a str>,
    ) -> BoxFuture<'a, Result<CheckedOrder<'a>, RoleChangeError>> {
        Box::pin(async move {
            let view = self.current_view().await?;
            if order == Order::Failback && self.has_name_of_first_primary(&view).await? {
                return Err(Obstacle::IsHome.into());
            }
            if let Some(obstacle) = self.observations().displaced {
                return Err(obstacle.into());
            }
            let mut decision = Decision::new(self, view);
            let change = match decision.run(|facts| check_order(order, facts)).await {
                Step::Change(change) => change,
                Step::Wait(obstacle) => return Err(obstacle.into()),
                other => unreachable!("an order is stored or refused, and not {other:?}"),
            };
            if let Some(to) = to {
                decision.check_successor(&change, to)?;
            }
            let plan = decision.plan(order, &change).await?;
            Ok(CheckedOrder { order, decision, change, plan })
        })
    }

    /// Polls until an operator's switchover or failover has ended, and succeeds if the requested
    /// primary takes writes. `stored` is the change of phase that began it, and `before` is the
    /// site before that change. Fails if it was undone, was overtaken by another change, or takes
    /// too long.
    async fn await_outcome(
        &self,
        before: &SiteView,
        stored: &Change,
    ) -> Result<(), RoleChangeError> {
        let for_old_primary =
            if before.witness.is_none() { OLD_PRIMARY_STOPS_WITHIN } else { Duration::ZERO };
        let deadline = Instant::now() + COMPLETION_MAX + for_old_primary;
        // After a switchover, the other site should be taking writes by this time. The limit allows
        // for the latency of 10 calls to the object store.
        let successor_deadline =
            Instant::now() + self.with_store_calls(before.permit_ttl() + OPENING_LATE_AFTER, 10);
        while Instant::now() < deadline {
            world::sleep(POLL_INTERVAL).await;
            let Some(view) = self.view().filter(|view| view.site.changes > before.site.changes)
            else {
                // This node has not applied the order yet.
                continue;
            };
            // This site has handed over, and has not seen a segment of the new primary yet.
            let awaits_successor = before.phase == Phase::Primary
                && view.phase == Phase::Standby
                && view.site.next_segment == 1;
            if awaits_successor {
                // The read updates `observations()`. If it fails, the previous response stays.
                let read = self.read_witness(&view, view.chain.home);
                let _observed = world::timeout(PROPOSAL_TIMEOUT, read).await;
            }
            let witness = self.observations().witness;
            let has_failed_over = self.has_failed_over(before, &view, &witness);
            match outcome(stored, &self.facts(&view), has_failed_over, &witness) {
                Outcome::Pending => {
                    // No site holds the primary's lease at the witness (the permit), so the other
                    // site has not started as the primary.
                    if awaits_successor
                        && witness.permit.is_none()
                        && Instant::now() > successor_deadline
                    {
                        return Err(RoleChangeError::Unfinished(SUCCESSOR_SILENT.to_owned()));
                    }
                }
                // The other site is the new primary, and `outcome` has seen that it takes writes.
                Outcome::Done if view.phase != Phase::Primary => return Ok(()),
                Outcome::Done => {
                    // An acknowledged empty entry shows that this site takes writes.
                    if self.log().barrier(view.gate_epoch(), deadline).await.is_ok() {
                        return Ok(());
                    }
                }
                Outcome::Undone => {
                    let why = view.site.history.last().map_or("", |event| &event.detail);
                    return Err(RoleChangeError::Undone(format!(
                        "{}: {why}",
                        self.describe_role()
                    )));
                }
                Outcome::Superseded => {
                    let role = self.describe_role();
                    return Err(RoleChangeError::Unfinished(format!(
                        "the roles have changed in another way, and {role}; see mainstay dr history"
                    )));
                }
            }
        }
        Err(self.unfinished())
    }

    /// Whether a failover has happened between the views `before` and `now`. There are two signs:
    /// an event in this site's history, or a later primary whose revision is at least `EPOCH_JUMP`
    /// above this site's. Only a failover makes the revision jump like that.
    fn has_failed_over(&self, before: &SiteView, now: &SiteView, witness: &WitnessState) -> bool {
        let is_in_history = now.site.history.iter().any(|event| {
            event.epoch > before.chain.epoch
                && matches!(event.kind, SiteEventKind::Failover | SiteEventKind::Deposed)
        });
        let revision_after_jump = self.replica().read(Store::revision) + EPOCH_JUMP;
        let successor = witness.successor_of(before.chain.epoch);
        is_in_history || successor.is_some_and(|report| report.revision >= revision_after_jump)
    }

    /// Describes this site's current role, as a clause for a message to the operator.
    fn describe_role(&self) -> &'static str {
        match self.phase() {
            Phase::Primary if self.replica().is_site_open() => "this site takes writes",
            Phase::Primary => "this site is the primary",
            Phase::Fenced | Phase::Joining => "this cluster is fenced",
            Phase::Standby | Phase::Filling { .. } | Phase::Deposed => {
                "the other site is the primary"
            }
            _changing => "this site takes no writes",
        }
    }

    /// The error for an order that has not ended in time. It tells the operator which site takes
    /// writes, how to go on, and the last error that this node has seen.
    fn unfinished(&self) -> RoleChangeError {
        let seen = self.observations();
        let epoch = self.view().map_or(0, |view| view.chain.epoch);
        let advice = match self.phase() {
            Phase::HandingOver(_) if seen.witness.successor_of(epoch).is_none() => {
                return RoleChangeError::Unfinished(format!(
                    "the change has not ended: {}",
                    Obstacle::EndInDoubt
                ));
            }
            Phase::Primary => "this site is the primary, and is not known to take writes",
            Phase::Standby | Phase::HandingOver(_) => {
                "the other site has become the primary, and is not known to take writes, or in a \
                 drill to switch back; if it is lost, run mainstay dr failover"
            }
            Phase::Replacing => {
                "this cluster takes no writes yet, and goes on by itself; mainstay dr cancel works \
                 only until it has closed the primary"
            }
            _ => "this site takes no writes; it goes on by itself, or back with mainstay dr cancel",
        };
        let cause = seen.error.or(seen.witness_error).map(|why| format!(" (last error: {why})"));
        let cause = cause.unwrap_or_default();
        RoleChangeError::Unfinished(format!("the change has not ended: {advice}{cause}"))
    }
}
