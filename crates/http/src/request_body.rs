//! The body of a request, which is drained after an early refusal.
//!
//! A request may be refused before its body has arrived. With HTTP/1.1, closing the connection
//! while the client is still sending can lose the response, so the rest of the body is read and
//! discarded, up to a limit. A client that sent `Expect: 100-continue` does not send the body then.
//! HTTP/2 can cancel a single stream and needs none of this.

pub(crate) mod reader;

use std::{
    error::Error,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use h2::RecvStream;
use http::{
    Request,
    header::{CONTENT_LENGTH, EXPECT},
};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

/// The most bytes that are discarded.
const READ_OVER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The longest time to read them.
const READ_OVER_MAX: Duration = Duration::from_secs(30);

/// The body of a request.
pub(crate) enum RequestBody {
    Http1 {
        /// `None` once the rest is being discarded.
        incoming: Option<Incoming>,
        /// Whether the client is going to send the rest in any case.
        sends_more: bool,
    },
    Http2 {
        stream: RecvStream,
        /// The bytes that are announced and not yet read; h2 enforces the announced length.
        left: Option<u64>,
    },
}

impl RequestBody {
    /// A body without any bytes.
    pub(crate) const fn empty() -> Self {
        Self::Http1 { incoming: None, sends_more: false }
    }

    /// Wraps the body of a request of HTTP/1.1.
    pub(crate) fn of_http1(request: Request<Incoming>) -> Request<Self> {
        let sends_more = !request.body().is_end_stream() && !request.headers().contains_key(EXPECT);
        request.map(|incoming| Self::Http1 { incoming: Some(incoming), sends_more })
    }

    /// Wraps the body of a request of HTTP/2.
    pub(crate) fn of_http2(request: Request<RecvStream>) -> Request<Self> {
        let length = request.headers().get(CONTENT_LENGTH);
        let left = length.and_then(|length| length.to_str().ok()?.parse().ok());
        request.map(|stream| Self::Http2 { stream, left })
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut *self {
            Self::Http1 { incoming: None, .. } => Poll::Ready(None),
            Self::Http1 { incoming: Some(incoming), sends_more } => {
                let frame = Pin::new(incoming).poll_frame(context);
                // Reading the body makes hyper send `100 Continue`.
                *sends_more = !matches!(frame, Poll::Ready(None | Some(Err(_))));
                frame.map_err(Into::into)
            }
            // No route reads trailers, so the body ends with its data.
            Self::Http2 { stream, left } => {
                let Some(data) = ready!(stream.poll_data(context)?) else {
                    return Poll::Ready(None);
                };
                stream.flow_control().release_capacity(data.len())?;
                *left = left.map(|left| left.saturating_sub(data.len() as u64));
                Poll::Ready(Some(Ok(Frame::data(data))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1 { incoming, .. } => incoming.as_ref().is_none_or(Incoming::is_end_stream),
            Self::Http2 { stream, .. } => stream.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let known = match self {
            Self::Http1 { incoming, .. } => incoming.as_ref().map(Incoming::size_hint),
            Self::Http2 { left, .. } => left.map(SizeHint::with_exact),
        };
        known.unwrap_or_default()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Self::Http1 { incoming, sends_more: true } = self
            && let Some(rest) = incoming.take_if(|rest| !rest.is_end_stream())
        {
            #[expect(clippy::disallowed_methods, reason = "a task for one request")]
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
