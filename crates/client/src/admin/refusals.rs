//! The requests that a node has refused.

use std::ops::RangeInclusive;

use mainstay_api::Refusals;

use crate::{client::Client, error::CallError, response::Response, retry::Call};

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
        let call = Call::read("/v1/refusals")
            .number("since_ms", *at_ms.start())
            .number("until_ms", *at_ms.end());
        self.call_json(&call.number("limit", u64::from(limit)).parameter("user", user)).await
    }
}
