//! What a node does about damage to its own data.

use mainstay_api::Repairs;

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
    /// The repairs of the responding node, with its latest events: at most `events_max`, up to
    /// 1,000.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn repairs(&self, events_max: u32) -> Result<Response<Repairs>, CallError> {
        self.call_json(&Call::read(format!("/v1/repairs?limit={events_max}"))).await
    }
}
