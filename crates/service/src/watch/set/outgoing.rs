//! Reserves memory for a large message that the owner of a set copies into its connection.
//!
//! The reservation lasts until the owner asks for the next message, which it does when the
//! connection has taken this one.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use mainstay_world::BoxFuture;

use crate::watch::{
    CancelReason, WatchEnd,
    memory::{LARGE_BYTES, Reservation},
    revision::WatchEventBatch,
    set::{Step, WatchSet, WatchSetMessage},
};

/// A message is copied into a frame, and converted once more for JSON.
const COPIES: usize = 2;

/// The large message of a set, if it has one.
pub(super) enum Outgoing {
    /// The owner sends the shared encodings as they are.
    NotCopied,
    None,
    Waiting(Box<Waiting>),
    Returned {
        _reservation: Reservation,
    },
}

pub(super) struct Waiting {
    id: i64,
    revisions: Vec<WatchEventBatch>,
    reserving: BoxFuture<'static, Option<Reservation>>,
}

impl Outgoing {
    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// Drops the waiting message of a watch that has ended.
    pub(super) fn remove(&mut self, id: i64) {
        if matches!(self, Self::Waiting(waiting) if waiting.id == id) {
            *self = Self::None;
        }
    }
}

impl WatchSet {
    /// For an owner that copies each message.
    pub(crate) fn reserving_copies(mut self) -> Self {
        self.outgoing = Outgoing::None;
        self
    }

    /// Returns changes of `bytes` at once, or lets them wait for memory.
    pub(super) fn unless_copy_is_large(
        &mut self,
        id: i64,
        revisions: Vec<WatchEventBatch>,
        bytes: usize,
    ) -> Option<Vec<WatchEventBatch>> {
        if bytes <= LARGE_BYTES || matches!(self.outgoing, Outgoing::NotCopied) {
            return Some(revisions);
        }
        let budget = Arc::clone(&self.hub.copies);
        let reserving = Box::pin(budget.reserve(COPIES * bytes, self.hub.held_bytes_max()));
        self.outgoing = Outgoing::Waiting(Box::new(Waiting { id, revisions, reserving }));
        None
    }

    /// Releases the memory of the last message; returns one that has waited, once it has its own.
    pub(super) fn poll_outgoing(&mut self, context: &mut Context<'_>) -> Step {
        let waiting = match &mut self.outgoing {
            Outgoing::NotCopied | Outgoing::None => return Poll::Ready(None),
            Outgoing::Returned { .. } => {
                self.outgoing = Outgoing::None;
                return Poll::Ready(None);
            }
            Outgoing::Waiting(waiting) => waiting,
        };
        let reserved = ready!(waiting.reserving.as_mut().poll(context));
        let (id, revisions) = (waiting.id, std::mem::take(&mut waiting.revisions));
        let Some(_reservation) = reserved else {
            self.outgoing = Outgoing::None;
            let resume_revision = revisions.first().map_or(0, WatchEventBatch::revision);
            let end = WatchEnd::Cancelled { reason: CancelReason::NoMemory, resume_revision };
            return Poll::Ready(Some((id, self.end(id, end))));
        };
        self.outgoing = Outgoing::Returned { _reservation };
        Poll::Ready(Some((id, WatchSetMessage::Changes(revisions))))
    }
}
