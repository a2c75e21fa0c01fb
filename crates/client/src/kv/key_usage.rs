//! Who wrote and who watches a key.

use mainstay_api::KeyUse;

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
    /// Up to `limit` authors and watchers of a key, as the responding node knows them.
    ///
    /// # Errors
    /// [`CallError`]; it needs the role `root`.
    pub async fn key_use(&self, key: &[u8], limit: u64) -> Result<Response<KeyUse>, CallError> {
        self.call_json(&Call::read("/v1/key-use").base64("key_base64", key).number("limit", limit))
            .await
    }
}
