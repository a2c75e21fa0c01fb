//! The requests that a node has refused.

use std::ops::RangeInclusive;

use mainstay_api::Refusals;

use crate::{
    client::Client, error::CallError, kv::keys::QueryBuilder, response::Response, retry::Call,
};

impl Client {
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
        let mut path = "/v1/refusals".to_owned();
        let mut query = QueryBuilder::new(&mut path);
        query.number("since_ms", *at_ms.start());
        query.number("until_ms", *at_ms.end());
        query.number("limit", limit.into());
        if let Some(user) = user {
            query.bytes("user", user.as_bytes());
        }
        self.call_json(&Call::read(path)).await
    }
}
