//! The reliability, capacity and limits of the responding node. [`Client::only`] selects the node.

use http::Method;
use mainstay_api::{Capacity, CircuitBreaker, Protection, ProtectionChange, Reliability, Warnings};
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
}
