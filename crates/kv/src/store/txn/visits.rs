//! The bound on the keys that a transaction visits.
//!
//! An entry is applied in one piece, on every node and again in every replay. So from
//! [`LIMITS_FORMAT`] on, its ranges may cover [`TXN_VISITS_MAX`] keys together. They are counted in
//! the index before any of them is read, and counting stops at the limit.
//!
//! | operation | counts |
//! |---|---|
//! | a compare, or a read that sorts, filters or names a revision | every key of its range |
//! | a read in key order | the keys that it returns, and a tenth of the others, which it only counts |
//! | a deletion | nothing, because it is prepared in steps; every key if deletions overlap |
//! | the guard of a lock | nothing |
//!
//! Compares and reads count in both branches. A deleted key that is not compacted yet counts a
//! tenth, except in the two lookups by which a client joins the queue of a lock.

use mainstay_kv_types::limits::{LIMITS_FORMAT, TXN_VISITS_MAX};

use crate::{
    Compare, KeyRange, Operand, Operation, RangeEnd, RangeQuery, Refusal, Relation, SortTarget,
    Txn,
    mvcc::{bounds, compaction::ENTRY_BUDGET},
    store::txn::TxnChecker,
};

/// Reading a version costs as much as this many steps in the index.
pub(crate) const STEPS_PER_VISIT: u64 = 10;

/// The lookups in the queue of a lock whose deleted keys are not counted.
const LOCK_LOOKUPS_MAX: u32 = 2;

const TOO_MANY: Refusal = Refusal::TooManyVisits { limit: TXN_VISITS_MAX };

/// Counts the steps that a transaction takes.
pub(crate) struct VisitCounter<'a> {
    checker: &'a TxnChecker<'a>,
    purpose: Purpose,
    steps: u64,
    steps_max: u64,
    lock_lookups: u32,
}

/// Why the steps are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To apply the rule.
    Rule,
    /// To foresee the rule before leases end and compaction goes on. It never counts more than the
    /// rule will.
    Forecast,
    /// To find out quickly whether more than this many keys are visited.
    Probe(u64),
}

impl<'a> VisitCounter<'a> {
    pub(crate) const fn new(checker: &'a TxnChecker<'a>, purpose: Purpose) -> Self {
        let visits_max = if let Purpose::Probe(visits) = purpose { visits } else { TXN_VISITS_MAX };
        Self {
            checker,
            purpose,
            steps: 0,
            steps_max: visits_max * STEPS_PER_VISIT,
            lock_lookups: 0,
        }
    }

    /// The keys counted so far.
    pub(crate) const fn visits(&self) -> u64 {
        self.steps / STEPS_PER_VISIT
    }

    /// Counts the compares and reads of both branches.
    pub(crate) fn count_reads(&mut self, txn: &Txn) -> Result<(), Refusal> {
        match &txn.failure[..] {
            [Operation::Txn(guarded)] if txn.is_guard() => {
                if matches!(self.purpose, Purpose::Probe(_)) {
                    self.count(&txn.compares[0].range, u64::MAX, 0)?;
                }
                self.count_nested(guarded)
            }
            _ => self.count_nested(txn),
        }
    }

    /// Counts the deletions among the operations that will run.
    pub(crate) fn count_deletions(&mut self, path: &[&Operation]) -> Result<(), Refusal> {
        let ranges = || {
            path.iter().filter_map(|operation| match operation {
                Operation::Delete(delete) if delete.range.end != RangeEnd::Single => {
                    Some(&delete.range)
                }
                _ => None,
            })
        };
        if ranges().nth(1).is_none() || are_disjoint(ranges().collect()) {
            return Ok(());
        }
        ranges().try_for_each(|range| self.count(range, u64::MAX, 1))
    }

    fn count_nested(&mut self, txn: &Txn) -> Result<(), Refusal> {
        for compare in &txn.compares {
            if !(asks_whether_empty(compare) && self.take_lock_lookup()) {
                self.count(&compare.range, u64::MAX, 1)?;
            }
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|operation| match operation {
            Operation::Range(query) => {
                let deleted_steps = match query.revision {
                    0 if asks_for_oldest(query) && self.take_lock_lookup() => 0,
                    0 => 1,
                    _past => STEPS_PER_VISIT,
                };
                self.count(&query.range, keys_read_by(query), deleted_steps)
            }
            Operation::Txn(nested) => self.count_nested(nested),
            Operation::Put(_) | Operation::Delete(_) => Ok(()),
        })
    }

    const fn take_lock_lookup(&mut self) -> bool {
        self.lock_lookups += 1;
        self.lock_lookups <= LOCK_LOOKUPS_MAX
    }

    /// Counts a range of which the first `read_max` keys are read, and whose deleted keys take
    /// `deleted_steps` each.
    fn count(
        &mut self,
        range: &KeyRange,
        mut read_max: u64,
        deleted_steps: u64,
    ) -> Result<(), Refusal> {
        let TxnChecker { keyspace, settings, ending, .. } = self.checker;
        let is_probe = matches!(self.purpose, Purpose::Probe(_));
        let is_counted =
            range.end != RangeEnd::Single && (is_probe || settings.format >= LIMITS_FORMAT);
        let Some(bounds) = bounds(range).filter(|_bounds| is_counted) else { return Ok(()) };
        let mut free_deleted = if self.purpose == Purpose::Forecast { ENTRY_BUDGET } else { 0 };
        let (before, keys_max) = (self.steps, if is_probe { self.steps_max + 1 } else { u64::MAX });
        let keys = keyspace.index.range(bounds, &keyspace.log).without_deleted(deleted_steps == 0);
        for (newest, _) in keys.zip(0..keys_max) {
            let outlives = |ordinal: &u64| {
                ending.is_empty()
                    || keyspace.log.get(*ordinal).is_some_and(|it| self.checker.outlives(it, 0))
            };
            match newest.live().filter(outlives) {
                Some(_) if read_max > 0 => {
                    (read_max, self.steps) = (read_max - 1, self.steps + STEPS_PER_VISIT)
                }
                None if free_deleted > 0 => free_deleted -= 1,
                Some(_counted) => self.steps += 1,
                None => self.steps += deleted_steps,
            }
            if self.steps > self.steps_max {
                break;
            }
        }
        self.checker.steps.update(|steps| steps + self.steps - before);
        if self.steps > self.steps_max { Err(TOO_MANY) } else { Ok(()) }
    }
}

/// Whether a compare holds only for an empty range, and so ends at the first key.
fn asks_whether_empty(compare: &Compare) -> bool {
    compare.range.end != RangeEnd::Single
        && compare.relation == Relation::Equal
        && matches!(compare.operand, Operand::Version(0) | Operand::CreateRevision(0))
}

/// Whether a read is that of etcd's clients for the holder of a lock.
fn asks_for_oldest(query: &RangeQuery) -> bool {
    query.limit == 1 && query.target == SortTarget::CreateRevision
}

/// The most keys whose versions `query` reads.
fn keys_read_by(query: &RangeQuery) -> u64 {
    match query.limit {
        _ if query.revision != 0 => u64::MAX,
        _ if query.count_only => 0,
        limit if limit > 0 && query.target == SortTarget::Key && !query.has_filters() => limit,
        _ => u64::MAX,
    }
}

/// Whether no two of the ranges overlap.
pub(crate) fn are_disjoint(mut ranges: Vec<&KeyRange>) -> bool {
    ranges.sort_unstable_by(|one, other| one.start.cmp(&other.start));
    ranges.is_sorted_by(|one, next| match &one.end {
        RangeEnd::Single => one.start < next.start,
        RangeEnd::Before(end) => *end <= next.start || *end <= one.start,
        RangeEnd::Unbounded => false,
    })
}
