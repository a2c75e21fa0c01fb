//! The body of a request, which is drained after an early refusal.
//!
//! A request may be refused before its body has arrived. With HTTP/1.1, closing the connection
//! while the client is still sending can lose the answer, so the rest of the body is read and
//! discarded, up to a limit. A client that sent `Expect: 100-continue` does not send the body then.
//! HTTP/2 can cancel a single stream and needs none of this.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Version, header::EXPECT};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

/// The most bytes that are discarded.
const READ_OVER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The longest time to read them.
const READ_OVER_MAX: Duration = Duration::from_secs(30);

/// The body of a request.
pub struct RequestBody {
    /// `None` once the rest is being discarded.
    incoming: Option<Incoming>,
    is_http1: bool,
    /// Whether the client is going to send the rest in any case.
    sends_more: bool,
}

impl RequestBody {
    /// Wraps the body of a request.
    pub(crate) fn of(request: Request<Incoming>) -> Request<Self> {
        let is_http1 = request.version() <= Version::HTTP_11;
        let sends_more =
            is_http1 && !request.body().is_end_stream() && !request.headers().contains_key(EXPECT);
        request.map(|incoming| Self { incoming: Some(incoming), is_http1, sends_more })
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(incoming) = &mut self.incoming else { return Poll::Ready(None) };
        let frame = Pin::new(incoming).poll_frame(context);
        // Reading the body makes hyper send `100 Continue`.
        self.sends_more = self.is_http1 && !matches!(frame, Poll::Ready(None | Some(Err(_))));
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.as_ref().map_or_else(SizeHint::default, Incoming::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if self.sends_more
            && !self.is_end_stream()
            && let Some(rest) = self.incoming.take()
        {
            mainstay_world::spawn(read_over(rest));
        }
    }
}

async fn read_over(mut rest: Incoming) {
    let reading = async {
        let mut left = READ_OVER_BYTES_MAX;
        while left > 0
            && let Some(Ok(frame)) = rest.frame().await
        {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
        }
    };
    let _in_time = mainstay_world::timeout(READ_OVER_MAX, reading).await;
}
