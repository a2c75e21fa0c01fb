//! An operator's orders: each is checked and described, stored as one change, and waited for.

use std::time::Duration;

use mainstay_consensus::ProposeError;
use mainstay_kv::{EPOCH_JUMP, Refusal, SiteEventKind, Store, Takeover};
use mainstay_roles::{
    Change, Obstacle, Order, Outcome, Phase, REPLACEMENT_EPOCHS, Read, Step, WitnessState,
    check_order, checked_loss_ms, outcome,
};
use mainstay_world::{self as world, BoxFuture, Instant};

use crate::sites::{
    PROPOSAL_TIMEOUT, SiteStepError, SiteView, Sites, deadline::ORDER_VALID_FOR, decision::Decision,
};

/// How long an order is waited for: until one that was not carried out has expired.
const COMPLETION_MAX: Duration = ORDER_VALID_FOR.saturating_add(Duration::from_secs(5));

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

/// What an order does.
#[derive(Debug, Clone, Default)]
pub struct RoleChangePlan {
    /// Its steps, as clauses.
    pub steps: Vec<String>,
    /// Every write up to this revision is kept.
    pub kept_revision: u64,
    /// The longest time span of acknowledged writes that is lost, in milliseconds; `None` if there
    /// is no bound.
    pub loss_ms_max: Option<u64>,
    /// The safeguard that is overridden.
    pub overrides: Option<String>,
    /// The time until the new primary takes writes; in a dry run, estimated from the latency of the
    /// archive.
    pub duration: Duration,
    /// The epoch after it.
    pub epoch: u64,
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
    /// Checks an order, and carries it out unless it is a dry run.
    ///
    /// # Errors
    /// [`RoleChangeError`].
    pub fn order(
        &self,
        order: Order,
        dry_run: bool,
    ) -> BoxFuture<'_, Result<RoleChangePlan, RoleChangeError>> {
        Box::pin(async move {
            let checked = self.check(order).await?;
            if dry_run { Ok(checked.plan) } else { checked.carry_out().await }
        })
    }

    /// Checks an order against the newest state of this cluster, which this node has applied
    /// afterwards.
    ///
    /// # Errors
    /// [`RoleChangeError::Refused`].
    pub fn check(&self, order: Order) -> BoxFuture<'_, Result<CheckedOrder<'_>, RoleChangeError>> {
        Box::pin(async move {
            let mut decision = Decision::new(self, self.current_view().await?);
            let change = match decision.run(|facts| check_order(order, facts)).await {
                Step::Change(change) => change,
                Step::Wait(obstacle) => return Err(obstacle.into()),
                other => unreachable!("an order is stored or refused, and not {other:?}"),
            };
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
        while Instant::now() < deadline {
            world::sleep(POLL_INTERVAL).await;
            let Some(view) = self.view().filter(|it| it.site.changes > before.site.changes) else {
                continue;
            };
            if view.phase == Phase::Standby
                && before.phase == Phase::Primary
                && view.site.next_segment == 1
            {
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
                 drill to switch back"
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

impl Decision<'_> {
    /// Describes the `change` by which `order` is stored.
    async fn plan(
        &mut self,
        order: Order,
        change: &Change,
    ) -> Result<RoleChangePlan, RoleChangeError> {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let mut plan = RoleChangePlan {
            kept_revision: self.sites.consensus().read(Store::revision),
            // A change of roles makes about ten calls, and waits for one poll of the standby.
            duration: self.sites.with_store_calls(Duration::from_millis(300), 10),
            epoch: change.chain.epoch + 1,
            ..RoleChangePlan::default()
        };
        match change.phase {
            _ if matches!(order, Order::Cancel | Order::ForcedCancel) => {
                plan.steps = self.cancellation()
            }
            Phase::Draining(to) | Phase::HandingOver(to) => {
                let id = to.cluster_id;
                plan.steps = texts(&[
                    "this site stops taking writes, archives the rest and ends its chain",
                    &format!(
                        "cluster {id} applies the rest, opens at the same revision and takes the permit"
                    ),
                    "this site becomes its standby",
                ]);
                plan.steps.extend(
                    to.is_drill.then(|| "the sites switch back in the same way".to_owned()),
                );
                (plan.loss_ms_max, plan.epoch) = (Some(0), plan.epoch + u64::from(to.is_drill));
            }
            Phase::TakingOver(takeover) => {
                plan.steps = texts(&[
                    if takeover == Takeover::Forced {
                        NO_PERMIT
                    } else {
                        "this site takes the permit"
                    },
                    "it applies what the chain holds and ends the chain, which fences the old primary",
                    "it opens with a higher revision; watches end as compacted, leases begin anew",
                ]);
                match checked_loss_ms(&self.facts) {
                    Ok(bound) => plan.loss_ms_max = Some(bound),
                    Err(Step::Wait(overridden)) => {
                        plan.overrides = Some(overridden.cause());
                        plan.steps.push(self.writes_given_up().await?);
                    }
                    Err(other) => unreachable!("the order was checked, and still needs {other:?}"),
                }
            }
            _replacing => {
                self.sites.check_encryption()?;
                let rules = self.facts.rules;
                let waits = rules.has_witness && !rules.has_left && !self.facts.is_witness_lost;
                let (home, keys) =
                    (change.chain.home, self.sites.consensus().read(Store::key_count));
                let closes = format!(
                    "this cluster closes the primary of the pair {home}, and waits for its permit to expire"
                );
                plan.steps = texts(&[
                    if waits { &closes } else { NO_PERMIT },
                    "it ends the pair's chain, whose points can still be restored",
                    &format!(
                        "it opens with its own state (keys: {keys}), and the other site is filled with that"
                    ),
                ]);
                plan.overrides =
                    Some("every write of the pair that this cluster lacks is lost".to_owned());
                plan.duration += self.view.permit_ttl();
                (plan.kept_revision, plan.epoch) = (0, change.chain.epoch + REPLACEMENT_EPOCHS);
            }
        }
        Ok(plan)
    }

    fn cancellation(&self) -> Vec<String> {
        let (back, doubt) = match self.view.phase {
            Phase::Draining(_) => ("this site gives the switchover up, and takes writes again", None),
            Phase::HandingOver(_) => (
                "this site gives the switchover up, and takes writes again",
                Some("its chain may have ended: the standby then opens, and the writes that this site acknowledges until it notices are lost"),
            ),
            phase => (
                if phase == Phase::Replacing {
                    "this site gives the failover up, and is fenced again"
                } else {
                    "this site gives the failover up, and stays the standby"
                },
                self.facts.read.tail.known().is_none().then_some(
                    "whether it has closed the old primary already could not be checked; see mainstay dr status there",
                ),
            ),
        };
        [back].into_iter().chain(doubt).map(str::to_owned).collect()
    }

    /// Which writes a forced failover gives up, as far as archive and witness know of them.
    async fn writes_given_up(&mut self) -> Result<String, Obstacle> {
        let chain = self.view.chain;
        let read = self
            .run(|facts| facts.read.tail.require(Read::Tail(chain)).err().unwrap_or(Step::Idle));
        if let Step::Wait(obstacle) = read.await {
            return Err(obstacle);
        }
        let own = self.sites.consensus().read(Store::revision);
        let lost = match self.tail.as_ref().and_then(|tail| tail.to.state).map(|it| it.revision) {
            Some(archived) if archived > own => format!(
                "after revision {archived}, and those after revision {own} that it cannot read from the archive"
            ),
            _ => format!("after revision {own}"),
        };
        let last = self.sites.observations().witness.primary.filter(|it| it.epoch == chain.epoch);
        let reached = last.map_or("how far the primary has come is unknown".to_owned(), |last| {
            let age_s = world::wall_clock_ms().saturating_sub(last.wall_ms) / 1_000;
            format!("the primary reported revision {} {age_s} s ago", last.revision)
        });
        Ok(format!("it gives up all writes {lost}; {reached}"))
    }
}

const NO_PERMIT: &str = "this site does not wait for the permit: a primary that still runs acknowledges \
                         writes until it notices, and they are lost";

impl Sites {
    /// Refuses a replacement that would archive in the clear what the pair encrypts: a fenced cluster
    /// stores the rules of its own options.
    fn check_encryption(&self) -> Result<(), RoleChangeError> {
        let recorded = self.observations().recorded_rules;
        let encrypts = self.consensus().gate().pair().rules.key_in_use().is_some();
        if encrypts || !recorded.is_some_and(|rules| rules.is_encrypted) {
            return Ok(());
        }
        let why = "the pair encrypts its archive, and this cluster would not; put the key in the \
                   first line of its key file, and restart it";
        Err(RoleChangeError::Refused(why.to_owned()))
    }
}
