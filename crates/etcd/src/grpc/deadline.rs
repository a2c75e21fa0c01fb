//! Enforces the client's deadline for a call as a whole.
//!
//! Each operation on the store has a deadline, but a stream or a lock that is waited for consists
//! of many. Without this they would continue after the client's deadline; clients of the JSON
//! gateway have no other part that enforces it.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Response};
use http_body::{Body as HttpBody, Frame};
use mainstay_world::Instant;
use tonic::{Code, Status, body::Body};

use crate::error;

pub(crate) const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Longer timeouts are ignored.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The timeout that the client set for a call; a malformed one is ignored.
pub(crate) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    parse_timeout(headers.get(GRPC_TIMEOUT)?.as_bytes()).filter(|time| *time <= TIMEOUT_MAX)
}

/// Handles a call, and ends it at `deadline`.
pub(crate) async fn within(
    deadline: Instant,
    handling: impl Future<Output = Response<Body>>,
) -> Response<Body> {
    let left = deadline.since(Instant::now());
    let Ok(response) = mainstay_world::timeout(left, handling).await else {
        return error::response(&error::deadline_exceeded());
    };
    let status = Status::from_header_map(response.headers());
    if status.is_some_and(|status| status.code() != Code::Ok) && Instant::now() >= deadline {
        // An operation may have timed out just before; the client gets the same error for both.
        return error::response(&error::deadline_exceeded());
    }
    let late = Box::pin(mainstay_world::sleep_until(deadline));
    response.map(|body| Body::new(DeadlineBody { body, late, ended: false }))
}

/// Parses gRPC's format of a timeout: up to eight digits and a unit.
fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    if digits.is_empty() || digits.len() > 8 {
        return None;
    }
    let number: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(match unit {
        b'H' => Duration::from_secs(number * 3_600),
        b'M' => Duration::from_secs(number * 60),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return None,
    })
}

/// A body that ends at a deadline with the status `DEADLINE_EXCEEDED`.
struct DeadlineBody {
    body: Body,
    late: Pin<Box<tokio::time::Sleep>>,
    ended: bool,
}

impl HttpBody for DeadlineBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if self.late.as_mut().poll(context).is_ready() {
            self.ended = true;
            let status = error::response(&error::deadline_exceeded()).into_parts().0.headers;
            return Poll::Ready(Some(Ok(Frame::trailers(status))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{StreamExt as _, stream};
    use http_body_util::BodyExt as _;

    const DEADLINE: Duration = Duration::from_secs(5);

    fn code(headers: &HeaderMap) -> Option<Code> {
        Status::from_header_map(headers).map(|status| status.code())
    }

    #[test]
    fn grpc_timeouts_are_parsed_and_malformed_ones_are_ignored() {
        for (text, wanted) in [
            ("5S", Some(Duration::from_secs(5))),
            ("1H", Some(Duration::from_secs(3_600))),
            ("4999999u", Some(Duration::from_micros(4_999_999))),
            ("100m", Some(Duration::from_millis(100))),
            ("S", None),
            ("", None),
            ("5", None),
            ("-5S", None),
            ("123456789S", None),
        ] {
            assert_eq!(parse_timeout(text.as_bytes()), wanted, "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_waits_is_ended_at_its_deadline() {
        let began = Instant::now();
        let response = within(began + DEADLINE, std::future::pending()).await;
        assert_eq!(code(response.headers()), Some(Code::DeadlineExceeded));
        assert!(Instant::now().since(began) < 2 * DEADLINE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_ended_at_its_deadline_and_says_so() {
        let message = Ok(Bytes::from_static(b"message"));
        let body =
            crate::grpc::frames::streamed(stream::iter([message]).chain(stream::pending()).boxed());
        let handling = async { Response::new(body) };
        let mut body = within(Instant::now() + DEADLINE, handling).await.into_body();
        let first = body.frame().await.expect("comes").expect("is read");
        assert_eq!(first.into_data().ok().as_deref(), Some(&b"message"[..]));
        let last = body.frame().await.expect("comes").expect("is read");
        let trailers = last.into_trailers().expect("is the end");
        assert_eq!(code(&trailers), Some(Code::DeadlineExceeded));
        assert!(body.frame().await.is_none());
    }
}
