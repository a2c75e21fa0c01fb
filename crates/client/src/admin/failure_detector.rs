//! The failure detector of a node, and the latest elections with their causes.

use mainstay_api::FailureDetector;

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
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
