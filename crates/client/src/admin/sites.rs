//! The state of a site, and changes of the roles of a primary and its standby.

use std::time::Duration;

use http::Method;
use mainstay_api::{
    PairPlan, PairStatus, PauseRequest, RulesRequest, SitePlan, SiteRequest, SiteStatus,
    WitnessRequest,
};
use mainstay_world::Instant;
use serde::{Serialize, de::DeserializeOwned};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

/// Longer than a node takes to check an order and to wait for its completion.
const ORDER_TIME_MAX: Duration = Duration::from_secs(60);

/// A change of roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiteCommand {
    /// To the primary: hand over to the standby.
    Switchover,
    /// To the standby: take over from a lost primary.
    Failover,
    /// To the primary: hand back to the site that was the first one.
    Failback,
    /// To the primary: hand over, and get it back.
    Drill,
}

impl Client {
    /// The site of the responding node.
    ///
    /// # Errors
    /// [`CallError`]; the code is `no_archive` if the node has none.
    pub async fn site(&self) -> Result<Response<SiteStatus>, CallError> {
        self.call_json(&Call::read("/v1/dr")).await
    }

    /// Changes the roles, and waits until the new primary takes writes.
    ///
    /// # Errors
    /// [`CallError`]; the code is `site_order_refused` if nothing was changed.
    pub async fn order_site(
        &self,
        order: SiteCommand,
        request: SiteRequest,
    ) -> Result<Response<SitePlan>, CallError> {
        let path = match order {
            SiteCommand::Switchover => "/v1/dr/switchover",
            SiteCommand::Failover => "/v1/dr/failover",
            SiteCommand::Failback => "/v1/dr/failback",
            SiteCommand::Drill => "/v1/dr/drill",
        };
        self.order(path, &request).await
    }

    /// At the primary: makes the site with this name or cluster id the primary. If it is that already,
    /// this succeeds and changes nothing, so the call can be repeated.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn switch_over_to(
        &self,
        site: &str,
        dry_run: bool,
    ) -> Result<Response<SitePlan>, CallError> {
        let call = Call::write(Method::POST, "/v1/dr/switchover").parameter("to", Some(site));
        let call = call.json(&SiteRequest { dry_run, force: false });
        self.call_json_until(&call, Instant::now() + ORDER_TIME_MAX).await
    }

    /// Takes back an order at the responding site that has not taken effect; with `force`, also a
    /// switchover that may have.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn cancel_order(
        &self,
        request: SiteRequest,
    ) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/cancel", &request).await
    }

    /// Pauses automatic failover; either site takes this.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn pause_failover(
        &self,
        request: &PauseRequest,
    ) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/pause", request).await
    }

    /// Ends a pause of automatic failover.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn resume_failover(&self, dry_run: bool) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/resume", &SiteRequest { dry_run, force: false }).await
    }

    /// The rules of the archive and of the pair of sites, as the responding node has them.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn pair(&self) -> Result<Response<PairStatus>, CallError> {
        self.call_json(&Call::read("/v1/dr/pair")).await
    }

    /// At the primary: makes the options on which all its voters agree the rules of the pair.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn apply_pair_options(&self, dry_run: bool) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/pair/apply", &SiteRequest { dry_run, force: false }).await
    }

    /// At the primary: sets rules of the archive and of the pair.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn set_pair_rules(
        &self,
        request: &RulesRequest,
    ) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/pair/rules", request).await
    }

    /// At the primary: makes both sites use another witness.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn move_witness(
        &self,
        request: &WitnessRequest,
    ) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/pair/witness", request).await
    }

    /// Checks that the responding site could use another witness, and changes nothing.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn check_witness(
        &self,
        request: &WitnessRequest,
    ) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/pair/witness/check", request).await
    }

    /// At the primary: dissolves the pair; with `force`, although the standby cannot learn of it.
    ///
    /// # Errors
    /// As [`Self::order_site`].
    pub async fn leave_pair(&self, request: SiteRequest) -> Result<Response<PairPlan>, CallError> {
        self.order("/v1/dr/pair/leave", &request).await
    }

    async fn order<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &(impl Serialize + Sync),
    ) -> Result<Response<T>, CallError> {
        let call = Call::write(Method::POST, path).json(request);
        self.call_json_until(&call, Instant::now() + ORDER_TIME_MAX).await
    }
}
