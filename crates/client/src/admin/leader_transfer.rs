//! Transferring the leadership to another node.

use http::Method;
use mainstay_api::{LeaderChange, LeaderRequest};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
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
}
