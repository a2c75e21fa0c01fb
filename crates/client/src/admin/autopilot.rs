//! The autopilot: the membership changes that the leader makes automatically.

use mainstay_api::Autopilot;

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
    /// The state of the autopilot, with its newest `limit` decisions (at most 1,000).
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn autopilot(&self, limit: usize) -> Result<Response<Autopilot>, CallError> {
        self.call_json(&Call::read(format!("/v1/cluster/autopilot?limit={limit}"))).await
    }
}
