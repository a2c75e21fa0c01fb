//! Charges partially received gRPC messages to the node's [`BodyBudget`].
//!
//! tonic buffers a message until it is complete. Above the budget further ones are refused, and a
//! message that takes too long is abandoned.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf as _, Bytes};
use http_body::{Body as HttpBody, Frame, SizeHint};
use mainstay_service::request_limits::{BODY_TIMEOUT, BodyBudget, BodyReservation};
use tonic::{Status, body::Body};

use crate::{
    error,
    grpc::{frames::HEAD_BYTES, limits::MESSAGE_BYTES_CEILING},
};

/// A body of gRPC frames that counts the bytes of incomplete messages.
pub(crate) struct BudgetedRequestBody {
    body: Body,
    reservation: BodyReservation,
    progress: FrameProgress,
    /// The time at which the incomplete message is abandoned.
    late: Option<Pin<Box<tokio::time::Sleep>>>,
}

/// The progress of the frame that is being received.
#[derive(Debug, Default)]
struct FrameProgress {
    head: [u8; HEAD_BYTES],
    head_len: usize,
    /// The received and the announced length of the message.
    arrived: usize,
    announced: usize,
}

impl FrameProgress {
    /// Processes received bytes.
    fn advance(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            if self.head_len < HEAD_BYTES {
                let len = data.len().min(HEAD_BYTES - self.head_len);
                self.head[self.head_len..self.head_len + len].copy_from_slice(&data[..len]);
                self.head_len += len;
                data.advance(len);
                if self.head_len < HEAD_BYTES {
                    return;
                }
                let [_, a, b, c, d] = self.head;
                self.announced =
                    usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
            }
            let len = data.len().min(self.announced - self.arrived);
            self.arrived += len;
            data.advance(len);
            if self.arrived == self.announced {
                *self = Self::default();
            }
        }
    }

    const fn unfinished_bytes(&self) -> usize {
        self.head_len + self.arrived
    }

    /// tonic allocates the announced length at once, unless it refuses the message.
    const fn buffer_bytes(&self) -> usize {
        if self.announced <= MESSAGE_BYTES_CEILING {
            self.head_len + self.announced
        } else {
            self.unfinished_bytes()
        }
    }
}

impl BudgetedRequestBody {
    pub(crate) fn new(body: Body, budget: &BodyBudget) -> Self {
        let (reservation, progress) = (budget.reservation(), FrameProgress::default());
        Self { body, reservation, progress, late: None }
    }
}

impl HttpBody for BudgetedRequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
            let late =
                this.late.as_mut().is_some_and(|late| late.as_mut().poll(context).is_ready());
            return if late {
                this.late = None;
                Poll::Ready(Some(Err(Status::deadline_exceeded("a message did not arrive"))))
            } else {
                Poll::Pending
            };
        };
        let Some(frame) = frame else { return Poll::Ready(None) };
        let frame = frame?;
        if let Some(data) = frame.data_ref() {
            this.progress.advance(data);
            this.reservation.resize(this.progress.buffer_bytes()).map_err(error::from_budget)?;
            if this.progress.unfinished_bytes() == 0 {
                this.late = None;
            } else if this.late.is_none() {
                this.late = Some(Box::pin(mainstay_world::sleep(BODY_TIMEOUT)));
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(message: &[u8]) -> Vec<u8> {
        let len = u32::try_from(message.len()).expect("fits").to_be_bytes();
        [&[0][..], &len, message].concat()
    }

    #[test]
    fn incomplete_messages_are_tracked_however_the_bytes_are_split() {
        let bytes = [framed(b"abc"), framed(b""), framed(&[7; 300])].concat();
        for chunk in 1..bytes.len() {
            let mut progress = FrameProgress::default();
            let mut seen = 0;
            for part in bytes.chunks(chunk) {
                progress.advance(part);
                seen += part.len();
                let ends = [8, 13, 318].into_iter().filter(|end| *end <= seen).max();
                assert_eq!(progress.unfinished_bytes(), seen - ends.unwrap_or(0), "{chunk}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_message_counts_with_its_announced_length_and_times_out() {
        use futures_util::{StreamExt as _, stream};
        use http_body_util::BodyExt as _;
        let begun = Ok(Bytes::from_static(b"\0\0\0\0\x09half"));
        let body =
            crate::grpc::frames::streamed(stream::iter([begun]).chain(stream::pending()).boxed());
        let budget = BodyBudget::new(mainstay_replica::memory_limit::MemoryLimit::default());
        let mut body = BudgetedRequestBody::new(body, &budget);
        assert!(body.frame().await.expect("comes").is_ok());
        assert_eq!(budget.used(), HEAD_BYTES + 9);
        let refused = body.frame().await.expect("comes").expect_err("is given up");
        assert_eq!(refused.code(), tonic::Code::DeadlineExceeded);
    }
}
