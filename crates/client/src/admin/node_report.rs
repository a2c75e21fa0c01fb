//! The measurements of a node: disk, store and connections.

use mainstay_api::{NodeReport, Report};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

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
}
