//! Who wrote and who watches a key.

use mainstay_api::KeyUse;

use crate::{
    client::Client, error::CallError, kv::keys::QueryBuilder, response::Response, retry::Call,
};

impl Client {
    /// Up to `limit` authors and watchers of a key, as the responding node knows them.
    ///
    /// # Errors
    /// [`CallError`]; it needs the role `root`.
    pub async fn key_use(&self, key: &[u8], limit: u64) -> Result<Response<KeyUse>, CallError> {
        let mut path = "/v1/key-use".to_owned();
        let mut query = QueryBuilder::new(&mut path);
        query.base64("key_base64", key);
        query.number("limit", limit);
        self.call_json(&Call::read(path)).await
    }
}
