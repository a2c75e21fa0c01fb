//! A stream that limits how much is read in one poll of a connection.
//!
//! h2 reads for as long as bytes are available, and only then lets requests run. After a pause of
//! the node, it would decode the whole backlog of a client at once, and close the connection
//! because too much of it is waiting. Here reading is interrupted after [`READ_BUDGET_BYTES`], so the
//! backlog stays in the socket, where TCP slows the client down. Writes bypass this stream.

use std::{
    io,
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, ReadBuf};

/// The most bytes that are read in one poll of the connection.
pub(super) const READ_BUDGET_BYTES: usize = 32 * 1024;

/// The bytes that were read since the last reset; at most [`READ_BUDGET_BYTES`].
#[derive(Default)]
pub(super) struct ReadBudget(AtomicUsize);

impl ReadBudget {
    /// Grants the whole budget again.
    pub(super) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// A stream whose reads yield once the [`ReadBudget`] is spent.
pub(super) struct PacedStream<'a, S> {
    stream: S,
    budget: &'a ReadBudget,
}

impl<'a, S> PacedStream<'a, S> {
    pub(super) const fn new(stream: S, budget: &'a ReadBudget) -> Self {
        Self { stream, budget }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PacedStream<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.budget.0.load(Ordering::Relaxed);
        let left = READ_BUDGET_BYTES - read;
        if left == 0 {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        if buffer.remaining() <= left {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        } else {
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(left));
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut part))?;
            let len = part.filled().len();
            buffer.advance(len);
        }
        self.budget.0.store(read + buffer.filled().len() - before, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[test]
    fn a_backlog_is_read_in_turns_of_limited_size_and_nothing_is_lost() {
        let sent: Vec<u8> = (0..=250).cycle().take(3 * READ_BUDGET_BYTES + 5).collect();
        for buffer_bytes in [1_000, READ_BUDGET_BYTES, 2 * READ_BUDGET_BYTES] {
            let budget = ReadBudget::default();
            let mut stream = PacedStream::new(&sent[..], &budget);
            let (mut read, mut buffer) = (Vec::new(), vec![0; buffer_bytes]);
            for turns in 1..=4 {
                budget.reset();
                while let Some(Ok(len @ 1..)) = stream.read(&mut buffer).now_or_never() {
                    read.extend_from_slice(&buffer[..len]);
                }
                assert_eq!(read.len(), sent.len().min(turns * READ_BUDGET_BYTES));
            }
            assert_eq!(read, sent);
        }
    }
}
