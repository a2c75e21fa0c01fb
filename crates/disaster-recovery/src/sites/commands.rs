//! Switchover, failover and failback at an operator's request. The request is checked, becomes a
//! [`RoleChangePlan`], and is executed as one replicated change; the leaders of both sites do the
//! rest, whether or not a caller waits for it.

use std::time::Duration;

use mainstay_consensus::ProposeError;
use mainstay_kv::{Refusal, SiteChange, SiteRole, Store, Successor, Takeover};
use mainstay_world::{self as world, BoxFuture, Instant, with_causes};

use crate::{
    sabotage,
    sites::{
        PROPOSAL_TIMEOUT, SiteReport, SiteStepError, SiteView, Sites, Witness, WitnessError,
        WitnessState, fencing, primary_replacement, shared_store_proof,
    },
};

/// How long the standby may take to report the revision that the primary has now.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// How long a request is waited for.
const COMPLETION_MAX: Duration = Duration::from_secs(30);

/// How often its progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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

/// A request that was not completed. All but [`RoleChangeError::Unfinished`] changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RoleChangeError {
    /// This site cannot change anything.
    #[error("this site has no leader with a quorum; see mainstay status")]
    NoQuorum,
    /// Another change of roles is running.
    #[error("a switchover or failover is under way; wait until mainstay dr status shows its end")]
    Busy,
    /// A switchover at the standby.
    #[error(
        "this site is the standby; send the command to the primary{}, or run mainstay dr failover if \
         that is lost", at(.0)
    )]
    IsStandby(String),
    /// A failover at the primary.
    #[error(
        "this site is the primary; run mainstay dr switchover, or send the command to the standby{}", at(.0)
    )]
    IsPrimary(String),
    /// A failback at the first primary.
    #[error("the first primary is the primary already; mainstay dr switchover moves away from it")]
    IsHome,
    /// The standby has no state of the chain.
    #[error(
        "this standby is not filled yet; wait for it, or make a new cluster with mainstay restore"
    )]
    NotFilled,
    /// The request needs a witness.
    #[error(
        "without a witness the sites know nothing of each other; start both with --witness, or stop \
         the primary and run mainstay dr failover --force at the standby"
    )]
    NoWitness,
    /// The witness does not respond.
    #[error("{0}; bring it back, or if the primary is lost, run mainstay dr failover --force")]
    Witness(#[from] WitnessError),
    /// The archive does not respond.
    #[error("{0}; the sites cannot change roles without it")]
    Archive(String),
    /// The permit has not expired.
    #[error(
        "the primary holds the permit, so it was alive seconds ago; run mainstay dr switchover \
         there{}, or repeat this when the permit has expired", at(.0)
    )]
    PrimaryAlive(String),
    /// A third cluster is taking over.
    #[error("cluster {0} has taken the permit; see mainstay dr status there")]
    OtherHolder(u64),
    /// The primary went on without its archive.
    #[error(
        "the primary acknowledged writes while it could not archive them, up to revision {0} at \
         least; bring it back, or give them up with mainstay dr failover --force"
    )]
    Ineligible(u64),
    /// One of the two proofs is missing.
    #[error(
        "the sites have not shown that they use the same archive, so the standby may lack writes up \
         to revision {0}; give both the same one, or if the primary is lost, give those writes up \
         with mainstay dr failover --force"
    )]
    Unproven(u64),
    /// The cluster is no site of its pair yet.
    #[error(
        "this cluster is fenced; see mainstay dr status, or make it the primary with the state that \
         it has: mainstay dr failover --force"
    )]
    Fenced,
    /// No standby keeps up.
    #[error(
        "no standby has reported revision {0} within {seconds} s; repeat this when mainstay dr status shows \
         one without lag", seconds = CATCH_UP_MAX.as_secs()
    )]
    StandbyLags(u64),
    /// The standby began the failover and could not finish it.
    #[error("the failover was given up: {0}")]
    Abandoned(String),
    /// The request was accepted, or may have been.
    #[error(
        "the change has not ended yet and goes on by itself; see mainstay dr status at both sites"
    )]
    Unfinished,
}

fn archive_error(error: &dyn std::error::Error) -> RoleChangeError {
    RoleChangeError::Archive(with_causes(error))
}

fn at(endpoint: &str) -> String {
    if endpoint.is_empty() { String::new() } else { format!(" (--endpoints {endpoint})") }
}

impl Sites {
    /// Whether this standby may take the permit once it has reached the primary's last report;
    /// returns the bound of the loss.
    pub(super) fn check_failover(
        &self,
        state: &WitnessState,
        view: &SiteView,
    ) -> Result<u64, RoleChangeError> {
        let is_proven = |last: &SiteReport| {
            last.has_read(view.identity.cluster_id, Some(self.store()))
                && !self.observations.borrow().doubts_store
                || sabotage::skips_proofs(&self.options.buggify)
        };
        match &state.primary {
            None => Err(RoleChangeError::NoWitness),
            Some(last) if last.epoch > view.chain.epoch => {
                Err(RoleChangeError::OtherHolder(last.cluster_id))
            }
            Some(last) if state.permit.is_some() => {
                Err(RoleChangeError::PrimaryAlive(last.endpoint.clone()))
            }
            // The primary never had the permit, so it acknowledged only what was archived.
            Some(last) if last.epoch < view.chain.epoch => Ok(0),
            Some(last) => match last.loss_ms_max {
                None => Err(RoleChangeError::Ineligible(last.revision)),
                Some(bound) if is_proven(last) => Ok(bound),
                Some(_bound) => Err(RoleChangeError::Unproven(last.revision)),
            },
        }
    }

    /// Checks a request, and says what it would do.
    ///
    /// # Errors
    /// [`RoleChangeError`]; nothing was changed.
    pub fn plan(
        &self,
        order: RoleChange,
    ) -> BoxFuture<'_, Result<RoleChangePlan, RoleChangeError>> {
        Box::pin(async move {
            let current = self.consensus().read_index(Instant::now() + PROPOSAL_TIMEOUT).await;
            let view = current.ok().and_then(|()| self.view()).ok_or(RoleChangeError::NoQuorum)?;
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
            match self.change(plan.change.clone()).await {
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
        let old = self.witness()?.read(view.chain.home).await?.standby;
        let mut refusal = RoleChangeError::StandbyLags(revision);
        while Instant::now() < deadline {
            world::sleep(POLL_INTERVAL).await;
            let state = self.witness()?.read(view.chain.home).await?;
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
            let state = self.witness()?.read(view.chain.home).await?;
            let bound = self.check_failover(&state, view)?;
            let Some(reported) = shared_store_proof::reported(&state, view) else {
                return Ok(bound);
            };
            let found = shared_store_proof::find(self, view, reported)
                .await
                .map_err(|error| archive_error(&error))?;
            let is_stuck = self.observations().lags_report && self.observations().error.is_some();
            let revision = state.primary.map_or(0, |last| last.revision);
            found
                .filter(|_to| !is_stuck)
                .map(|_to| bound)
                .ok_or(RoleChangeError::Unproven(revision))
        };
        let (takeover, loss_ms_max, overrides) = match checked.await {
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
        let steps = [
            first,
            "it applies what the chain holds and ends the chain, which fences the old primary",
            "it opens with a higher revision; watches end as compacted, leases begin anew",
        ];
        Ok(RoleChangePlan {
            steps: steps.map(str::to_owned).into(),
            duration: self.estimate(view).await?,
            kept_revision: self.consensus().read(Store::revision),
            loss_ms_max,
            overrides,
            epoch: view.chain.epoch + 1,
            change: SiteChange { takeover: Some(takeover), ..view.site.change() },
        })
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
        let chain = chain.map_err(|error| archive_error(&error))?;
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
            duration: self.options.permit_ttl + self.estimate(view).await?,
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
            Err(_elapsed) => {
                Err(RoleChangeError::Archive("the archive does not respond".to_owned()))
            }
        }
    }

    fn witness(&self) -> Result<&dyn Witness, RoleChangeError> {
        self.options.witness.as_deref().ok_or(RoleChangeError::NoWitness)
    }
}
