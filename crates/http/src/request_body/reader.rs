//! Reads the bodies of requests to the native API, and says which limit one exceeds.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http_body::Body;
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_service::request_limits::{
    ArrivingBody, BodyBudget, BodyError, ListLimitError, ListLimits,
};

/// The limit for bodies that only have a few fields. A larger body is read only after its client is
/// authenticated.
pub(crate) const SMALL_BODY_BYTES_MAX: usize = 64 * 1024;

/// Reads the bodies of all requests to the native API.
pub(crate) struct BodyReader {
    budget: BodyBudget,
}

impl BodyReader {
    pub(crate) const fn new(budget: BodyBudget) -> Self {
        Self { budget }
    }

    /// Reads the body of a request. One larger than `limit` bytes is refused as early as possible.
    pub(crate) async fn read(
        &self,
        body: impl Body<Data = Bytes> + Unpin,
        limit: usize,
    ) -> Result<Bytes, Problem> {
        let read = ArrivingBody::new(body).whole(&self.budget, limit, None).await;
        read.map_err(|error| problem(error, limit))
    }

    /// As [`Self::read`], for JSON with lists. The first item over their limits ends the
    /// reading, with the error that `refusal` makes.
    pub(crate) async fn read_json(
        &self,
        body: impl Body<Data = Bytes> + Unpin,
        (limit, lists): (usize, ListLimits),
        refusal: fn(ListLimitError) -> Problem,
    ) -> Result<Bytes, Problem> {
        let read = ArrivingBody::new(body).whole(&self.budget, limit, Some(lists)).await;
        read.map_err(|error| match error {
            BodyError::Lists(excess) => refusal(excess),
            other => problem(other, limit),
        })
    }
}

fn problem(error: BodyError, limit: usize) -> Problem {
    match error {
        BodyError::TooLarge | BodyError::Lists(_) => Problem::too_large("the body", limit),
        BodyError::Budget(exceeded) => {
            Problem::overloaded(exceeded.to_string(), Duration::from_millis(500))
        }
        BodyError::BrokenOff => Problem::bad_request(ErrorCode::BadRequest, "the body broke off"),
        BodyError::Late => {
            let title = "The request did not arrive";
            let detail = "the body did not arrive within 30 seconds";
            Problem::new(StatusCode::REQUEST_TIMEOUT, ErrorCode::BadRequest, title, detail)
        }
    }
}
