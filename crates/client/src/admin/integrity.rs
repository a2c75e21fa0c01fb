//! The soundness of the responding node's memory and files. [`Client::only`] selects the node.

use http::Method;
use mainstay_api::{Integrity, Scrubbed};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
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
}
