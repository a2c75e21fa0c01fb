//! The measurements, limits, integrity and records of the responding node. [`Client::only`] selects
//! the node.

use std::ops::RangeInclusive;

use http::Method;
use mainstay_api::{
    Capacity, CircuitBreaker, Integrity, KeyUse, NodeReport, Protection, ProtectionChange,
    Refusals, Reliability, Repairs, Report, Scrubbed, Usage, Warnings,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

/// A state that a circuit breaker keeps until it is reset or its node restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForcedBreakerState {
    /// It rejects all calls.
    Open,
    /// It lets all calls through.
    Closed,
}

impl Client {
    /// The measurements of the responding node.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn node(&self) -> Result<Response<NodeReport>, CallError> {
        self.call_json(&Call::read("/v1/node")).await
    }

    /// All that the responding node says about itself, with settings that this client may not know.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn report(&self) -> Result<Response<Report>, CallError> {
        self.call_json(&Call::read("/v1/node/report")).await
    }

    /// The alerts, health checks, budgets and circuit breakers of the responding node.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn reliability(&self) -> Result<Response<Reliability>, CallError> {
        self.call_json(&Call::read("/reliability")).await
    }

    /// Closes a circuit breaker of the responding node, or forces it into a state.
    ///
    /// # Errors
    /// [`CallError`]; the code is `breaker_not_found` if the node has none of that name.
    pub async fn reset_breaker(
        &self,
        name: &str,
        force: Option<ForcedBreakerState>,
    ) -> Result<Response<CircuitBreaker>, CallError> {
        let hold = force.map(|state| match state {
            ForcedBreakerState::Open => "open",
            ForcedBreakerState::Closed => "closed",
        });
        let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
        let call = Call::write(Method::POST, format!("/reliability/circuit-breaker/{name}/reset"));
        self.call_json(&call.parameter("hold", hold).repeatable()).await
    }

    /// What the responding node uses of its resources.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn capacity(&self) -> Result<Response<Capacity>, CallError> {
        self.call_json(&Call::read("/v1/capacity")).await
    }

    /// The slow voters that the responding node knows of, and its resources that run out.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn warnings(&self) -> Result<Response<Warnings>, CallError> {
        self.call_json(&Call::read("/v1/warnings")).await
    }

    /// The limits of the responding node.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn protection(&self) -> Result<Response<Protection>, CallError> {
        self.call_json(&Call::read("/v1/protection")).await
    }

    /// Changes limits of the responding node until its restart: all that are named, or none.
    ///
    /// # Errors
    /// [`CallError`]; the code is `bad_setting` if a setting is refused.
    pub async fn change_protection(
        &self,
        change: &ProtectionChange,
    ) -> Result<Response<Protection>, CallError> {
        let call = Call::write(Method::PUT, "/v1/protection").json(change);
        self.call_json(&call.repeatable()).await
    }

    /// Stores the settings of `change` that concern clients in the cluster.
    ///
    /// # Errors
    /// [`CallError`]; the code is `bad_setting` if a setting is refused.
    pub async fn store_protection(
        &self,
        change: &ProtectionChange,
    ) -> Result<Response<Protection>, CallError> {
        self.call_json(&Call::write(Method::PUT, "/v1/cluster/protection/stored").json(change))
            .await
    }

    /// As [`Self::change_protection`] after [`Self::store_protection`]: the responding node changes
    /// what describes its machine, and follows the cluster in the other settings.
    ///
    /// # Errors
    /// As [`Self::change_protection`].
    pub async fn follow_protection(
        &self,
        change: &ProtectionChange,
    ) -> Result<Response<Protection>, CallError> {
        self.call_json(
            &Call::write(Method::PUT, "/v1/protection")
                .flag("follow", true)
                .json(change)
                .repeatable(),
        )
        .await
    }

    /// The space one level below `prefix`, and the load of the clients of all members; about
    /// `limit` rows of each, up to 1,000.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn usage(&self, prefix: &[u8], limit: u64) -> Result<Response<Usage>, CallError> {
        let call = Call::read("/v1/usage").number("limit", limit);
        self.call_json(&if prefix.is_empty() { call } else { call.base64("prefix_base64", prefix) })
            .await
    }

    /// As [`Self::key_use`], for all keys with a prefix.
    ///
    /// # Errors
    /// As [`Self::key_use`].
    pub async fn prefix_use(
        &self,
        prefix: &[u8],
        limit: u64,
    ) -> Result<Response<KeyUse>, CallError> {
        self.call_json(
            &Call::read("/v1/key-use").base64("prefix_base64", prefix).number("limit", limit),
        )
        .await
    }

    /// What the responding node has verified and when, and its damage.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn integrity(&self) -> Result<Response<Integrity>, CallError> {
        self.call_json(&Call::read("/v1/integrity")).await
    }

    /// Lets the responding node verify its memory and files now, and waits for the result. That can
    /// take much longer than the default timeout.
    ///
    /// # Errors
    /// [`CallError`]. Damage is a result, and no error.
    pub async fn scrub(&self) -> Result<Response<Scrubbed>, CallError> {
        self.call_json(&Call::write(Method::POST, "/v1/scrub")).await
    }

    /// The repairs of the responding node, with its latest events: at most `events_max`, up to
    /// 1,000.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn repairs(&self, events_max: u32) -> Result<Response<Repairs>, CallError> {
        self.call_json(&Call::read(format!("/v1/repairs?limit={events_max}"))).await
    }

    /// The newest requests that the responding node refused within `at_ms`, in milliseconds since
    /// 1970: those of `user` or of everybody, at most `limit` (up to 10,000).
    ///
    /// # Errors
    /// [`CallError`]; it needs the role `root`.
    pub async fn refusals(
        &self,
        at_ms: RangeInclusive<u64>,
        user: Option<&str>,
        limit: u32,
    ) -> Result<Response<Refusals>, CallError> {
        let call = Call::read("/v1/refusals")
            .number("since_ms", *at_ms.start())
            .number("until_ms", *at_ms.end());
        self.call_json(&call.number("limit", u64::from(limit)).parameter("user", user)).await
    }

    /// Up to `limit` authors and watchers of a key, as the responding node knows them.
    ///
    /// # Errors
    /// [`CallError`]; it needs the role `root`.
    pub async fn key_use(&self, key: &[u8], limit: u64) -> Result<Response<KeyUse>, CallError> {
        self.call_json(&Call::read("/v1/key-use").base64("key_base64", key).number("limit", limit))
            .await
    }
}
