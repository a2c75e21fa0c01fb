//! Reads the body of a request within the limits on its size, its lists, its time and its memory.
//!
//! Both APIs buffer their bodies here, and only translate the errors. The exception is gRPC, whose
//! library has its own buffer; that is charged to the same [`BodyBudget`].

use std::{future::poll_fn, mem, pin::Pin, time::Duration};

use bytes::{Buf as _, Bytes};
use http_body::Body;
use mainstay_world::timeout;

use super::{
    ListLimitError, ListLimits,
    body_budget::{BodyBudget, BudgetExceeded},
    json_scan::JsonLimitScanner,
};

/// The longest time to receive a body, or one message of a stream.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a body was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::From)]
pub enum BodyError {
    /// It has more bytes than the limit.
    TooLarge,
    /// Its JSON exceeds a limit on lists.
    #[from]
    Lists(ListLimitError),
    /// Other bodies have taken the memory.
    #[from]
    Budget(BudgetExceeded),
    /// The connection or the stream failed before its end.
    BrokenOff,
    /// It did not arrive within [`BODY_TIMEOUT`].
    Late,
}

/// The part of a request's body that has not been consumed.
pub struct ArrivingBody<B> {
    /// `None` after its end, when it must not be polled any more.
    body: Option<B>,
    /// What has arrived and is not consumed yet.
    unread: Bytes,
}

impl<B: Body<Data = Bytes> + Unpin> ArrivingBody<B> {
    /// Wraps a body from which nothing was read.
    pub const fn new(body: B) -> Self {
        Self { body: Some(body), unread: Bytes::new() }
    }

    /// Reads the whole body, which is JSON if there are limits on its `lists`. A body that arrives
    /// in one piece is not charged to `budget`, because it is in the buffer of the connection.
    ///
    /// # Errors
    /// The first limit that is exceeded, as early as possible.
    pub async fn whole(
        &mut self,
        budget: &BodyBudget,
        limit: usize,
        lists: Option<ListLimits>,
    ) -> Result<Bytes, BodyError> {
        let announced = self.body.as_ref().map_or(0, |body| body.size_hint().lower());
        let announced = usize::try_from(announced).unwrap_or(usize::MAX);
        if announced > limit {
            return Err(BodyError::TooLarge);
        }
        if self.has_ended() {
            return Ok(Bytes::new());
        }
        let read = async {
            let mut scan = lists.map(JsonLimitScanner::new);
            let (mut whole, mut reservation) = (Vec::new(), None);
            while self.fill().await? {
                let part = mem::take(&mut self.unread);
                let len = whole.len() + part.len();
                if len > limit {
                    return Err(BodyError::TooLarge);
                }
                if let Some(scanner) = &mut scan
                    && scanner.push(&part)?.is_some()
                {
                    scan = None;
                }
                if whole.is_empty() && self.has_ended() {
                    return Ok(part);
                }
                if len > whole.capacity() {
                    let capacity = capacity_for(len, announced).min(limit);
                    reservation.get_or_insert_with(|| budget.reservation()).resize(capacity)?;
                    whole.reserve_exact(capacity - whole.len());
                }
                whole.extend_from_slice(&part);
            }
            Ok(whole.into())
        };
        timeout(BODY_TIMEOUT, read).await.unwrap_or(Err(BodyError::Late))
    }

    /// Reads to the end of the JSON document that begins with the next byte, or of the body. The
    /// document is charged to `budget` while it is incomplete.
    ///
    /// # Errors
    /// As [`Self::whole`].
    pub async fn document(
        &mut self,
        budget: &BodyBudget,
        limit: usize,
        lists: ListLimits,
    ) -> Result<Vec<u8>, BodyError> {
        let read = async {
            let mut scan = JsonLimitScanner::new(lists);
            let (mut document, mut reservation) = (Vec::new(), budget.reservation());
            while self.fill().await? {
                let end = scan.push(&self.unread)?;
                let part = self.unread.split_to(end.unwrap_or(self.unread.len()));
                if document.len() + part.len() > limit {
                    return Err(BodyError::TooLarge);
                }
                document.extend_from_slice(&part);
                if end.is_some() {
                    break;
                }
                reservation.resize(document.capacity())?;
            }
            Ok(document)
        };
        timeout(BODY_TIMEOUT, read).await.unwrap_or(Err(BodyError::Late))
    }

    /// Skips white space, and returns the next byte without consuming it; `None` at the end. It has
    /// no time limit, because a stream may pause between two documents.
    ///
    /// # Errors
    /// [`BodyError::BrokenOff`].
    pub async fn peek(&mut self) -> Result<Option<u8>, BodyError> {
        while self.fill().await? {
            self.unread.advance(self.unread.len() - self.unread.trim_ascii_start().len());
            if !self.unread.is_empty() {
                break;
            }
        }
        Ok(self.unread.first().copied())
    }

    /// Discards the rest of the body, without a time limit.
    ///
    /// # Errors
    /// It has more than `limit` bytes, or breaks off.
    pub async fn discard(&mut self, mut limit: usize) -> Result<(), BodyError> {
        while self.fill().await? {
            limit = limit.checked_sub(self.unread.len()).ok_or(BodyError::TooLarge)?;
            self.unread.clear();
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    /// Waits for unread bytes; false at the end of the body.
    async fn fill(&mut self) -> Result<bool, BodyError> {
        while self.unread.is_empty() {
            let Some(body) = &mut self.body else { return Ok(false) };
            match poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
                Some(Ok(frame)) => self.unread = frame.into_data().unwrap_or_default(),
                Some(Err(_)) => return Err(BodyError::BrokenOff),
                None => self.body = None,
            }
        }
        Ok(true)
    }
}

/// The size of the buffer for a body of which `len` bytes have arrived. Once a sixteenth is there,
/// the `announced` length is trusted: doubling to the end would leave as much again in old buffers.
const fn capacity_for(len: usize, announced: usize) -> usize {
    if len <= announced && len >= announced / 16 { announced } else { 2 * len }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::VecDeque,
        task::{Context, Poll},
    };

    use futures_util::FutureExt as _;
    use http_body::Frame;
    use mainstay_replica::memory_limit::MemoryLimit;

    use super::*;

    /// A body that arrives in these parts. Unless it `ends`, nothing follows them.
    struct Parts {
        parts: VecDeque<&'static str>,
        ends: bool,
    }

    impl Body for Parts {
        type Data = Bytes;
        type Error = ();

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, ()>>> {
            match self.parts.pop_front() {
                None if !self.ends => Poll::Pending,
                part => Poll::Ready(part.map(|part| Ok(Frame::data(part.into())))),
            }
        }
    }

    fn body(parts: &[&'static str], ends: bool) -> ArrivingBody<Parts> {
        ArrivingBody::new(Parts { parts: parts.iter().copied().collect(), ends })
    }

    #[tokio::test]
    async fn a_whole_body_is_read_up_to_its_limits() {
        let budget = BodyBudget::new(MemoryLimit::default());
        for (limit, items, expected) in [
            (5, 2, Ok("[1,2]".into())),
            (4, 2, Err(BodyError::TooLarge)),
            (5, 1, Err(ListLimitError::Items(1).into())),
        ] {
            let lists = Some(ListLimits::flat(items));
            assert_eq!(body(&["[1", "", ",2]"], true).whole(&budget, limit, lists).await, expected);
        }
    }

    #[tokio::test]
    async fn documents_are_read_one_by_one() {
        let (budget, lists) = (BodyBudget::new(MemoryLimit::default()), ListLimits::flat(1));
        let mut body = body(&[" ", "{\"a\"", ":1}{}\n"], true);
        for expected in ["{\"a\":1}", "{}"] {
            assert_eq!(body.peek().await, Ok(Some(b'{')));
            assert_eq!(body.document(&budget, 7, lists).await, Ok(expected.into()));
        }
        assert_eq!(body.peek().await, Ok(None));
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_body_is_charged_until_its_time_is_over() {
        let budget = BodyBudget::new(MemoryLimit::default());
        let mut body = body(&["half"], false);
        let mut read = Box::pin(body.whole(&budget, 100, None));
        assert_eq!(read.as_mut().now_or_never(), None);
        assert_eq!(budget.used(), 8);
        assert_eq!(read.await, Err(BodyError::Late));
        assert_eq!(budget.used(), 0);
    }
}
