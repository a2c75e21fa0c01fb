//! An operator's orders: each is checked and described, stored as one change, and waited for.

use std::time::Duration;

use mainstay_consensus::ProposeError;
use mainstay_kv::{EPOCH_JUMP, Refusal, SiteEventKind, Store};
use mainstay_roles::{
    Change, Obstacle, Order, Outcome, Phase, Step, WitnessState, check_order, outcome,
};
use mainstay_world::{self as world, BoxFuture, Instant};

use crate::sites::{
    PROPOSAL_TIMEOUT, RoleChangePlan, SiteStepError, SiteView, Sites, deadline::ORDER_VALID_FOR,
    decision::Decision,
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

/// How often its progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An order that has not led to the state that it asked for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RoleChangeError {
    /// Nothing was changed, for this reason.
    #[error("{0}")]
    Refused(String),
    /// It was begun and given up, for this reason; the roles are as before.
    #[error("the change was given up, and {0}")]
    Undone(String),
    /// It was stored, or may have been, and has not ended as asked; this says how things stand.
    #[error("{0}")]
    Unfinished(String),
}

impl From<Obstacle> for RoleChangeError {
    fn from(obstacle: Obstacle) -> Self {
        Self::Refused(obstacle.to_string())
    }
}

fn no_quorum() -> RoleChangeError {
    RoleChangeError::Refused(
        "this site has no leader with a quorum; see mainstay status".to_owned(),
    )
}

/// An order that this site can carry out, and that is not stored yet.
pub struct CheckedOrder<'a> {
    order: Order,
    decision: Decision<'a>,
    change: Change,
    /// What the order would do.
    pub plan: RoleChangePlan,
}

impl<'a> CheckedOrder<'a> {
    /// Stores the order, and waits until the primary that it asks for takes writes.
    ///
    /// # Errors
    /// [`RoleChangeError`]. The order is refused if the site has changed since the check.
    pub fn carry_out(self) -> BoxFuture<'a, Result<RoleChangePlan, RoleChangeError>> {
        Box::pin(async move {
            let Self { order, decision, change, plan } = self;
            let (sites, started) = (decision.sites, Instant::now());
            let is_stored = match decision.change(&change).await {
                Err(SiteStepError::Refused(Refusal::SiteChanged)) => {
                    return Err(Obstacle::Busy.into());
                }
                Err(SiteStepError::Propose(ProposeError::RequestRejection(_))) => {
                    return Err(no_quorum());
                }
                stored => stored.is_ok(),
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
    /// Checks an order, and carries it out unless it is a dry run. A switchover can name the site that
    /// it must lead `to`.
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

    /// Checks an order against the newest state of this cluster, which this node has applied
    /// afterwards.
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
            let mut decision = Decision::new(self, view);
            let change = match decision.run(|facts| check_order(order, facts)).await {
                Step::Change(change) => change,
                Step::Wait(obstacle) => return Err(obstacle.into()),
                other => unreachable!("an order is stored or refused, and not {other:?}"),
            };
            to.map_or(Ok(()), |to| decision.check_successor(&change, to))?;
            let plan = decision.plan(order, &change).await?;
            Ok(CheckedOrder { order, decision, change, plan })
        })
    }

    pub(super) async fn current_view(&self) -> Result<SiteView, RoleChangeError> {
        let current = self.consensus().read_index(Instant::now() + PROPOSAL_TIMEOUT).await;
        current.ok().and_then(|()| self.view()).ok_or_else(no_quorum)
    }

    /// Waits for the end of an order that was `stored` after the view `before`.
    async fn await_outcome(
        &self,
        before: &SiteView,
        stored: &Change,
    ) -> Result<(), RoleChangeError> {
        let deadline = Instant::now() + COMPLETION_MAX;
        let opening_due =
            Instant::now() + self.with_store_calls(before.permit_ttl() + OPENING_LATE_AFTER, 10);
        while Instant::now() < deadline {
            world::sleep(POLL_INTERVAL).await;
            let Some(view) = self.view().filter(|it| it.site.changes > before.site.changes) else {
                continue;
            };
            let awaits_successor = view.phase == Phase::Standby
                && before.phase == Phase::Primary
                && view.site.next_segment == 1;
            if awaits_successor {
                // The new primary's report is awaited; the last response stays if this fails.
                let _noted =
                    world::timeout(PROPOSAL_TIMEOUT, self.read_witness(&view, view.chain.home))
                        .await;
            }
            let last =
                view.site.history.last().map(|event| event.detail.as_str()).unwrap_or_default();
            let state = self.observations().witness;
            let has_failed_over = self.has_failed_over(before, &view, &state);
            match outcome(stored, &self.facts(&view), has_failed_over, &state) {
                Outcome::Pending
                    if awaits_successor
                        && state.permit.is_none()
                        && Instant::now() > opening_due =>
                {
                    return Err(RoleChangeError::Unfinished(SUCCESSOR_SILENT.to_owned()));
                }
                Outcome::Pending => {}
                Outcome::Done if view.phase != Phase::Primary => return Ok(()),
                Outcome::Done => {
                    if self.consensus().barrier(view.site.chain.epoch, deadline).await.is_ok() {
                        return Ok(());
                    }
                }
                Outcome::Undone => {
                    return Err(RoleChangeError::Undone(format!("{}: {last}", self.standing())));
                }
                Outcome::Superseded => {
                    let text =
                        format!("the roles have changed in another way, and {}", self.standing());
                    return Err(RoleChangeError::Unfinished(format!(
                        "{text}; see mainstay dr history"
                    )));
                }
            }
        }
        Err(self.unfinished())
    }

    /// Whether a failover has happened between two views, by the history or by the jump of the
    /// revision that the witness knows.
    fn has_failed_over(&self, before: &SiteView, now: &SiteView, state: &WitnessState) -> bool {
        let mut since = now.site.history.iter().filter(|event| event.epoch > before.chain.epoch);
        let jumped = self.consensus().read(Store::revision) + EPOCH_JUMP;
        since.any(|event| matches!(event.kind, SiteEventKind::Failover | SiteEventKind::Deposed))
            || state.successor_of(before.chain.epoch).is_some_and(|last| last.revision >= jumped)
    }

    /// What this site is now.
    fn standing(&self) -> &'static str {
        match self.phase() {
            Phase::Primary if self.consensus().is_site_open() => "this site takes writes",
            Phase::Primary => "this site is the primary",
            Phase::Fenced | Phase::Joining => "this cluster is fenced",
            Phase::Standby | Phase::Filling { .. } | Phase::Deposed => {
                "the other site is the primary"
            }
            _changing => "this site takes no writes",
        }
    }

    /// Says which site takes writes while an order has not ended, and how to go on.
    fn unfinished(&self) -> RoleChangeError {
        let (seen, epoch) = (self.observations(), self.view().map_or(0, |view| view.chain.epoch));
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
