//! Runs puts, deletes and transactions.
//!
//! A transaction takes three steps, as in etcd:
//!
//! 1. Choose: all compares, nested ones included, are evaluated against the state before the
//!    transaction, which gives the path through the branches.
//! 2. Check: everything on that path that could be refused is checked now. After this nothing can
//!    fail, so there is no rollback.
//! 3. Run: the operations of the path, in order; reads of the present see earlier writes.

mod cold_values;
pub(crate) mod visits;

use std::{cell::Cell, collections::BTreeMap};

use self::visits::{Purpose, VisitCounter};

use crate::{
    KeyRange, RangeEnd, Settings,
    command::{Compare, Delete, Operand, Operation, Put, Relation, Txn},
    lease::LeaseTable,
    mvcc::{
        Keyspace, WriteTxn,
        bulk_delete::{BulkDeletes, KeysToDelete},
        range::{CountMode, RangeSelection},
    },
    outcome::{DeleteOutcome, OperationOutcome, PutOutcome, Refusal, TxnOutcome},
    query::{QueryError, RangeOutcome, RangeQuery},
    store::QuotaUsage,
    version_log::{
        value::ValueAccess,
        version::{ROW_OVERHEAD_BYTES, Version},
    },
};

/// The approximate limit of the pairs, in bytes, that the outcome of one command may carry.
///
/// Outcomes are sent between nodes and kept for repeated requests. The limit is checked before the
/// command runs, so it does not foresee operations of a transaction that change what a later
/// limited read of it returns.
pub const OUTCOME_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// What a compare says of the first keys of its range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ComparedPart {
    /// The range has no keys. The flag says whether the compare holds for a missing key.
    Empty(bool),
    /// It holds for all keys.
    Holds,
    /// It holds up to this key, and the others were not read.
    HoldsUpTo(bytes::Bytes),
    /// It does not hold for a key.
    Fails,
}

/// The state that checks read.
pub(crate) struct TxnChecker<'a> {
    pub(crate) keyspace: &'a Keyspace,
    pub(crate) leases: &'a LeaseTable,
    pub(crate) settings: &'a Settings,
    pub(crate) clock_ms: u64,
    pub(crate) space: QuotaUsage,
    pub(crate) values: ValueAccess<'a>,
    /// To foresee what an entry needs: the leases that end before its command runs, each with the
    /// revision that deletes its keys. Otherwise empty.
    pub(crate) ending: BTreeMap<u64, u64>,
    /// The steps in the index that were counted for the transactions checked so far.
    pub(crate) steps: Cell<u64>,
}

/// The state that commands change.
pub(crate) struct TxnExecutor<'a> {
    pub(crate) keyspace: &'a mut Keyspace,
    pub(crate) leases: &'a mut LeaseTable,
    pub(crate) deletions: &'a mut BulkDeletes,
    pub(crate) values: ValueAccess<'a>,
}

/// The branches that a transaction takes: its own first, then those of the nested transactions on
/// its path, in order.
pub(crate) type BranchChoices = Vec<bool>;

impl TxnChecker<'_> {
    pub(crate) fn put(&self, put: &Put) -> Result<(), Refusal> {
        self.put_on_path(put)?;
        self.check_quota()
    }

    pub(crate) fn delete(&self, delete: &Delete) -> Result<(), Refusal> {
        if !delete.want_previous || delete.range.end == RangeEnd::Single {
            return Ok(());
        }
        let mut left = OUTCOME_BYTES_MAX;
        take_all(&mut left, self.present(&delete.range))
    }

    /// Chooses the path of a transaction and checks the operations on it.
    pub(crate) fn txn(&self, txn: &Txn) -> Result<BranchChoices, Refusal> {
        let mut visits = VisitCounter::new(self, Purpose::Rule);
        visits.count_reads(txn)?;
        self.check_compared(txn)?;
        let mut choices = Vec::with_capacity(1);
        self.choose(txn, &mut choices);
        let mut path = Vec::new();
        collect_path(txn, &mut choices.iter().copied(), &mut path);
        visits.count_deletions(&path)?;
        let mut grows = false;
        for operation in &path {
            match operation {
                Operation::Put(put) => {
                    self.put_on_path(put)?;
                    grows = true;
                }
                Operation::Range(query) => {
                    self.keyspace.end_of(query.revision)?;
                }
                Operation::Delete(_) | Operation::Txn(_) => {}
            }
        }
        self.check_response_size(&path)?;
        if grows {
            self.check_quota()?;
        }
        Ok(choices)
    }

    fn put_on_path(&self, put: &Put) -> Result<(), Refusal> {
        let keeps = put.value.is_none() || put.lease.is_none();
        if keeps && self.keyspace.get(&put.key).is_none() {
            return Err(Refusal::KeyNotFound);
        }
        match put.lease {
            Some(id) if id != 0 && !self.leases.is_alive(id, self.clock_ms) => {
                Err(Refusal::LeaseNotFound { id })
            }
            _ => Ok(()),
        }
    }

    const fn check_quota(&self) -> Result<(), Refusal> {
        if self.space.full {
            let QuotaUsage { bytes, quota_bytes, .. } = self.space;
            return Err(Refusal::SpaceExceeded { bytes, quota_bytes });
        }
        Ok(())
    }

    /// Whether the key of `version` is still there at `revision`, 0 for the present.
    fn outlives(&self, version: &Version, revision: u64) -> bool {
        self.ending.get(&version.lease).is_none_or(|ends| (1..*ends).contains(&revision))
    }

    fn present(&self, range: &KeyRange) -> impl Iterator<Item = &Version> {
        self.keyspace.present(range).filter(|version| self.outlives(version, 0))
    }

    fn get(&self, key: &[u8]) -> Option<&Version> {
        self.keyspace.get(key).filter(|version| self.outlives(version, 0))
    }

    /// The versions that match a query, among those that are `visible`.
    fn select(
        &self,
        query: &RangeQuery,
        visible: impl Fn(&Version) -> bool,
    ) -> Result<RangeSelection<'_>, QueryError> {
        let visible =
            |version: &Version| self.outlives(version, query.revision) && visible(version);
        // Ending leases add revisions, which differ from the present only by their keys.
        let is_coming = query.revision > self.keyspace.revision && !self.ending.is_empty();
        let present = is_coming.then(|| RangeQuery { revision: 0, ..query.clone() });
        let query = present.as_ref().unwrap_or(query);
        self.keyspace.select(query, CountMode::Returned, &self.values, visible)
    }

    fn choose(&self, txn: &Txn, choices: &mut BranchChoices) {
        let holds = txn.compares.iter().all(|compare| self.holds(compare));
        choices.push(holds);
        for operation in if holds { &txn.success } else { &txn.failure } {
            if let Operation::Txn(nested) = operation {
                self.choose(nested, choices);
            }
        }
    }

    fn holds(&self, compare: &Compare) -> bool {
        let mut present = self.present(&compare.range).peekable();
        if present.peek().is_none() {
            return holds_for(compare, None, &self.values);
        }
        present.all(|version| holds_for(compare, Some(version), &self.values))
    }

    /// Evaluates `compare` at `revision` for the first keys of its range: at most `keys_max`, and
    /// no further once their values have `bytes_max`.
    pub(crate) fn compare_part(
        &self,
        compare: &Compare,
        revision: u64,
        (keys_max, bytes_max): (usize, usize),
    ) -> Result<ComparedPart, QueryError> {
        let ordinals = self.keyspace.references(&compare.range, self.keyspace.end_of(revision)?);
        let (mut part, mut bytes) =
            (ComparedPart::Empty(holds_for(compare, None, &self.values)), 0);
        for (version, number) in
            ordinals.filter_map(|ordinal| self.keyspace.log.get(ordinal)).zip(1..)
        {
            // A value that is missing compares as empty. Going on finds the other missing ones.
            if !holds_for(compare, Some(version), &self.values) && !self.values.has_missing() {
                return Ok(ComparedPart::Fails);
            }
            if matches!(compare.operand, Operand::Value(_)) {
                bytes += version.value.len();
            }
            if compare.range.end != RangeEnd::Single && (number >= keys_max || bytes >= bytes_max) {
                return Ok(ComparedPart::HoldsUpTo(version.key.to_bytes()));
            }
            part = ComparedPart::Holds;
        }
        Ok(part)
    }

    /// Checks that the result of the path stays within [`OUTCOME_BYTES_MAX`].
    fn check_response_size(&self, path: &[&Operation]) -> Result<(), Refusal> {
        let pair_max = self.settings.key_bytes_max + self.settings.value_bytes_max;
        let most = |count: u64| count.saturating_mul(pair_max + ROW_OVERHEAD_BYTES);
        let worst = |operation: &&Operation| match operation {
            Operation::Range(query) if query.count_only => 0,
            Operation::Range(query) if query.range.end == RangeEnd::Single => most(1),
            Operation::Range(query) if query.limit > 0 => most(query.limit),
            Operation::Range(_) => u64::MAX,
            Operation::Put(put) => most(u64::from(put.want_previous)),
            Operation::Delete(delete) if !delete.want_previous => 0,
            Operation::Delete(delete) if delete.range.end == RangeEnd::Single => most(1),
            Operation::Delete(_) => u64::MAX,
            Operation::Txn(_) => 0,
        };
        if path.iter().map(worst).fold(0, u64::saturating_add) <= OUTCOME_BYTES_MAX {
            return Ok(());
        }
        let mut left = OUTCOME_BYTES_MAX;
        for operation in path {
            match operation {
                Operation::Range(query) => {
                    let selection = self.select(query, |_| true)?;
                    let len = |version: &&Version| match query.keys_only {
                        true => version.key.len() as u64 + ROW_OVERHEAD_BYTES,
                        false => version.logical_bytes(),
                    };
                    take(&mut left, selection.versions.iter().map(len).sum())?;
                    take(&mut left, written_in(path, query))?;
                }
                Operation::Put(put) if put.want_previous => {
                    take_all(&mut left, self.get(&put.key).into_iter())?;
                }
                Operation::Delete(delete) if delete.want_previous => {
                    take_all(&mut left, self.present(&delete.range))?;
                }
                Operation::Put(_) | Operation::Delete(_) | Operation::Txn(_) => {}
            }
        }
        Ok(())
    }
}

impl TxnExecutor<'_> {
    pub(crate) fn put(&mut self, write_txn: &mut WriteTxn, put: Put) -> PutOutcome {
        let present = if put.want_previous { self.keyspace.get(&put.key) } else { None };
        let previous = present.map(|present| Box::new(present.pair(&self.values)));
        let replaced = self.keyspace.put(write_txn, &put.key, put.value, put.lease);
        self.leases.move_key(replaced.key, replaced.lease_before, replaced.lease);
        PutOutcome { created: replaced.created, previous }
    }

    pub(crate) fn delete(&mut self, write_txn: &mut WriteTxn, delete: &Delete) -> DeleteOutcome {
        let previous = if delete.want_previous {
            self.keyspace.present(&delete.range).map(|it| it.pair(&self.values)).collect()
        } else {
            Vec::new()
        };
        let matches = |target: &KeysToDelete| *target == KeysToDelete::Range(delete.range.clone());
        if let Some(prepared) = self.deletions.take(matches, write_txn, self.keyspace) {
            let deleted = prepared.tombstones.len();
            self.keyspace.delete_prepared(write_txn, prepared.tombstones, prepared.leaves);
            self.deletions.detach_later(prepared.leased);
            return DeleteOutcome { deleted, previous };
        }
        let removed = self.keyspace.delete(write_txn, &delete.range);
        for gone in removed.iter().filter(|gone| gone.lease != 0) {
            self.leases.detach(&gone.key, gone.lease);
        }
        DeleteOutcome { deleted: removed.len() as u64, previous }
    }

    /// Removes a lease and deletes its keys; returns their number, or `None` if the lease does not
    /// exist.
    pub(crate) fn end_lease(&mut self, id: u64) -> Option<u64> {
        let keys = self.leases.remove(id)?;
        let deleted = keys.len() as u64;
        let mut write_txn = self.keyspace.begin();
        let matches = |target: &KeysToDelete| *target == KeysToDelete::Lease(id);
        if let Some(prepared) = self.deletions.take(matches, &write_txn, self.keyspace) {
            self.keyspace.delete_prepared(&mut write_txn, prepared.tombstones, prepared.leaves);
            self.deletions.free_later(keys);
        } else {
            for key in &keys {
                self.keyspace.delete_key(&mut write_txn, key);
            }
        }
        self.keyspace.end(write_txn);
        Some(deleted)
    }

    /// Runs a transaction along its checked path.
    pub(crate) fn txn(
        &mut self,
        write_txn: &mut WriteTxn,
        txn: Txn,
        choices: &mut impl Iterator<Item = bool>,
    ) -> TxnOutcome {
        let succeeded = choices.next().expect("a choice was made for every transaction");
        let branch = if succeeded { txn.success } else { txn.failure };
        let operations = branch
            .into_iter()
            .map(|operation| match operation {
                Operation::Range(query) => {
                    OperationOutcome::Range(read(self.keyspace, &query, &self.values))
                }
                Operation::Put(put) => OperationOutcome::Put(self.put(write_txn, put)),
                Operation::Delete(delete) => {
                    OperationOutcome::Deleted(self.delete(write_txn, &delete))
                }
                Operation::Txn(nested) => {
                    OperationOutcome::Txn(self.txn(write_txn, nested, choices))
                }
            })
            .collect();
        TxnOutcome { succeeded, operations }
    }
}

impl TxnChecker<'_> {
    /// The outcome of a transaction along its checked path, without running its writes.
    pub(crate) fn preview_txn(
        &self,
        txn: &Txn,
        choices: &mut impl Iterator<Item = bool>,
    ) -> TxnOutcome {
        let succeeded = choices.next().expect("a choice was made for every transaction");
        let branch = if succeeded { &txn.success } else { &txn.failure };
        let outcome = |operation: &Operation| match operation {
            Operation::Range(query) => {
                OperationOutcome::Range(read(self.keyspace, query, &self.values))
            }
            Operation::Txn(nested) => OperationOutcome::Txn(self.preview_txn(nested, choices)),
            Operation::Put(put) => OperationOutcome::Put(self.preview_put(put)),
            Operation::Delete(delete) => OperationOutcome::Deleted(self.preview_delete(delete)),
        };
        TxnOutcome { succeeded, operations: branch.iter().map(outcome).collect() }
    }

    pub(crate) fn preview_put(&self, put: &Put) -> PutOutcome {
        let present = self.keyspace.get(&put.key);
        let previous =
            present.filter(|_| put.want_previous).map(|it| Box::new(it.pair(&self.values)));
        PutOutcome { created: present.is_none(), previous }
    }

    pub(crate) fn preview_delete(&self, delete: &Delete) -> DeleteOutcome {
        let present = || self.keyspace.present(&delete.range);
        let previous =
            delete.want_previous.then(|| present().map(|it| it.pair(&self.values)).collect());
        let deleted = self.keyspace.references(&delete.range, None).count() as u64;
        DeleteOutcome { deleted, previous: previous.unwrap_or_default() }
    }
}

fn read(keyspace: &Keyspace, query: &RangeQuery, values: &ValueAccess<'_>) -> RangeOutcome {
    let found = keyspace.range(query, CountMode::All, values);
    found.expect("the revision was checked and cannot change meanwhile")
}

/// The operations on the chosen path; nested transactions are replaced by their operations.
pub(crate) fn collect_path<'a>(
    txn: &'a Txn,
    choices: &mut impl Iterator<Item = bool>,
    path: &mut Vec<&'a Operation>,
) {
    let succeeded = choices.next().expect("a choice was made for every transaction");
    for operation in if succeeded { &txn.success } else { &txn.failure } {
        match operation {
            Operation::Txn(nested) => collect_path(nested, choices, path),
            Operation::Range(_) | Operation::Put(_) | Operation::Delete(_) => path.push(operation),
        }
    }
}

/// The bytes that the transaction itself writes into the range of a read, at most.
fn written_in(path: &[&Operation], query: &RangeQuery) -> u64 {
    let written = |operation: &&Operation| match operation {
        Operation::Put(put) if query.range.contains(&put.key) => {
            put.value.as_ref().map_or(0, |value| value.len() as u64)
        }
        _ => 0,
    };
    path.iter().map(written).sum()
}

fn take(left: &mut u64, bytes: u64) -> Result<(), Refusal> {
    *left = left.checked_sub(bytes).ok_or(Refusal::AnswerTooLarge { limit: OUTCOME_BYTES_MAX })?;
    Ok(())
}

fn take_all<'a>(
    left: &mut u64,
    mut versions: impl Iterator<Item = &'a Version>,
) -> Result<(), Refusal> {
    versions.try_for_each(|version| take(left, version.logical_bytes()))
}

/// Whether a condition holds for a version, or for a missing key.
fn holds_for(compare: &Compare, version: Option<&Version>, values: &ValueAccess<'_>) -> bool {
    let attribute = |of: fn(&Version) -> u64| version.map_or(0, of).cast_signed();
    let ordering = match &compare.operand {
        Operand::Version(operand) => attribute(|version| version.version).cmp(operand),
        Operand::CreateRevision(operand) => {
            attribute(|version| version.create_revision).cmp(operand)
        }
        Operand::ModRevision(operand) => attribute(|version| version.mod_revision).cmp(operand),
        Operand::Lease(operand) => attribute(|version| version.lease).cmp(operand),
        Operand::Value(operand) => match version {
            Some(version) => values.slice(&version.value).cmp(operand),
            None => return false,
        },
    };
    match compare.relation {
        Relation::Equal => ordering.is_eq(),
        Relation::Greater => ordering.is_gt(),
        Relation::Less => ordering.is_lt(),
        Relation::NotEqual => ordering.is_ne(),
    }
}
