//! The built-in limits on the work that a node holds at the same time, running or waiting.
//!
//! Reads, writes, watches and their memory are limited separately, so that one kind of work cannot
//! starve another. A request over a limit is refused at once with a time to retry. The limits that
//! an operator sets, and all waiting, are in `admission`.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytesize::ByteSize;
use mainstay_kv::limits::{TXN_VISITS_MAX, reserve_of};
use mainstay_world::{Instant, PollWhenWoken};
use tokio::sync::Semaphore;

use crate::{
    accounts::{Account, Holding, Resource},
    admission::{request::RequestCost, stats::LimitStats},
    error::{
        ServiceError,
        limit::{Limit, RETRY_AFTER},
    },
};

/// Urgent requests get 1/8 of each limit as headroom.
const URGENT_RESERVE: usize = 8;

/// Responses that are built, those that are sent, and the queues of watches may each take 1/4 of
/// the node's memory.
const BUFFER_SHARE: u64 = 4;

/// Open watches may take 1/2 of the node's memory, so that they leave room for the store and for
/// writes.
const WATCH_SHARE: u64 = 2;

/// A response may always hold this many bytes while it is sent, so that clients that do not read
/// large responses cannot get small ones refused.
const SMALL_RESPONSE_BYTES: usize = 256 * 1024;

/// The memory of a lease with its owner, in all maps together.
const LEASE_BYTES: usize = 256;

/// The most slices of long reads that run before all other tasks get a turn, however many such
/// reads there are.
const SLICES_MAX: usize = 4;

/// The limits of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InFlightLimits {
    /// Concurrent reads.
    pub reads_max: usize,
    /// Concurrent writes.
    pub writes_max: usize,
    /// Bytes of all concurrent writes.
    pub write_bytes_max: usize,
    /// Bytes of all open watches, if the node has no memory limit of which they get a share.
    pub watch_bytes_max: usize,
    /// Concurrent readers of the whole history; each keeps versions in memory that were compacted.
    pub histories_max: usize,
    /// Bytes of keys and values in one response that is built in memory.
    pub response_bytes_max: usize,
    /// Bytes of keys and values in all responses that are being built, and as many in those that
    /// are being sent.
    pub responses_bytes_max: usize,
    /// Revisions that a watcher may be behind before it counts as too slow.
    pub watch_queue_revisions_max: usize,
    /// Bytes that a watcher may be behind before it counts as too slow.
    pub watch_queue_bytes_max: usize,
    /// Bytes queued for all watchers; a change in several queues counts once. Over this limit,
    /// every watcher with a non-empty queue counts as too slow.
    pub watch_changes_bytes_max: usize,
}

impl Default for InFlightLimits {
    /// Enough for a million watchers and ten thousand clients on one node.
    fn default() -> Self {
        Self {
            reads_max: 16_384,
            writes_max: 16_384,
            write_bytes_max: 256 * 1024 * 1024,
            watch_bytes_max: 2 * 1024 * 1024 * 1024,
            histories_max: 2,
            response_bytes_max: 2 * 1024 * 1024 * 1024,
            responses_bytes_max: 2 * 1024 * 1024 * 1024,
            watch_queue_revisions_max: 1_024,
            watch_queue_bytes_max: 4 * 1024 * 1024,
            watch_changes_bytes_max: 256 * 1024 * 1024,
        }
    }
}

/// Counts the work that runs or waits. Each counter is the sum of what its permits hold, so it
/// never falls below zero.
#[derive(Debug)]
pub(crate) struct InFlightCounters {
    limits: InFlightLimits,
    reads: AtomicUsize,
    writes: AtomicUsize,
    write_bytes: AtomicUsize,
    watch_bytes: AtomicUsize,
    watch_bytes_max: AtomicUsize,
    histories: AtomicUsize,
    building_bytes: AtomicUsize,
    sending_bytes: AtomicUsize,
    buffer_bytes_max: AtomicUsize,
    slices: Semaphore,
    /// The keys that the costly transactions in flight may visit together.
    pub(crate) visits: Semaphore,
    pub(crate) stats: LimitStats,
}

impl InFlightCounters {
    pub(crate) fn new(limits: InFlightLimits) -> Self {
        Self {
            reads: AtomicUsize::new(0),
            writes: AtomicUsize::new(0),
            write_bytes: AtomicUsize::new(0),
            watch_bytes: AtomicUsize::new(0),
            watch_bytes_max: AtomicUsize::new(limits.watch_bytes_max),
            histories: AtomicUsize::new(0),
            building_bytes: AtomicUsize::new(0),
            sending_bytes: AtomicUsize::new(0),
            buffer_bytes_max: AtomicUsize::new(usize::MAX),
            slices: Semaphore::new(SLICES_MAX),
            visits: Semaphore::new(usize::try_from(TXN_VISITS_MAX).expect("is small")),
            stats: LimitStats::default(),
            limits,
        }
    }

    pub(crate) const fn limits(&self) -> &InFlightLimits {
        &self.limits
    }

    /// Admits a read or a write.
    pub(crate) fn take(
        &self,
        cost: RequestCost,
        is_urgent: bool,
    ) -> Result<InFlightPermits<'_>, ServiceError> {
        let permit = |counter, amount, max: usize, limit| {
            let reserve = if is_urgent { max.div_ceil(URGENT_RESERVE) } else { 0 };
            let reserved = self.reserve(counter, amount, max.saturating_add(reserve), limit);
            reserved.map(|()| InFlightPermit { counter, amount })
        };
        let InFlightLimits { reads_max, writes_max, write_bytes_max, .. } = self.limits;
        Ok(match cost {
            RequestCost::Local | RequestCost::Read => {
                (permit(&self.reads, 1, reads_max, Limit::Reads)?, None)
            }
            RequestCost::Write { bytes, .. } => (
                permit(&self.writes, 1, writes_max, Limit::Writes)?,
                Some(permit(&self.write_bytes, bytes, write_bytes_max, Limit::WriteBytes)?),
            ),
        })
    }

    /// Whether more than three quarters of the capacity for such requests is in use.
    pub(crate) fn is_nearly_full(&self, cost: RequestCost) -> bool {
        let above =
            |counter: &AtomicUsize, max: usize| counter.load(Ordering::Relaxed) > max - max / 4;
        match cost {
            RequestCost::Local | RequestCost::Read => above(&self.reads, self.limits.reads_max),
            RequestCost::Write { .. } => {
                above(&self.writes, self.limits.writes_max)
                    || above(&self.write_bytes, self.within_memory(self.limits.write_bytes_max))
            }
        }
    }

    /// The bytes of all writes and responses under way.
    pub(crate) fn bytes_in_use(&self) -> usize {
        let counters = [&self.write_bytes, &self.building_bytes, &self.sending_bytes];
        counters.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// Makes [`Self::within_memory`] and the limit on watches follow the memory limit of the node.
    pub(crate) fn set_memory_limit(&self, memory_bytes_max: Option<u64>) {
        let share = memory_bytes_max.and_then(|max| usize::try_from(max / BUFFER_SHARE).ok());
        self.buffer_bytes_max.store(share.unwrap_or(usize::MAX), Ordering::Relaxed);
        let share = memory_bytes_max.and_then(|max| usize::try_from(max / WATCH_SHARE).ok());
        self.watch_bytes_max.store(share.unwrap_or(self.limits.watch_bytes_max), Ordering::Relaxed);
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
    ) -> Result<(), ServiceError> {
        if counter.fetch_add(amount, Ordering::Relaxed).saturating_add(amount) > max {
            counter.fetch_sub(amount, Ordering::Relaxed);
            return Err(self.stats.refuse(limit));
        }
        Ok(())
    }

    /// Lets other tasks run before the next slice of a long read, which visits about `keys`.
    /// Clients take turns, however many reads each of them has.
    pub(crate) async fn take_turn(&self, account: &Account, keys: u64) {
        account.count_visits(keys);
        let _own = account.read_turn.acquire().await;
        let _turn = self.slices.acquire().await;
        // hyper polls a response many times in a row, and the second poll would end a plain yield.
        PollWhenWoken::new(tokio::task::yield_now()).await;
    }

    /// As [`Self::take_turn`], for a read that fails at `deadline`.
    pub(crate) async fn take_turn_before(
        &self,
        deadline: Instant,
        account: &Account,
        keys: u64,
    ) -> Result<(), ServiceError> {
        self.take_turn(account, keys).await;
        if Instant::now() >= deadline { Err(ServiceError::ReadTimeout) } else { Ok(()) }
    }

    /// As [`Self::take_turn`] before the next part of a response is encoded, but at the pace of the
    /// limits of the client's roles.
    pub(crate) async fn take_sending_turn(&self, account: &Account) {
        let mut _own = None;
        if account.is_limited() {
            // One at a time, so that each sees the bytes of the one before.
            _own = account.send_turn.acquire().await.ok();
            if let Some(pause) = account.sending_pause() {
                mainstay_world::sleep(pause).await;
            }
        }
        self.take_turn(account, 0).await;
    }

    /// Whether `account` may get a response of `bytes`, beside those that it has not received yet.
    ///
    /// # Errors
    /// The bytes of those, and how many it may have.
    pub(crate) fn check_unsent(&self, account: &Account, bytes: usize) -> Result<(), (u64, u64)> {
        let max = self.within_memory(self.limits.responses_bytes_max) as u64 / 2;
        // What has no bound of its own, as the events of a watch, can exceed the whole limit.
        let share = account.share(Resource::UnsentBytes, max).max(reserve_of(max));
        // Clients that share an address with one that does not read still get small responses.
        let share = if bytes <= SMALL_RESPONSE_BYTES { share + max / 2 } else { share };
        let own = account.held(Resource::UnsentBytes);
        if own < share { Ok(()) } else { Err((own, share)) }
    }

    /// What a client has of the memory for watches, and what it may have.
    fn watch_share(&self, account: &Account) -> (u64, u64) {
        let (all, max) = self.watch_bytes();
        let own = account.held(Resource::WatchBytes).min(all as u64);
        (own, account.share_beside(all as u64 - own, max as u64))
    }

    /// Whether a client has all the memory for watches that it may have.
    pub(crate) fn has_watch_share(&self, account: &Account) -> bool {
        let (own, share) = self.watch_share(account);
        own >= share
    }

    /// Refuses a new watch of a client that has its share of the memory for watches.
    pub(crate) fn check_watch_share(&self, account: &Account) -> Result<(), ServiceError> {
        let ((own, share), (_all, max)) = (self.watch_share(account), self.watch_bytes());
        if own < share {
            return Ok(());
        }
        let usage = format!(
            "{} of {}, and one client may have {}",
            ByteSize(own),
            ByteSize(max as u64),
            ByteSize(share)
        );
        Err(self.stats.refuse_for(Limit::Watches, Some(usage.into()), RETRY_AFTER))
    }

    /// The most leases that the memory of this node has room for.
    pub(crate) fn leases_max(&self) -> u64 {
        (self.buffer_bytes_max.load(Ordering::Relaxed) / LEASE_BYTES) as u64
    }

    /// Charges a new watch if there is room; [`Self::release_watch_bytes`] takes the bytes off.
    pub(crate) fn reserve_watch_bytes(&self, bytes: usize) -> Result<(), ServiceError> {
        let max = self.watch_bytes_max.load(Ordering::Relaxed);
        let used = self.watch_bytes.fetch_add(bytes, Ordering::Relaxed);
        if used + bytes <= max {
            return Ok(());
        }
        self.release_watch_bytes(bytes);
        let usage = format!("{} of {}", ByteSize(used as u64), ByteSize(max as u64));
        Err(self.stats.refuse_for(Limit::Watches, Some(usage.into()), RETRY_AFTER))
    }

    /// Charges memory for watches that is in use already.
    pub(crate) fn add_watch_bytes(&self, bytes: usize) {
        self.watch_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn release_watch_bytes(&self, bytes: usize) {
        release(&self.watch_bytes, bytes);
    }

    /// Admits a reader of the history; [`InFlightCounters::history_ended`] releases it.
    pub(crate) fn history_started(&self) -> Result<(), ServiceError> {
        self.reserve(&self.histories, 1, self.limits.histories_max, Limit::Histories)
    }

    pub(crate) fn history_ended(&self) {
        release(&self.histories, 1);
    }

    /// Starts to account for a response that grows while it is built.
    pub(crate) const fn reserve_response(&self) -> ResponseReservation<'_> {
        ResponseReservation { in_flight: self, bytes: 0 }
    }

    /// The bytes of all open watches, and their limit.
    pub(crate) fn watch_bytes(&self) -> (usize, usize) {
        (self.watch_bytes.load(Ordering::Relaxed), self.watch_bytes_max.load(Ordering::Relaxed))
    }
}

/// Takes `amount` off a counter of [`InFlightCounters`].
fn release(counter: &AtomicUsize, amount: usize) {
    let before = counter.fetch_sub(amount, Ordering::Relaxed);
    assert!(before >= amount, "only what was reserved is released");
}

/// A share of a limit, released when dropped.
#[derive(Debug)]
pub(crate) struct InFlightPermit<'a> {
    counter: &'a AtomicUsize,
    amount: usize,
}

/// The permits of one request: for itself, and for its bytes.
pub(crate) type InFlightPermits<'a> = (InFlightPermit<'a>, Option<InFlightPermit<'a>>);

impl Drop for InFlightPermit<'_> {
    fn drop(&mut self) {
        release(self.counter, self.amount);
    }
}

/// The bytes of one response, released when dropped.
#[derive(Debug)]
pub(crate) struct ResponseReservation<'a> {
    in_flight: &'a InFlightCounters,
    bytes: usize,
}

impl ResponseReservation<'_> {
    /// The bytes accounted for so far.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes`.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), ServiceError> {
        let in_flight = self.in_flight;
        let limit = in_flight.within_memory(in_flight.limits.response_bytes_max);
        if self.bytes + bytes > limit {
            return Err(ServiceError::ResponseTooLarge { limit });
        }
        let together = in_flight.within_memory(in_flight.limits.responses_bytes_max);
        in_flight.reserve(&in_flight.building_bytes, bytes, together, Limit::ResponseBytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Changes the total to `bytes`.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<(), ServiceError> {
        match self.bytes.checked_sub(bytes) {
            None => self.grow(bytes - self.bytes),
            Some(surplus) => {
                release(&self.in_flight.building_bytes, surplus);
                self.bytes = bytes;
                Ok(())
            }
        }
    }
}

impl Drop for ResponseReservation<'_> {
    fn drop(&mut self) {
        release(&self.in_flight.building_bytes, self.bytes);
    }
}

/// The bytes of pairs that a response holds until its client has received them. They have their
/// own limit, because a client decides how long that takes. Released when dropped.
#[derive(Debug)]
pub(crate) struct ResponseMemoryPermit {
    in_flight: Arc<InFlightCounters>,
    held: Holding,
}

impl ResponseMemoryPermit {
    pub(crate) fn new(in_flight: &Arc<InFlightCounters>, account: &Arc<Account>) -> Self {
        Self { in_flight: Arc::clone(in_flight), held: account.hold(Resource::KeptBytes, 0) }
    }

    pub(crate) fn bytes(&self) -> usize {
        usize::try_from(self.held.amount()).expect("is a sum of sizes in memory")
    }

    /// Adds `bytes` if its client has room for them.
    pub(crate) fn try_grow(&mut self, bytes: usize) -> bool {
        let (in_flight, account) = (&self.in_flight, self.held.account());
        let max = in_flight.within_memory(in_flight.limits.responses_bytes_max);
        let own = account.held(Resource::KeptBytes);
        let all = in_flight.sending_bytes.load(Ordering::Relaxed) as u64;
        // One response may be as large as the whole limit.
        let is_alone = all == self.held.amount();
        let share = if is_alone {
            max as u64
        } else {
            account.share_beside(all.saturating_sub(own), max as u64)
        };
        let fits = own + bytes as u64 <= share || self.bytes() + bytes <= SMALL_RESPONSE_BYTES;
        if fits {
            in_flight.sending_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.held.resize(self.held.amount() + bytes as u64);
        }
        fits
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        self.held.resize(self.held.amount() - bytes as u64);
        release(&self.in_flight.sending_bytes, bytes);
    }

    /// See [`InFlightCounters::take_sending_turn`].
    pub(crate) async fn take_sending_turn(&self) {
        self.in_flight.take_sending_turn(self.held.account()).await;
    }
}

impl Drop for ResponseMemoryPermit {
    fn drop(&mut self) {
        self.release(self.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_flight() -> InFlightCounters {
        InFlightCounters::new(InFlightLimits {
            reads_max: 1,
            writes_max: 2,
            write_bytes_max: 10,
            watch_bytes_max: 10,
            response_bytes_max: 8,
            responses_bytes_max: 10,
            ..InFlightLimits::default()
        })
    }

    impl InFlightCounters {
        fn read(&self) -> Result<InFlightPermits<'_>, ServiceError> {
            self.take(RequestCost::Read, false)
        }

        fn write(&self, bytes: usize) -> Result<InFlightPermits<'_>, ServiceError> {
            self.take(RequestCost::Write { bytes, grows: true }, false)
        }
    }

    fn overloaded(result: Result<impl Sized, ServiceError>) -> Option<Limit> {
        match result {
            Err(ServiceError::Overloaded { limit, .. }) => Some(limit),
            Err(_) | Ok(_) => None,
        }
    }

    #[test]
    fn each_kind_of_work_has_its_own_limit_and_releases_its_permits() {
        let in_flight = in_flight();
        let read = in_flight.read().expect("fits");
        assert_eq!(overloaded(in_flight.read()), Some(Limit::Reads));
        in_flight.write(1).expect("reads do not count");
        drop(read);
        in_flight.read().expect("the permit was released");
    }

    #[test]
    fn writes_are_bounded_by_number_and_by_bytes() {
        let in_flight = in_flight();
        let first = in_flight.write(6).expect("fits");
        assert_eq!(overloaded(in_flight.write(5)), Some(Limit::WriteBytes));
        let second = in_flight.write(4).expect("what was refused took nothing");
        assert_eq!(overloaded(in_flight.write(0)), Some(Limit::Writes));
        drop((first, second));
        in_flight.write(10).expect("all permits were released");
    }

    #[test]
    fn watches_may_take_half_of_the_memory_and_a_refusal_names_the_setting() {
        const MIB: usize = 1024 * 1024;
        let in_flight = in_flight();
        assert_eq!(overloaded(in_flight.reserve_watch_bytes(11)), Some(Limit::Watches));
        in_flight.set_memory_limit(Some(8 * MIB as u64));
        in_flight.reserve_watch_bytes(3 * MIB).expect("fits");
        let refusal = in_flight.reserve_watch_bytes(MIB + 1).expect_err("is too much").to_string();
        assert!(refusal.contains("3.0 MiB of 4.0 MiB"), "{refusal}");
        assert!(refusal.contains("protection.memory_bytes"), "{refusal}");
        in_flight.write(10).expect("writes have their own limit");
        in_flight.release_watch_bytes(MIB);
        in_flight.reserve_watch_bytes(2 * MIB).expect("what was refused took nothing");
    }

    #[test]
    fn a_response_is_bounded_alone_and_together_with_others() {
        let in_flight = in_flight();
        let mut first = in_flight.reserve_response();
        first.grow(8).expect("fits");
        assert_eq!(first.grow(1), Err(ServiceError::ResponseTooLarge { limit: 8 }));
        let mut second = in_flight.reserve_response();
        assert_eq!(overloaded(second.grow(3)), Some(Limit::ResponseBytes));
        drop(first);
        second.grow(3).expect("the first gave its bytes back");
    }
}
