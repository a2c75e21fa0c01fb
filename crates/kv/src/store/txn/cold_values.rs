//! Foresees which cold values a command will read, so that they are loaded before it is applied.
//!
//! Applying cannot stop halfway, so no value may be overlooked. Two things happen between now and
//! a read: leases end with the entry, and earlier operations of the transaction write. Both only
//! take present versions away, and what they add is in memory. So the command is evaluated with
//! those versions hidden, which finds every value that it reads and few others.

use crate::{
    RangeEnd,
    cold::COLD_FORMAT,
    command::{Command, Operand, Operation, Txn},
    outcome::Refusal,
    query::{RangeQuery, SortOrder, SortTarget},
    store::txn::{
        TxnChecker, collect_path, take_all,
        visits::{Purpose, VisitCounter},
    },
    version_log::version::Version,
};

/// The logical bytes of the pairs whose values a transaction may compare or sort, from
/// [`COLD_FORMAT`] on: every member must have them in memory at once.
const COMPARED_BYTES_MAX: u64 = 128 * 1024 * 1024;

type Visit<'a> = dyn FnMut(&Version) -> Result<(), Refusal> + 'a;

impl TxnChecker<'_> {
    /// Requires the values that `command` reads. Those that decide its path come first: while one
    /// of them is missing, the others are not known.
    pub(crate) fn require_values(&self, command: &Command) {
        match command {
            Command::Put(put) if put.want_previous => self.require(self.get(&put.key)),
            Command::Delete(delete) if delete.want_previous && self.delete(delete).is_ok() => {
                self.require(self.present(&delete.range));
            }
            Command::Txn(txn) if txn.check(self.settings).is_ok() => self.require_for_txn(txn),
            _ => {}
        }
    }

    /// Checks the limit on compared values, and requires them all at once.
    pub(super) fn check_compared(&self, txn: &Txn) -> Result<(), Refusal> {
        if self.settings.format >= COLD_FORMAT {
            let mut left = COMPARED_BYTES_MAX;
            let counted = self.each_compared(txn, &mut |it| take_all(&mut left, [it].into_iter()));
            counted.map_err(|_| Refusal::AnswerTooLarge { limit: COMPARED_BYTES_MAX })?;
        }
        if self.values.is_recording() && self.keyspace.log.values.cold_bytes > 0 {
            self.each_compared(txn, &mut |version| {
                self.values.require(&version.value);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Visits the versions whose values any branch compares or sorts.
    fn each_compared(&self, txn: &Txn, visit: &mut Visit<'_>) -> Result<(), Refusal> {
        for compare in txn.compares.iter().filter(|it| matches!(it.operand, Operand::Value(_))) {
            self.present(&compare.range).try_for_each(&mut *visit)?;
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                Operation::Txn(nested) => self.each_compared(nested, visit)?,
                Operation::Range(query) if sorts_by_value(query) => {
                    // A revision that cannot be read refuses the transaction, if it is on the path.
                    let Ok(sorted) = self.select(&before_sorting(query), |_| true) else {
                        continue;
                    };
                    sorted.versions.into_iter().try_for_each(&mut *visit)?;
                }
                Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => {}
            }
        }
        Ok(())
    }

    fn require_for_txn(&self, txn: &Txn) {
        let mut visits = VisitCounter::new(self, Purpose::Forecast);
        if visits.count_reads(txn).is_err()
            || self.check_compared(txn).is_err()
            || self.values.has_missing()
        {
            return;
        }
        let (mut choices, mut path) = (Vec::new(), Vec::new());
        self.choose(txn, &mut choices);
        collect_path(txn, &mut choices.into_iter(), &mut path);
        if visits.count_deletions(&path).is_err() || self.check_response_size(&path).is_err() {
            return;
        }
        for (at, operation) in path.iter().enumerate() {
            match operation {
                Operation::Put(put) if put.want_previous => self.require(self.get(&put.key)),
                Operation::Delete(delete) if delete.want_previous => {
                    self.require(self.present(&delete.range));
                }
                Operation::Range(query) if !query.keys_only || sorts_by_value(query) => {
                    // A read that names a revision sees no write of its transaction.
                    let earlier = if query.revision == 0 { &path[..at] } else { &[] };
                    self.require_for_range(query, earlier);
                }
                _ => {}
            }
        }
    }

    fn require_for_range(&self, query: &RangeQuery, earlier: &[&Operation]) {
        let is_untouched = |version: &Version| {
            let key = version.key.as_slice();
            !earlier.iter().any(|operation| match operation {
                Operation::Put(put) => put.key == key,
                Operation::Delete(delete) => delete.range.contains(key),
                Operation::Range(_) | Operation::Txn(_) => false,
            })
        };
        // An earlier put can change which of the first pairs the sort leaves out.
        let unsorted = (!earlier.is_empty() && limits_first(query)).then(|| before_sorting(query));
        if let Ok(selected) = self.select(unsorted.as_ref().unwrap_or(query), is_untouched) {
            self.require(selected.versions);
        }
        for operation in earlier {
            if let Operation::Put(put) = operation
                && put.value.is_none()
                && query.range.contains(&put.key)
            {
                self.require(self.get(&put.key));
            }
        }
    }

    fn require<'v>(&self, versions: impl IntoIterator<Item = &'v Version>) {
        versions.into_iter().for_each(|version| self.values.require(&version.value));
    }
}

fn sorts_by_value(query: &RangeQuery) -> bool {
    query.target == SortTarget::Value && !query.count_only && query.range.end != RangeEnd::Single
}

/// Whether the limit is applied before the sort, see [`SortOrder`].
fn limits_first(query: &RangeQuery) -> bool {
    query.target != SortTarget::Key && query.order == SortOrder::None && !query.has_filters()
}

/// The query for the pairs that `query` sorts.
fn before_sorting(query: &RangeQuery) -> RangeQuery {
    let is_limited = limits_first(query) && query.limit > 0;
    let limit = if is_limited { query.limit.saturating_add(1) } else { 0 };
    RangeQuery { limit, order: SortOrder::None, target: SortTarget::Key, ..query.clone() }
}
