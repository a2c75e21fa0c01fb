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
pub(crate) enum Body {
    /// The bytes that are not sent yet; never empty.
    Full(Option<Bytes>),
    Routed(axum::body::Body),
    Etcd(EtcdResponseBody),
}

impl Body {
    /// An empty body.
    pub(crate) const fn empty() -> Self {
        Self::Full(None)
    }

    /// A body of bytes.
    pub(crate) fn full(bytes: Bytes) -> Self {
        Self::Full((!bytes.is_empty()).then_some(bytes))
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self {
            Self::Full(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Routed(body) => Pin::new(body)
                .poll_frame(context)
                .map_err(|error| BodyError::from_error(error.into())),
            Self::Etcd(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Full(bytes) => bytes.is_none(),
            Self::Routed(body) => body.is_end_stream(),
            Self::Etcd(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Full(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            Self::Routed(body) => body.size_hint(),
            Self::Etcd(body) => body.size_hint(),
        }
    }
}
