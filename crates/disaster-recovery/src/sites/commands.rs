//! Switchover, failover and failback at an operator's request. The request is checked, becomes a
//! [`RoleChangePlan`], and is executed as one replicated change; the leaders of both sites do the
//! rest, whether or not a caller waits for it.

use std::time::Duration;

use mainstay_consensus::ProposeError;
use mainstay_kv::{
    PAIR_FORMAT, Refusal, SiteChange, SiteEvent, SiteEventKind, SiteRole, Store, Successor,
    Takeover,
};
use mainstay_world::{self as world, BoxFuture, Instant};

use crate::sites::{
    PROPOSAL_TIMEOUT, SiteReport, SiteStepError, SiteView, Sites, WitnessState, failover, fencing,
    primary_replacement,
    role_change_error::{RoleChangeError, archive_error},
    shared_store_proof,
    takeover_limit::ORDER_VALID_FOR,
};

/// How long the standby may take to report the revision that the primary has now.
pub(super) const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// How long a request is waited for: until an order that was not carried out has expired.
const COMPLETION_MAX: Duration = ORDER_VALID_FOR.saturating_add(Duration::from_secs(2));

/// How often its progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const NO_RESPONSE: &str = "the archive does not respond";

/// A change of roles that an operator requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleChange {
    /// The primary hands over to the standby.
    Switchover,
    /// A switchover, allowed only if the standby is the site that was the first primary.
    Failback,
    /// A switchover after which the standby switches back.
    Drill,
    /// The standby takes over from a primary whose permit has expired.
    Failover,
    /// The standby takes over, whatever the witness says.
    ForcedFailover,
}

/// What a request will do.
#[derive(Debug, Clone)]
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
    /// The time until the new primary takes writes, estimated from the latency of the archive.
    pub duration: Duration,
    /// The epoch after it.
    pub epoch: u64,
    pub(super) change: SiteChange,
}

impl Sites {
    /// Checks a request, and says what it would do.
    ///
    /// # Errors
    /// [`RoleChangeError`]; nothing was changed.
    pub fn plan(
        &self,
        order: RoleChange,
    ) -> BoxFuture<'_, Result<RoleChangePlan, RoleChangeError>> {
        Box::pin(async move {
            let view = self.current_view().await?;
            let is_failover = matches!(order, RoleChange::Failover | RoleChange::ForcedFailover);
            let WitnessState { primary, standby, .. } = self.observations().witness;
            let endpoint = |report: Option<SiteReport>| report.unwrap_or_default().endpoint;
            // A restored cluster at the site that began as the standby is not checked by itself.
            let is_new = view.site.chain.id == 0
                && (self.observations().fenced_by.is_some()
                    || self.consensus().primary_epoch().is_err()
                        && self.consensus().read(Store::revision) > 1);
            match view.site.role {
                SiteRole::Closed(_) => Err(RoleChangeError::Busy),
                _ if is_new && order == RoleChange::ForcedFailover => {
                    self.plan_replacement(&view).await
                }
                _ if is_new => Err(RoleChangeError::Fenced),
                // A forced failover may replace one that is stuck because the witness became
                // unreachable.
                _ if view.site.takeover.is_some() && order != RoleChange::ForcedFailover => {
                    Err(RoleChangeError::Busy)
                }
                SiteRole::Standby if is_failover => self.plan_failover(&view, order).await,
                SiteRole::Standby => Err(RoleChangeError::IsStandby(endpoint(primary))),
                _ if self.consensus().primary_epoch().is_err() => Err(RoleChangeError::NotFilled),
                _ if is_failover => Err(RoleChangeError::IsPrimary(endpoint(standby))),
                _ => self.plan_switchover(&view, order).await,
            }
        })
    }

    /// Carries out a plan, and waits until the new primary is open.
    ///
    /// # Errors
    /// [`RoleChangeError`].
    pub fn execute<'a>(
        &'a self,
        plan: &'a RoleChangePlan,
    ) -> BoxFuture<'a, Result<(), RoleChangeError>> {
        Box::pin(async move {
            let event = plan.change.takeover.and_then(|takeover| self.order_event(takeover));
            match self.change(SiteChange { event, ..plan.change.clone() }).await {
                Err(SiteStepError::Refused(Refusal::SiteChanged)) => {
                    return Err(RoleChangeError::Busy);
                }
                Err(SiteStepError::Propose(ProposeError::RequestRejection(_))) => {
                    return Err(RoleChangeError::NoQuorum);
                }
                _taken_or_unknown => {}
            }
            let deadline = Instant::now() + COMPLETION_MAX;
            while Instant::now() < deadline {
                let (site, witness) = (self.consensus().site(), self.observations().witness);
                let last = witness.primary.unwrap_or_default();
                let is_open = if site.is_primary() {
                    self.consensus().is_site_open()
                } else {
                    last.epoch >= plan.epoch
                };
                if site.chain.epoch >= plan.epoch && is_open {
                    return Ok(());
                }
                let is_abandoned = plan.change.takeover.is_some()
                    && site.changes > plan.change.changes
                    && site.takeover.is_none()
                    && site.chain.epoch < plan.epoch;
                if is_abandoned {
                    let why = site.history.last().map(|event| event.detail.clone());
                    return Err(RoleChangeError::Abandoned(why.unwrap_or_default()));
                }
                world::sleep(POLL_INTERVAL).await;
            }
            Err(RoleChangeError::Unfinished)
        })
    }

    /// The event from which the deadline of an order counts; earlier formats have none.
    fn order_event(&self, takeover: Takeover) -> Option<SiteEvent> {
        let verb = if takeover == Takeover::Forced { "forced" } else { "asked for" };
        let detail =
            format!("an operator {verb} a failover, which has {} s", ORDER_VALID_FOR.as_secs());
        let event = self.event(SiteEventKind::FailoverOrdered, detail);
        (self.consensus().settings().format >= PAIR_FORMAT).then_some(event)
    }

    /// Cancels a failover that an operator has ordered at this site, and says what that does.
    ///
    /// # Errors
    /// [`RoleChangeError`].
    pub fn cancel(&self, dry_run: bool) -> BoxFuture<'_, Result<Vec<String>, RoleChangeError>> {
        Box::pin(async move {
            let view = self.current_view().await?;
            view.site
                .takeover
                .filter(|it| *it != Takeover::Automatic)
                .ok_or(RoleChangeError::NoOrder)?;
            let is_replacement = matches!(view.site.role, SiteRole::Closed(_));
            // An order that is stuck because the archive is away must be cancelled all the same.
            let is_final =
                world::timeout(PROPOSAL_TIMEOUT, primary_replacement::is_final(self, &view)).await;
            let mut steps = vec![format!(
                "this site gives the failover up, and {}",
                if is_replacement { "is fenced again" } else { "stays the standby" }
            )];
            match is_final {
                Ok(Ok(true)) => return Err(RoleChangeError::Final),
                Ok(Ok(false)) => {}
                Ok(Err(_)) | Err(_) => steps.push(
                    "whether it has closed the old primary already could not be checked; see mainstay \
                     dr status there"
                        .to_owned(),
                ),
            }
            if dry_run {
                return Ok(steps);
            }
            match failover::abandon(self, &view, "an operator cancelled it".to_owned()).await {
                Ok(()) => Ok(steps),
                Err(SiteStepError::Refused(_changed)) => Err(RoleChangeError::Busy),
                Err(SiteStepError::Propose(ProposeError::RequestRejection(_))) => {
                    Err(RoleChangeError::NoQuorum)
                }
                Err(_unknown) => Err(RoleChangeError::Unfinished),
            }
        })
    }

    async fn current_view(&self) -> Result<SiteView, RoleChangeError> {
        let current = self.consensus().read_index(Instant::now() + PROPOSAL_TIMEOUT).await;
        current.ok().and_then(|()| self.view()).ok_or(RoleChangeError::NoQuorum)
    }

    async fn plan_switchover(
        &self,
        view: &SiteView,
        order: RoleChange,
    ) -> Result<RoleChangePlan, RoleChangeError> {
        if order == RoleChange::Failback && view.chain.home == view.identity.cluster_id {
            return Err(RoleChangeError::IsHome);
        }
        let duration = self.estimate(view).await?;
        let revision = self.consensus().read(Store::revision);
        let cluster_id = self.standby_at(view, revision).await?;
        let is_drill = order == RoleChange::Drill;
        let mut steps = vec![
            "this site stops taking writes, archives the rest and ends its chain".to_owned(),
            format!(
                "cluster {cluster_id} applies the rest, opens at the same revision and takes the permit"
            ),
            "this site becomes its standby".to_owned(),
        ];
        steps.extend(is_drill.then(|| "the sites switch back in the same way".to_owned()));
        let role = SiteRole::Closed(Some(Successor { cluster_id, is_drill }));
        Ok(RoleChangePlan {
            steps,
            kept_revision: revision,
            loss_ms_max: Some(0),
            overrides: None,
            duration,
            epoch: view.chain.epoch + 1 + u64::from(is_drill),
            change: SiteChange { role, ..view.site.change() },
        })
    }

    /// Waits for a new report of a standby that has `revision`, and returns its cluster.
    async fn standby_at(&self, view: &SiteView, revision: u64) -> Result<u64, RoleChangeError> {
        let (epoch, deadline) = (view.chain.epoch, Instant::now() + CATCH_UP_MAX);
        let old = self.witness_state(view).await?.standby;
        let mut refusal = RoleChangeError::StandbyLags(revision);
        while Instant::now() < deadline {
            world::sleep(POLL_INTERVAL).await;
            let state = self.witness_state(view).await?;
            if let Some(other) = state.primary.as_ref().filter(|last| last.epoch > epoch) {
                return Err(RoleChangeError::OtherHolder(other.cluster_id));
            }
            if state.shares_store() == Some(false) {
                refusal = RoleChangeError::Unproven(revision);
            }
            // Without the permit, this site would take over again as soon as it is the standby.
            if let Some(standby) = state.standby_in(epoch)
                && state.standby != old
                && standby.revision >= revision
                && state.shares_store() == Some(true)
                && state.permit_of(view.identity.cluster_id, epoch).is_some()
            {
                return Ok(standby.cluster_id);
            }
        }
        Err(refusal)
    }

    async fn plan_failover(
        &self,
        view: &SiteView,
        order: RoleChange,
    ) -> Result<RoleChangePlan, RoleChangeError> {
        let checked = async {
            let state = self.witness_state(view).await?;
            let bound = self.check_failover(&state, view)?;
            let Some(reported) = shared_store_proof::reported(&state, view) else {
                return Ok(bound);
            };
            let found = shared_store_proof::find(self, view, reported)
                .await
                .map_err(|error| archive_error(&error))?;
            let is_stuck = !self.observations().keeps_up && self.observations().error.is_some();
            let revision = state.primary.map_or(0, |last| last.revision);
            found
                .filter(|_to| !is_stuck)
                .map(|_to| bound)
                .ok_or(RoleChangeError::Unproven(revision))
        };
        let checked = checked.await;
        // This site would close again as soon as it had opened.
        if let Some(last) = self.observations().witness.successor_of(view.chain.epoch)
            && last.cluster_id != view.identity.cluster_id
            && self.observations().witness_error.is_none()
        {
            return Err(RoleChangeError::Replaced { by: last.cluster_id, home: view.chain.home });
        }
        let (takeover, loss_ms_max, overrides) = match checked {
            Ok(bound) => (Takeover::Requested, Some(bound), None),
            Err(why) if order == RoleChange::ForcedFailover => {
                let fact = why.to_string().split(';').next().map(str::to_owned);
                (Takeover::Forced, None, fact)
            }
            Err(why) => return Err(why),
        };
        let first = if takeover == Takeover::Forced {
            "this site does not wait for the permit: a primary that still runs acknowledges writes \
             until it notices, and they are lost"
        } else {
            "this site takes the permit"
        };
        let mut steps = vec![
            first.to_owned(),
            "it applies what the chain holds and ends the chain, which fences the old primary"
                .to_owned(),
            "it opens with a higher revision; watches end as compacted, leases begin anew"
                .to_owned(),
        ];
        if takeover == Takeover::Forced {
            steps.push(self.writes_given_up(view).await?);
        }
        Ok(RoleChangePlan {
            steps,
            duration: self.estimate(view).await?,
            kept_revision: self.consensus().read(Store::revision),
            loss_ms_max,
            overrides,
            epoch: view.chain.epoch + 1,
            change: SiteChange { takeover: Some(takeover), ..view.site.change() },
        })
    }

    /// Which writes a forced failover gives up, as far as archive and witness know of them.
    async fn writes_given_up(&self, view: &SiteView) -> Result<String, RoleChangeError> {
        let archive = self.archive(view.chain.id);
        let tail = async {
            failover::readable_tail(&archive, archive.newest_segment(0).await?.unwrap_or(0)).await
        };
        let tail = match world::timeout(PROPOSAL_TIMEOUT, tail).await {
            Ok(tail) => tail.map_err(|error| archive_error(&error))?,
            Err(_elapsed) => return Err(RoleChangeError::Archive(NO_RESPONSE.to_owned())),
        };
        let own = self.consensus().read(Store::revision);
        let archived = tail.and_then(|tail| tail.to.state).map_or(own, |state| state.revision);
        let lost = if archived > own {
            format!(
                "after revision {archived}, and those after revision {own} that it cannot read from the archive"
            )
        } else {
            format!("after revision {own}")
        };
        let last =
            self.observations().witness.primary.filter(|last| last.epoch == view.chain.epoch);
        let reached = last.map_or("how far the primary has come is unknown".to_owned(), |last| {
            let age_s = world::wall_clock_ms().saturating_sub(last.wall_ms) / 1_000;
            format!("the primary reported revision {} {age_s} s ago", last.revision)
        });
        Ok(format!("it gives up all writes {lost}; {reached}"))
    }

    async fn plan_replacement(&self, view: &SiteView) -> Result<RoleChangePlan, RoleChangeError> {
        let home = match self.observations().fenced_by {
            Some(home) => Some(home),
            None => fencing::pair_with_own_name(self, view)
                .await
                .map_err(|error| archive_error(&error))?,
        };
        let home = home.ok_or(RoleChangeError::NotFilled)?;
        let chain = primary_replacement::newest_chain(self, view, home).await;
        let chain = chain.map_err(|error| match error {
            SiteStepError::Witness(error) => RoleChangeError::WitnessSilent(error),
            error => archive_error(&error),
        })?;
        let keys = self.consensus().read(Store::key_count);
        let steps = [
            format!(
                "this cluster closes the primary of the pair {home}, and waits for its permit to expire"
            ),
            "it ends the pair's chain, whose points can still be restored".to_owned(),
            format!(
                "it opens with its own state (keys: {keys}), and the other site is filled with that"
            ),
        ];
        let (role, takeover) = (SiteRole::Closed(None), Some(Takeover::Forced));
        Ok(RoleChangePlan {
            steps: steps.into(),
            kept_revision: 0,
            loss_ms_max: None,
            overrides: Some("every write of the pair that this cluster lacks is lost".to_owned()),
            duration: view.permit_ttl() + self.estimate(view).await?,
            epoch: chain.epoch + primary_replacement::EPOCH_STEP,
            change: SiteChange { role, chain, takeover, ..view.site.change() },
        })
    }

    /// Times one call to the archive. A change of roles makes about ten, and waits for one poll.
    async fn estimate(&self, view: &SiteView) -> Result<Duration, RoleChangeError> {
        let (archive, started) = (self.archive(view.chain.id), Instant::now());
        match world::timeout(PROPOSAL_TIMEOUT, archive.list(&archive.names().bases(), "")).await {
            Ok(Ok(_bases)) => Ok(10 * started.elapsed() + 3 * POLL_INTERVAL),
            Ok(Err(error)) => Err(archive_error(&error)),
            Err(_elapsed) => Err(RoleChangeError::Archive(NO_RESPONSE.to_owned())),
        }
    }

    async fn witness_state(&self, view: &SiteView) -> Result<WitnessState, RoleChangeError> {
        view.witness.as_ref().ok_or(RoleChangeError::NoWitness)?;
        Ok(self.read_witness(view).await?)
    }
}
