//! The state of the cluster, on request and to discover the members, and its leadership.

use http::{Method, StatusCode};
use mainstay_api::{Cluster, FailureDetector, Health, LeaderChange, LeaderRequest, Version};
use mainstay_world::{Instant, spawn};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
    /// Starts a refresh of the members in the background if it is due.
    pub(crate) fn refresh_members_if_due(&self, now: Instant) {
        if self.shared.endpoints.is_refresh_due(now) {
            let client = self.clone();
            spawn(async move { client.refresh_members().await });
        }
    }

    /// Requests the members from one node after another until one responds.
    async fn refresh_members(&self) {
        let shared = &*self.shared;
        let call = Call::read("/v1/cluster");
        let mut tried = Vec::new();
        let response = loop {
            let now = Instant::now();
            let Some(node) = shared.endpoints.pick(&tried, now) else { break None };
            if !tried.is_empty() && !shared.try_charge_retry(now) {
                break None;
            }
            tried.push(node.endpoint().clone());
            match shared.attempt(&node, &call, now + shared.options.attempt_timeout).await {
                Ok(response) => match serde_json::from_slice::<Cluster>(&response.body) {
                    Ok(cluster) => break Some(cluster),
                    Err(error) => tracing::debug!(%error, "the members cannot be read"),
                },
                Err(error) => tracing::debug!(%error, "the members were not told"),
            }
        };
        shared.endpoints.refreshed(response.as_ref(), Instant::now());
    }

    /// The cluster, as seen by the responding node.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn cluster(&self) -> Result<Response<Cluster>, CallError> {
        self.call_json(&Call::read("/v1/cluster")).await
    }

    /// The health of the responding node; nodes that cannot serve requests respond as well.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn health(&self) -> Result<Response<Health>, CallError> {
        let call = Call::read("/health").accepting(StatusCode::SERVICE_UNAVAILABLE);
        self.call_json(&call).await
    }

    /// Returns if the process of a node responds, even while it starts or is in no cluster.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn live(&self) -> Result<(), CallError> {
        self.call(&Call::read("/livez")).await.map(|_response| ())
    }

    /// The versions of the responding node.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn version(&self) -> Result<Response<Version>, CallError> {
        self.call_json(&Call::read("/version")).await
    }

    /// Transfers the leadership to the member with this name or id, or by default to the healthiest
    /// voter that is caught up.
    ///
    /// A transfer that may have started is not retried: if the response is lost, the error's
    /// [`took_effect`](CallError::took_effect) is unknown, and [`Client::cluster`] returns the
    /// present leader.
    ///
    /// # Errors
    /// [`CallError`]; if the leader refuses and stays, the [`code`](CallError::code) states the
    /// reason.
    pub async fn transfer_leadership(
        &self,
        to: Option<&str>,
    ) -> Result<Response<LeaderChange>, CallError> {
        let call = Call::write(Method::POST, "/v1/cluster/leader");
        let request = LeaderRequest { to: to.map(str::to_owned) };
        self.call_json(&call.json(&request)).await
    }

    /// The failure detector of the responding node, with its latest elections: at most
    /// `elections_max`, up to 1,000.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn failure_detector(
        &self,
        elections_max: u32,
    ) -> Result<Response<FailureDetector>, CallError> {
        self.call_json(&Call::read(format!("/v1/failure-detector?limit={elections_max}"))).await
    }
}
