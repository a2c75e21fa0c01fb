//! A fast path for the most frequent calls.
//!
//! `Range`, `Put`, `DeleteRange` and `Txn` take one small message, which nearly always arrives
//! uncompressed in a single frame. These calls go to their handlers directly, because tonic's
//! boxing and buffers cost as much as the call itself. All other requests (a message in several
//! parts, compressed, or more than one) are handed to tonic unchanged, which also handles their
//! errors.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use tonic::{Status, body::Body};

use crate::{
    error,
    grpc::{frames::only_message, large_response::UnaryResponse},
};

/// The compression of the messages of a request, and the ones that the client accepts in the
/// response.
pub(crate) const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Whether a call has a fast path and is not compressed.
pub(crate) fn has_fast_path<B>(request: &Request<B>) -> bool {
    let method = request.uri().path().strip_prefix("/etcdserverpb.KV/");
    matches!(method, Some("Range" | "Put" | "DeleteRange" | "Txn"))
        && !request.headers().contains_key(GRPC_ENCODING)
}

/// The response with a frame or an error.
pub(crate) fn response(handled: Result<UnaryResponse, Status>) -> Response<EtcdResponseBody> {
    match handled {
        Ok(frame) => {
            let mut response = Response::new(match frame {
                UnaryResponse::Whole(frame) => EtcdResponseBody::message(frame),
                UnaryResponse::Large(message) => EtcdResponseBody::general(message.into_body()),
            });
            let grpc = const { HeaderValue::from_static("application/grpc") };
            response.headers_mut().insert(CONTENT_TYPE, grpc);
            response
        }
        Err(status) => error::response(&status).map(EtcdResponseBody::general),
    }
}

/// The first frames of a body.
type FirstFrames<B> = Box<[Option<Result<Frame<Bytes>, <B as HttpBody>::Error>>]>;

/// Reads a body that is a single message. From any other body, returns the frames that were read.
pub(crate) async fn read_message<B>(body: &mut B) -> Result<Bytes, FirstFrames<B>>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let first = body.frame().await;
    let data = match &first {
        Some(Ok(frame)) => frame.data_ref(),
        _ => None,
    };
    let Some(message) = data.and_then(only_message) else { return Err(Box::new([first, None])) };
    // The request ends with the message or, as tonic's clients send it, with an empty frame.
    if !body.is_end_stream() {
        match body.frame().await {
            None => {}
            Some(Ok(end))
                if end.data_ref().is_some_and(Bytes::is_empty) && body.is_end_stream() => {}
            more => return Err(Box::new([first, more])),
        }
    }
    Ok(message)
}

/// The body of a request as it arrived: the frames that were already read, then the rest.
pub(crate) fn replayed<B: HttpBody<Data = Bytes>>(
    read: FirstFrames<B>,
    rest: B,
) -> impl HttpBody<Data = Bytes, Error = B::Error> {
    StreamBody::new(stream::iter(read.into_iter().flatten()).chain(BodyStream::new(rest)))
}

/// The body of a response of the etcd API.
pub struct EtcdResponseBody(ResponseBodyKind);

enum ResponseBodyKind {
    /// One message and the status `OK`.
    Message { frame: Option<Bytes>, ended: bool },
    /// A body from tonic or the gateway.
    General(Body),
}

impl EtcdResponseBody {
    const fn message(frame: Bytes) -> Self {
        Self(ResponseBodyKind::Message { frame: Some(frame), ended: false })
    }

    pub(crate) const fn general(body: Body) -> Self {
        Self(ResponseBodyKind::General(body))
    }
}

impl HttpBody for EtcdResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match &mut self.0 {
            ResponseBodyKind::General(body) => Pin::new(body).poll_frame(context),
            ResponseBodyKind::Message { frame, ended } => Poll::Ready(match frame.take() {
                Some(frame) => Some(Ok(Frame::data(frame))),
                None if *ended => None,
                None => {
                    *ended = true;
                    let ok = (Status::GRPC_STATUS, HeaderValue::from_static("0"));
                    Some(Ok(Frame::trailers(HeaderMap::from_iter([ok]))))
                }
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            ResponseBodyKind::General(body) => body.is_end_stream(),
            ResponseBodyKind::Message { ended, .. } => *ended,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            ResponseBodyKind::General(body) => body.size_hint(),
            // An exact size would add `content-length`, which gRPC does not use.
            ResponseBodyKind::Message { .. } => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// A body of these frames that ends with the last one, as HTTP/2 does.
    struct Frames(VecDeque<&'static [u8]>);

    impl HttpBody for Frames {
        type Data = Bytes;
        type Error = !;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
            let next = self.0.pop_front();
            Poll::Ready(next.map(|data| Ok(Frame::data(Bytes::from_static(data)))))
        }

        fn is_end_stream(&self) -> bool {
            self.0.is_empty()
        }
    }

    #[tokio::test]
    async fn a_single_message_is_read_whether_or_not_an_empty_frame_ends_it() {
        for frames in [&[&b"\0\0\0\0\x02ab"[..]][..], &[b"\0\0\0\0\x02ab", b""]] {
            let mut body = Frames(frames.iter().copied().collect());
            let message = read_message(&mut body).await;
            assert_eq!(message.ok().as_deref(), Some(&b"ab"[..]), "{frames:?}");
        }
    }

    #[tokio::test]
    async fn a_body_that_is_not_a_single_message_is_passed_on_unchanged() {
        for frames in [
            &[&b"\0\0\0\0\x02a"[..], b"b"][..],
            &[b"\0\0\0\0\x02ab", b"\0\0\0\0\x02cd", b"rest"],
            &[b"\0\0\0\0\x02ab", b"", b"rest"],
            &[b"\x01\0\0\0\x02ab"],
        ] {
            let mut body = Frames(frames.iter().copied().collect());
            let read = read_message(&mut body).await.expect_err("is for tonic");
            let body = replayed(read, body);
            assert!(!body.is_end_stream());
            let whole = body.collect().await.expect("can be read").to_bytes();
            assert_eq!(whole, frames.concat(), "{frames:?}");
        }
    }

    #[tokio::test]
    async fn a_response_is_its_message_and_the_status() {
        let body = EtcdResponseBody::message(Bytes::from_static(b"frame"));
        assert_eq!(body.size_hint().exact(), None);
        let whole = body.collect().await.expect("can be read");
        assert_eq!(
            whole.trailers().and_then(|t| t.get("grpc-status")).map(|s| s.as_bytes()),
            Some(&b"0"[..])
        );
        assert_eq!(whole.to_bytes(), "frame");
    }
}
