//! The body of a response: bytes, or that of the router or of the etcd API.
//!
//! Bodies of bytes, which the frequent routes return, need no allocation.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use mainstay_etcd::EtcdResponseBody;

/// The error of a body.
pub(crate) type BodyError = <EtcdResponseBody as http_body::Body>::Error;

/// The body of a response.
pub(crate) struct Body(ResponseBodyKind);

enum ResponseBodyKind {
    Full(Option<Bytes>),
    Routed(axum::body::Body),
    Etcd(EtcdResponseBody),
}

impl Body {
    /// An empty body.
    pub(crate) const fn empty() -> Self {
        Self(ResponseBodyKind::Full(None))
    }

    /// A body of bytes.
    pub(crate) fn full(bytes: Bytes) -> Self {
        Self(ResponseBodyKind::Full((!bytes.is_empty()).then_some(bytes)))
    }

    /// A body from the router.
    pub(crate) const fn routed(body: axum::body::Body) -> Self {
        Self(ResponseBodyKind::Routed(body))
    }

    /// A body from the etcd API.
    pub(crate) const fn etcd(body: EtcdResponseBody) -> Self {
        Self(ResponseBodyKind::Etcd(body))
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.0 {
            ResponseBodyKind::Full(bytes) => {
                Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))))
            }
            ResponseBodyKind::Routed(body) => Pin::new(body)
                .poll_frame(context)
                .map_err(|error| BodyError::from_error(error.into())),
            ResponseBodyKind::Etcd(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            ResponseBodyKind::Full(bytes) => bytes.is_none(),
            ResponseBodyKind::Routed(body) => body.is_end_stream(),
            ResponseBodyKind::Etcd(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            ResponseBodyKind::Full(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            ResponseBodyKind::Routed(body) => body.size_hint(),
            ResponseBodyKind::Etcd(body) => body.size_hint(),
        }
    }
}
