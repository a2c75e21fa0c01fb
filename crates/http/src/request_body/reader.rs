//! Reads the bodies of requests to the native API, and says which limit one exceeds.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::StatusCode;
use http_body::Body;
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_service::Connection;
use mainstay_service::request_limits::{ArrivingBody, BodyError, ListLimitError, ListLimits};

use crate::state::AppState;

/// The limit for bodies that only have a few fields. A larger body is read only after its client is
/// authenticated.
pub(crate) const SMALL_BODY_BYTES_MAX: usize = 64 * 1024;

impl AppState {
    /// Reads the body of a request. One larger than `limit` bytes is refused as early as possible.
    pub(crate) async fn read_body(
        &self,
        body: impl Body<Data = Bytes> + Unpin,
        limit: usize,
        connection: Option<&Arc<Connection>>,
    ) -> Result<Bytes, Problem> {
        let budget = self.service.body_budget().of(connection);
        let read = ArrivingBody::new(body).whole(&budget, limit, None).await;
        read.map_err(|error| problem(error, limit))
    }

    /// Reads the body of a form or another small request.
    ///
    /// # Errors
    /// It is too large, or does not arrive.
    pub async fn read_small_body(
        &self,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Result<Bytes, Problem> {
        self.read_body(body, SMALL_BODY_BYTES_MAX, None).await
    }

    /// As [`Self::read_body`], for JSON with lists. The first item over their limits ends the
    /// reading, with the error that `refusal` makes.
    pub(crate) async fn read_json(
        &self,
        body: impl Body<Data = Bytes> + Unpin,
        (limit, lists): (usize, ListLimits),
        refusal: fn(ListLimitError) -> Problem,
        connection: Option<&Arc<Connection>>,
    ) -> Result<Bytes, Problem> {
        let budget = self.service.body_budget().of(connection);
        let read = ArrivingBody::new(body).whole(&budget, limit, Some(lists)).await;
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
