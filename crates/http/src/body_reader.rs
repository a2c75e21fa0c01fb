//! Reads the bodies of requests, within limits for their size, their time and their total memory.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http_body::Body;
use http_body_util::BodyExt as _;
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_service::request_limits::{BodyBudget, JsonLimitScanner, ListLimitError, ListLimits};

/// The limit for bodies that only have a few fields. A larger body is read only after its client is
/// authenticated.
pub(crate) const SMALL_BODY_BYTES_MAX: usize = 64 * 1024;

/// The longest time to receive the body of a request.
const BODY_MAX: Duration = Duration::from_secs(30);

/// Reads the bodies of all requests to the native API.
pub(crate) struct BodyReader {
    /// A body that arrives together with the head is not charged, because it is in the buffer of
    /// the connection.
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
        self.read_checked(body, limit, |_part| Ok(())).await
    }

    /// As [`Self::read`], for JSON with lists. The first item over their limits ends the
    /// reading, with the error that `refusal` makes.
    pub(crate) async fn read_json(
        &self,
        body: impl Body<Data = Bytes> + Unpin,
        (limit, lists): (usize, ListLimits),
        refusal: fn(ListLimitError) -> Problem,
    ) -> Result<Bytes, Problem> {
        let (mut scan, mut has_ended) = (JsonLimitScanner::new(lists), false);
        let check = move |part: &[u8]| {
            has_ended = has_ended || scan.push(part).map_err(refusal)?.is_some();
            Ok(())
        };
        self.read_checked(body, limit, check).await
    }

    async fn read_checked(
        &self,
        mut body: impl Body<Data = Bytes> + Unpin,
        limit: usize,
        mut check: impl FnMut(&[u8]) -> Result<(), Problem>,
    ) -> Result<Bytes, Problem> {
        let too_large = || Problem::too_large("the body", limit);
        let read = async {
            let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
            if announced > limit {
                return Err(too_large());
            }
            let mut first = Bytes::new();
            while first.is_empty() && !body.is_end_stream() {
                match next_data(&mut body).await? {
                    Some(data) => first = data,
                    None => return Ok(first),
                }
            }
            if body.is_end_stream() && first.len() <= limit {
                return check(&first).map(|()| first);
            }
            let mut reservation = self.budget.reservation();
            let mut whole = Vec::new();
            let mut part = first;
            loop {
                let len = whole.len() + part.len();
                if len > limit {
                    return Err(too_large());
                }
                check(&part)?;
                if len > whole.capacity() {
                    let capacity = capacity_for(len, announced).min(limit);
                    reservation.resize(capacity).map_err(|exceeded| {
                        Problem::overloaded(exceeded.to_string(), Duration::from_millis(500))
                    })?;
                    whole.reserve_exact(capacity - whole.len());
                }
                whole.extend_from_slice(&part);
                match next_data(&mut body).await? {
                    Some(data) => part = data,
                    None => return Ok(whole.into()),
                }
            }
        };
        mainstay_world::timeout(BODY_MAX, read).await.unwrap_or_else(|_elapsed| {
            let title = "The request did not arrive";
            let detail = "the body did not arrive within 30 seconds";
            Err(Problem::new(StatusCode::REQUEST_TIMEOUT, ErrorCode::BadRequest, title, detail))
        })
    }
}

/// The size of the buffer for a body of which `len` bytes have arrived. Once a sixteenth is there,
/// the `announced` length is trusted: doubling to the end would leave as much again in old buffers.
const fn capacity_for(len: usize, announced: usize) -> usize {
    if len <= announced && len >= announced / 16 { announced } else { 2 * len }
}

/// Reads the next part of a body.
async fn next_data(body: &mut (impl Body<Data = Bytes> + Unpin)) -> Result<Option<Bytes>, Problem> {
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return Err(Problem::bad_request(ErrorCode::BadRequest, "the body broke off"));
        };
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}
