//! The built-in limits on the work that a node holds at the same time, running or waiting.
//!
//! Reads, writes, watches and their memory are limited separately, so that one kind of work cannot
//! starve another. A request over a limit is refused at once with a time to retry. The limits that
//! an operator sets, and all waiting, are in `entrance`.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::Semaphore;

use crate::{
    admission::{cost::Cost, stats::Tally},
    error::{DoorError, limit::Limit},
};

/// Urgent requests may exceed a limit by the limit divided by this.
const URGENT_RESERVE: usize = 8;

/// Responses that are built, those that are sent, and the queues of watches may each take
/// the node's memory divided by this.
const BUFFER_SHARE: u64 = 4;

/// A response may always hold this many bytes while it is sent, so that clients that do not read
/// large responses cannot get small ones refused.
const SMALL_RESPONSE_BYTES: usize = 256 * 1024;

/// The most slices of long reads that run before all other tasks get a turn, however many such
/// reads there are.
const SLICES_MAX: usize = 4;

/// The limits of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Concurrent reads.
    pub reads_max: usize,
    /// Concurrent writes.
    pub writes_max: usize,
    /// Bytes of all concurrent writes.
    pub write_bytes_max: usize,
    /// Open watches.
    pub watches_max: usize,
    /// Concurrent readers of the whole history; each keeps versions in memory that were compacted.
    pub histories_max: usize,
    /// Bytes of keys and values in one response that is built in memory.
    pub answer_bytes_max: usize,
    /// Bytes of keys and values in all responses that are being built, and as many in those that
    /// are being sent.
    pub answers_bytes_max: usize,
    /// Revisions queued for one watcher before it counts as too slow.
    pub watch_queue_revisions_max: usize,
    /// Bytes queued for one watcher before it counts as too slow.
    pub watch_queue_bytes_max: usize,
    /// Bytes queued for all watchers; a change in several queues counts once. Over this limit,
    /// every watcher with a non-empty queue counts as too slow.
    pub watch_changes_bytes_max: usize,
}

impl Default for Limits {
    /// Enough for ten thousand watchers and as many clients on one node.
    fn default() -> Self {
        Self {
            reads_max: 16_384,
            writes_max: 16_384,
            write_bytes_max: 256 * 1024 * 1024,
            watches_max: 16_384,
            histories_max: 2,
            answer_bytes_max: 2 * 1024 * 1024 * 1024,
            answers_bytes_max: 2 * 1024 * 1024 * 1024,
            watch_queue_revisions_max: 1_024,
            watch_queue_bytes_max: 4 * 1024 * 1024,
            watch_changes_bytes_max: 256 * 1024 * 1024,
        }
    }
}

/// The work that is running.
#[derive(Debug)]
pub(crate) struct Admission {
    limits: Limits,
    reads: AtomicUsize,
    writes: AtomicUsize,
    write_bytes: AtomicUsize,
    watches: AtomicUsize,
    histories: AtomicUsize,
    answers_bytes: AtomicUsize,
    sending_bytes: AtomicUsize,
    buffer_bytes_max: AtomicUsize,
    pub(crate) slices: Semaphore,
    pub(crate) tally: Tally,
}

impl Admission {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            reads: AtomicUsize::new(0),
            writes: AtomicUsize::new(0),
            write_bytes: AtomicUsize::new(0),
            watches: AtomicUsize::new(0),
            histories: AtomicUsize::new(0),
            answers_bytes: AtomicUsize::new(0),
            sending_bytes: AtomicUsize::new(0),
            buffer_bytes_max: AtomicUsize::new(usize::MAX),
            slices: Semaphore::new(SLICES_MAX),
            tally: Tally::default(),
        }
    }

    pub(crate) const fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Admits a read or a write.
    pub(crate) fn take(&self, cost: Cost, is_urgent: bool) -> Result<Permits<'_>, DoorError> {
        let permit = |counter, amount, max: usize, limit| {
            let reserve = if is_urgent { max.div_ceil(URGENT_RESERVE) } else { 0 };
            let reserved = self.reserve(counter, amount, max.saturating_add(reserve), limit);
            reserved.map(|()| Permit { counter, amount })
        };
        let Limits { reads_max, writes_max, write_bytes_max, .. } = self.limits;
        Ok(match cost {
            Cost::Local | Cost::Read => (permit(&self.reads, 1, reads_max, Limit::Reads)?, None),
            Cost::Write { bytes, .. } => (
                permit(&self.writes, 1, writes_max, Limit::Writes)?,
                Some(permit(&self.write_bytes, bytes, write_bytes_max, Limit::WriteBytes)?),
            ),
        })
    }

    /// Whether more than three quarters of the capacity for such requests is in use.
    pub(crate) fn is_crowded(&self, cost: Cost) -> bool {
        let above =
            |counter: &AtomicUsize, max: usize| counter.load(Ordering::Relaxed) > max - max / 4;
        match cost {
            Cost::Local | Cost::Read => above(&self.reads, self.limits.reads_max),
            Cost::Write { .. } => {
                above(&self.writes, self.limits.writes_max)
                    || above(&self.write_bytes, self.within_memory(self.limits.write_bytes_max))
            }
        }
    }

    /// The bytes of all writes and answers under way.
    pub(crate) fn bytes_in_use(&self) -> usize {
        let counters = [&self.write_bytes, &self.answers_bytes, &self.sending_bytes];
        counters.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// Makes [`Self::within_memory`] follow the memory limit of the node.
    pub(crate) fn fit_buffers(&self, memory_bytes_max: Option<u64>) {
        let share = memory_bytes_max.and_then(|max| usize::try_from(max / BUFFER_SHARE).ok());
        self.buffer_bytes_max.store(share.unwrap_or(usize::MAX), Ordering::Relaxed);
    }

    /// A limit on buffered bytes, lowered for a node with little memory.
    pub(crate) fn within_memory(&self, bytes_max: usize) -> usize {
        bytes_max.min(self.buffer_bytes_max.load(Ordering::Relaxed))
    }

    fn reserve(
        &self,
        counter: &AtomicUsize,
        amount: usize,
        max: usize,
        limit: Limit,
    ) -> Result<(), DoorError> {
        if counter.fetch_add(amount, Ordering::Relaxed).saturating_add(amount) > max {
            counter.fetch_sub(amount, Ordering::Relaxed);
            return Err(self.tally.refuse(limit));
        }
        Ok(())
    }

    /// Admits a watch; [`Admission::watch_ended`] releases it.
    pub(crate) fn watch_started(&self) -> Result<(), DoorError> {
        self.reserve(&self.watches, 1, self.limits.watches_max, Limit::Watches)
    }

    pub(crate) fn watch_ended(&self) {
        self.watches.fetch_sub(1, Ordering::Relaxed);
    }

    /// Admits a reader of the history; [`Admission::history_ended`] releases it.
    pub(crate) fn history_started(&self) -> Result<(), DoorError> {
        self.reserve(&self.histories, 1, self.limits.histories_max, Limit::Histories)
    }

    pub(crate) fn history_ended(&self) {
        self.histories.fetch_sub(1, Ordering::Relaxed);
    }

    /// Starts to account for an answer that grows while it is built.
    pub(crate) const fn answer(&self) -> AnswerRoom<'_> {
        AnswerRoom { admission: self, bytes: 0 }
    }

    pub(crate) fn watches(&self) -> usize {
        self.watches.load(Ordering::Relaxed)
    }
}

/// A share of a limit, released when dropped.
#[derive(Debug)]
pub(crate) struct Permit<'a> {
    counter: &'a AtomicUsize,
    amount: usize,
}

/// The permits of one request: for itself, and for its bytes.
pub(crate) type Permits<'a> = (Permit<'a>, Option<Permit<'a>>);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.counter.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

/// The bytes of one answer, released when dropped.
#[derive(Debug)]
pub(crate) struct AnswerRoom<'a> {
    admission: &'a Admission,
    bytes: usize,
}

impl AnswerRoom<'_> {
    /// The bytes accounted for so far.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes`.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), DoorError> {
        let admission = self.admission;
        let limit = admission.within_memory(admission.limits.answer_bytes_max);
        if self.bytes + bytes > limit {
            return Err(DoorError::AnswerTooLarge { limit });
        }
        let together = admission.within_memory(admission.limits.answers_bytes_max);
        admission.reserve(&admission.answers_bytes, bytes, together, Limit::AnswerBytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Changes the total to `bytes`.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<(), DoorError> {
        match self.bytes.checked_sub(bytes) {
            None => self.grow(bytes - self.bytes),
            Some(surplus) => {
                self.admission.answers_bytes.fetch_sub(surplus, Ordering::Relaxed);
                self.bytes = bytes;
                Ok(())
            }
        }
    }
}

impl Drop for AnswerRoom<'_> {
    fn drop(&mut self) {
        self.admission.answers_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The bytes of pairs that a response holds until its client has received them. They have their
/// own limit, because a client decides how long that takes. Released when dropped.
#[derive(Debug)]
pub(crate) struct SendingPermit {
    admission: Arc<Admission>,
    bytes: usize,
}

impl SendingPermit {
    pub(crate) fn new(admission: &Arc<Admission>) -> Self {
        Self { admission: Arc::clone(admission), bytes: 0 }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes` if there is room for them.
    pub(crate) fn try_grow(&mut self, bytes: usize) -> bool {
        let admission = &self.admission;
        let max = admission.within_memory(admission.limits.answers_bytes_max);
        let together = admission.sending_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.bytes += bytes;
        let fits = together <= max || self.bytes <= SMALL_RESPONSE_BYTES;
        if !fits {
            self.release(bytes);
        }
        fits
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.admission.sending_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for SendingPermit {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission() -> Admission {
        Admission::new(Limits {
            reads_max: 1,
            writes_max: 2,
            write_bytes_max: 10,
            watches_max: 1,
            answer_bytes_max: 8,
            answers_bytes_max: 10,
            ..Limits::default()
        })
    }

    impl Admission {
        fn read(&self) -> Result<Permits<'_>, DoorError> {
            self.take(Cost::Read, false)
        }

        fn write(&self, bytes: usize) -> Result<Permits<'_>, DoorError> {
            self.take(Cost::Write { bytes, grows: true }, false)
        }
    }

    fn overloaded(result: Result<impl Sized, DoorError>) -> Option<Limit> {
        match result {
            Err(DoorError::Overloaded { limit, .. }) => Some(limit),
            Err(_) | Ok(_) => None,
        }
    }

    #[test]
    fn each_kind_of_work_has_its_own_limit_and_releases_its_permits() {
        let admission = admission();
        let read = admission.read().expect("fits");
        assert_eq!(overloaded(admission.read()), Some(Limit::Reads));
        admission.write(1).expect("reads do not count");
        drop(read);
        admission.read().expect("the place was given back");
    }

    #[test]
    fn writes_are_bounded_by_number_and_by_bytes() {
        let admission = admission();
        let first = admission.write(6).expect("fits");
        assert_eq!(overloaded(admission.write(5)), Some(Limit::WriteBytes));
        let second = admission.write(4).expect("what was refused took nothing");
        assert_eq!(overloaded(admission.write(0)), Some(Limit::Writes));
        drop((first, second));
        admission.write(10).expect("all places were given back");
    }

    #[test]
    fn a_watch_holds_its_place_until_it_ends() {
        let admission = admission();
        admission.watch_started().expect("fits");
        assert_eq!(overloaded(admission.watch_started()), Some(Limit::Watches));
        admission.watch_ended();
        admission.watch_started().expect("the place was given back");
    }

    #[test]
    fn an_answer_is_bounded_alone_and_together_with_others() {
        let admission = admission();
        let mut first = admission.answer();
        first.grow(8).expect("fits");
        assert_eq!(first.grow(1), Err(DoorError::AnswerTooLarge { limit: 8 }));
        let mut second = admission.answer();
        assert_eq!(overloaded(second.grow(3)), Some(Limit::AnswerBytes));
        drop(first);
        second.grow(3).expect("the first gave its bytes back");
    }
}
