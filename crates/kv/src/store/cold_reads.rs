//! Reads of a store that may have cold values.
//!
//! Those that end in `_with` take the values that were loaded for them, and fail with the ones that
//! are missing. Those that begin with `stored_` return cold values by reference, so that their
//! caller can count the bytes before it loads them.

use crate::{
    KeyRange,
    cold::{LoadedValues, MissingValues, StoredRange},
    command::{Command, Compare, Txn},
    mvcc::{changes::PartlyReadRevision, range::CountMode, stored_changes::StoredChanges},
    outcome::{Outcome, Refusal, TxnOutcome},
    query::{QueryError, RangeOutcome, RangeQuery},
    store::{
        Store,
        txn::{
            ComparedPart,
            visits::{Purpose, VisitCounter},
        },
    },
    version_log::value::ValueAccess,
};

impl Store {
    /// As [`Self::range`].
    ///
    /// # Errors
    /// The cold values that it needs in addition to the `loaded` ones.
    pub fn range_with(
        &self,
        query: &RangeQuery,
        loaded: &LoadedValues,
    ) -> Result<Result<RangeOutcome, QueryError>, MissingValues> {
        let values = ValueAccess::recording(loaded);
        let found = self.keyspace.range(query, CountMode::All, &values);
        values.finish(found)
    }

    /// As [`Self::read`].
    ///
    /// # Errors
    /// The cold values that it needs in addition to the `loaded` ones.
    pub fn read_with(
        &self,
        txn: &Txn,
        loaded: &LoadedValues,
    ) -> Result<Result<TxnOutcome, Refusal>, MissingValues> {
        let check = self.check_with(ValueAccess::recording(loaded));
        let found = self.read_checked(txn, &check);
        check.values.finish(found)
    }

    /// About how many keys the compares and reads of `txn` visit; `None` if that is more than
    /// `keys_max`. Finding it out takes no longer than visiting that many.
    #[must_use]
    pub fn visits_of(&self, txn: &Txn, keys_max: u64) -> Option<u64> {
        let check = self.check();
        let mut counter = VisitCounter::new(&check, Purpose::Probe(keys_max));
        counter.count_reads(txn).ok().map(|()| counter.visits())
    }

    /// Evaluates `compare` at `revision` for as many keys and bytes as `slice` allows.
    ///
    /// # Errors
    /// The cold values that it needs in addition to the `loaded` ones.
    pub fn compare_with(
        &self,
        compare: &Compare,
        revision: u64,
        slice: (usize, usize),
        loaded: &LoadedValues,
    ) -> Result<Result<ComparedPart, QueryError>, MissingValues> {
        let check = self.check_with(ValueAccess::recording(loaded));
        let found = check.compare_part(compare, revision, slice);
        check.values.finish(found)
    }

    /// As [`Self::dry_run`].
    ///
    /// # Errors
    /// The cold values that it needs in addition to the `loaded` ones.
    pub fn dry_run_with(
        &self,
        command: &Command,
        loaded: &LoadedValues,
    ) -> Result<Result<Outcome, Refusal>, MissingValues> {
        let check = self.check_with(ValueAccess::recording(loaded));
        let found = self.dry_run_checked(command, &check);
        check.values.finish(found)
    }

    /// As [`Self::range`].
    ///
    /// # Errors
    /// As [`Self::range`].
    ///
    /// # Panics
    /// If the query sorts by value and a value is cold.
    pub fn stored_range(&self, query: &RangeQuery) -> Result<StoredRange, QueryError> {
        self.keyspace.stored_range(query, CountMode::All, &self.values())
    }

    /// As [`Self::page`].
    ///
    /// # Errors
    /// As [`Self::range`].
    ///
    /// # Panics
    /// If the query sorts by value and a value is cold.
    pub fn stored_page(&self, query: &RangeQuery) -> Result<StoredRange, QueryError> {
        self.keyspace.stored_range(query, CountMode::Returned, &self.values())
    }

    /// As [`Self::changes`], but only for the keys of `range`, skipping other keys where possible.
    /// Cold values count towards `bytes_max`. It reads a bounded number of versions, so it may
    /// return nothing with a `next_revision` that is not past the present.
    ///
    /// A revision that changed very many keys is read in several calls: its changes are returned
    /// once they are complete, and until then `next_revision` names it again. The part already read
    /// is kept in `unfinished`, one value for each reader.
    ///
    /// # Errors
    /// As [`Self::changes`].
    pub fn stored_changes(
        &self,
        range: &KeyRange,
        from_revision: u64,
        bytes_max: usize,
        unfinished: &mut PartlyReadRevision,
    ) -> Result<StoredChanges, QueryError> {
        Ok(self.keyspace.changes_in_parts(range, from_revision, bytes_max, unfinished)?.stored())
    }
}
