//! The store's read operations.
//!
//! The methods here that return values are for a store without cold ones, and panic at a cold
//! value; `cold_reads` has their counterparts for any store.

use bytes::Bytes;

use crate::{
    KeyRange,
    command::Txn,
    key::Key,
    lease::LeaseView,
    mvcc::{
        changes::{Changes, FoundChanges},
        range::CountMode,
    },
    outcome::{Applied, Refusal, TxnOutcome},
    query::{PartialCount, QueryError, RangeOutcome, RangeQuery},
    store::{Store, txn::TxnChecker},
};

impl Store {
    /// Serves a range query that returns no cold value; see [`Self::range_with`].
    ///
    /// # Errors
    /// [`QueryError`] if the revision is compacted or does not exist yet.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeOutcome, QueryError> {
        self.keyspace.range(query, CountMode::All, &self.values())
    }

    /// As [`Self::range`] without the values, so none is cold.
    ///
    /// # Errors
    /// As [`Self::range`].
    pub fn range_of_keys(
        &self,
        range: KeyRange,
        revision: u64,
    ) -> Result<RangeOutcome, QueryError> {
        self.range(&RangeQuery { revision, keys_only: true, ..RangeQuery::new(range) })
    }

    /// The first keys of `range` in the present, at most `limit`.
    #[must_use]
    pub fn first_keys(&self, range: KeyRange, limit: u64) -> Vec<Bytes> {
        let page = self.page(&RangeQuery { limit, keys_only: true, ..RangeQuery::new(range) });
        page.into_iter().flat_map(|page| page.pairs).map(|pair| pair.key).collect()
    }

    /// Prefetches keys that are about to be read, as [`Self::read_ahead`] does for commands.
    pub fn prefetch(&self, keys: &[&[u8]]) {
        self.keyspace.read_ahead_with_values(keys);
    }

    /// As [`Self::range`], but `count` is the number of returned pairs: counting all keys of a
    /// large range costs far more than reading a page of it.
    ///
    /// # Errors
    /// As [`Self::range`].
    pub fn page(&self, query: &RangeQuery) -> Result<RangeOutcome, QueryError> {
        self.keyspace.range(query, CountMode::Returned, &self.values())
    }

    /// Counts the existing keys of a range at `revision` (0 for the present) in at most about
    /// `steps_max` steps, so that a large count does not block other work.
    ///
    /// # Errors
    /// As [`Self::range`].
    pub fn count_part(
        &self,
        range: &KeyRange,
        revision: u64,
        steps_max: usize,
    ) -> Result<PartialCount, QueryError> {
        self.keyspace.count_part(range, revision, steps_max)
    }

    /// Whether a query over its whole range has to read more than `count` keys.
    #[must_use]
    pub fn has_more_than(&self, query: &RangeQuery, count: usize) -> bool {
        self.keyspace.has_more_than(query, count)
    }

    /// Evaluates a transaction that [writes nothing](Txn::is_read_only) and needs no cold value; see
    /// [`Self::read_with`].
    ///
    /// # Errors
    /// As when it is applied; [`Refusal::Unsupported`] if it would write.
    pub fn read(&self, txn: &Txn) -> Result<TxnOutcome, Refusal> {
        self.read_checked(txn, &self.check())
    }

    pub(super) fn read_checked(
        &self,
        txn: &Txn,
        check: &TxnChecker<'_>,
    ) -> Result<TxnOutcome, Refusal> {
        txn.check(self.settings())?;
        if !txn.is_read_only() {
            return Err(Refusal::Unsupported);
        }
        let choices = check.txn(txn)?;
        Ok(check.preview_txn(txn, &mut choices.into_iter()))
    }

    /// The lease with this id, if it exists.
    #[must_use]
    pub fn lease(&self, id: u64) -> Option<LeaseView> {
        let mut view = self.leases.view(id, self.clock_ms, usize::MAX)?;
        if self.deletions.has_keys_to_detach() {
            let has = |key: &Bytes| self.keyspace.get(key).is_some_and(|pair| pair.lease == id);
            view.keys.retain(has);
        }
        Some(view)
    }

    /// The same without its keys.
    #[must_use]
    pub fn lease_without_keys(&self, id: u64) -> Option<LeaseView> {
        self.leases.view(id, self.clock_ms, 0)
    }

    /// The keys of a lease, in order; none if it does not exist.
    pub fn lease_keys(&self, id: u64) -> impl Iterator<Item = &[u8]> {
        self.leases.keys_after(id, None).map(Key::as_slice)
    }

    /// Whether the lease exists.
    #[must_use]
    pub fn has_lease(&self, id: u64) -> bool {
        self.leases.contains(id)
    }

    /// The remaining time to live of a lease, on the replicated clock.
    #[must_use]
    pub fn lease_remaining_ms(&self, id: u64) -> Option<u64> {
        self.leases.remaining_ms(id, self.clock_ms)
    }

    /// Whether `user` has granted the lease `id`, and has lost no right since. That is recorded from
    /// [`REVOCATIONS_FORMAT`](crate::REVOCATIONS_FORMAT) on.
    #[must_use]
    pub fn is_lease_owner(&self, id: u64, user: &str) -> bool {
        self.leases.owner(id).is_some_and(|owner| {
            *owner.user == *user && self.auth().has_kept_rights(user, owner.auth_revision)
        })
    }

    /// The remembered outcomes of the idempotency keys of `principal` that begin with `prefix`, in
    /// the order of the keys. Each comes with the rest of its key.
    pub fn keyed_outcomes(
        &self,
        principal: &str,
        prefix: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&[u8], &Applied)> + use<'_> {
        let ttl_ms = self.settings.idempotency_ttl_ms;
        self.idempotency.with_prefix(principal, prefix, self.clock_ms, ttl_ms)
    }

    /// The keys in `range` that are [named after their lease](crate::lock_key), in order. Some may
    /// just have been deleted.
    pub fn lock_keys(&self, range: &KeyRange) -> impl Iterator<Item = &[u8]> {
        self.leases.locks.keys_in(range)
    }

    /// The ids from `first` on, ascending: of all leases, or of those that `user` has granted.
    pub fn lease_ids_from(
        &self,
        first: u64,
        user: Option<&str>,
    ) -> impl Iterator<Item = u64> + use<'_> {
        self.leases.ids_from(first, user)
    }

    /// The ids of all leases, ascending.
    #[must_use]
    pub fn lease_ids(&self) -> Vec<u64> {
        self.leases.rows().map(|(id, ..)| id).collect()
    }

    /// The events of whole revisions from `from_revision` on, in order, up to about `bytes_max`
    /// logical bytes but at least one revision if there is any.
    ///
    /// # Errors
    /// [`QueryError::Compacted`] if `from_revision` is below the compaction revision. The
    /// compaction revision itself can still be watched from, but its events have no previous
    /// values.
    pub fn changes(&self, from_revision: u64, bytes_max: usize) -> Result<Changes, QueryError> {
        self.keyspace.changes(from_revision, bytes_max).map(FoundChanges::in_memory)
    }
}
