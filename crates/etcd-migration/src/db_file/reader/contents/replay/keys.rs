//! What transactions, compactions and leases do to etcd's keys. Permissions are not checked here.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use mainstay_etcd_protocol::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, TxnRequest,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request as Operation,
};

use super::{NotApplied, end_of, require};
use crate::db_file::reader::{
    contents::{Tables, Version, value::Value},
    ttl_ms,
};

/// etcd refuses a longer time to live, and raises a shorter one to that of its default timing.
const TTL_SECONDS_MAX: i64 = 9_000_000_000;
const TTL_SECONDS_MIN: i64 = 2;

pub(super) struct Keys {
    /// Its leases are in `leases` meanwhile.
    tables: Tables,
    versions: Vec<Version>,
    /// The index of the newest version of each present key.
    present: BTreeMap<Bytes, usize>,
    leases: BTreeMap<u64, Lease>,
    /// Leases that may not exist yet. A write ends the doubt: etcd advances its index with it.
    doubtful_leases: BTreeSet<i64>,
}

struct Lease {
    ttl_ms: u64,
    keys: BTreeSet<Bytes>,
}

/// An operation that a transaction has chosen.
enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
}

impl Keys {
    pub(super) fn new(tables: Tables, versions: Vec<Version>) -> Self {
        let lease = |&(id, ttl_ms): &(u64, u64)| (id, Lease { ttl_ms, keys: BTreeSet::new() });
        let leases = tables.leases.iter().map(lease).collect();
        let mut keys = Self {
            tables,
            versions,
            present: BTreeMap::new(),
            leases,
            doubtful_leases: BTreeSet::new(),
        };
        (0..keys.versions.len()).for_each(|at| keys.index(at));
        keys
    }

    pub(super) const fn revision(&self) -> u64 {
        self.tables.revision
    }

    pub(super) fn finish(self) -> (Tables, Vec<Version>) {
        let Self { mut tables, mut versions, leases, .. } = self;
        tables.leases = leases.into_iter().map(|(id, lease)| (id, lease.ttl_ms)).collect();
        tables.finish_compaction(&mut versions);
        (tables, versions)
    }

    /// The keys of a lease; none if it does not exist.
    pub(super) fn of_lease(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        self.leases.get(&id.cast_unsigned()).into_iter().flat_map(|lease| &lease.keys)
    }

    /// Notes that a later entry may have granted this lease, unless a key has it already.
    pub(super) fn doubt_lease(&mut self, id: i64) {
        if self.leases.get(&id.cast_unsigned()).is_some_and(|lease| lease.keys.is_empty()) {
            self.doubtful_leases.insert(id);
        }
    }

    /// All comparisons and checks, also of nested transactions, see the state before any write.
    pub(super) fn txn(&mut self, txn: &TxnRequest) -> Result<(), NotApplied> {
        let mut writes = Vec::new();
        self.choose(txn, &mut writes)?;
        let is_doubtful = |write: &Write<'_>| match write {
            Write::Put(put) => self.doubtful_leases.contains(&put.lease),
            Write::Delete(_) => false,
        };
        if writes.iter().any(is_doubtful) {
            return Err(NotApplied::Undecided);
        }
        let revision = self.next_revision()?;
        for write in writes {
            match write {
                Write::Put(put) => self.put(put, revision),
                Write::Delete(delete) => {
                    let found = self.range(&delete.key, &delete.range_end);
                    let keys: Vec<Bytes> = found.map(|version| version.key.clone()).collect();
                    keys.into_iter().for_each(|key| self.delete(key, revision));
                }
            }
        }
        Ok(())
    }

    /// Whether [`Self::txn`] would make a revision.
    pub(super) fn would_write(&self, txn: &TxnRequest) -> Result<bool, NotApplied> {
        let mut writes = Vec::new();
        self.choose(txn, &mut writes)?;
        Ok(writes.iter().any(|write| match write {
            Write::Put(_) => true,
            Write::Delete(delete) => self.range(&delete.key, &delete.range_end).next().is_some(),
        }))
    }

    pub(super) fn compact(&mut self, revision: i64) -> Result<(), NotApplied> {
        let revision = u64::try_from(revision).map_err(|_negative| NotApplied::Refused)?;
        require(self.tables.compact_revision < revision && revision <= self.tables.revision)?;
        self.tables.compact_revision = revision;
        Ok(())
    }

    pub(super) fn grant(&mut self, lease: &LeaseGrantRequest) -> Result<(), NotApplied> {
        let id = lease.id.cast_unsigned();
        require(id != 0 && lease.ttl <= TTL_SECONDS_MAX)?;
        self.doubtful_leases.remove(&lease.id);
        require(!self.leases.contains_key(&id))?;
        let ttl_ms = ttl_ms(lease.ttl.max(TTL_SECONDS_MIN));
        self.leases.insert(id, Lease { ttl_ms, keys: BTreeSet::new() });
        Ok(())
    }

    pub(super) fn revoke(&mut self, id: i64) -> Result<(), NotApplied> {
        let revision = self.next_revision()?;
        let lease = self.leases.remove(&id.cast_unsigned()).ok_or(NotApplied::Refused)?;
        lease.keys.into_iter().for_each(|key| self.delete(key, revision));
        Ok(())
    }

    fn next_revision(&self) -> Result<u64, NotApplied> {
        self.tables.revision.checked_add(1).ok_or(NotApplied::Undecided)
    }

    /// The decoder limits the depth of nesting.
    fn choose<'a>(
        &self,
        txn: &'a TxnRequest,
        writes: &mut Vec<Write<'a>>,
    ) -> Result<(), NotApplied> {
        let mut holds = true;
        for compare in &txn.compare {
            holds = holds && self.holds(compare)?;
        }
        let branch = if holds { &txn.success } else { &txn.failure };
        for operation in branch.iter().filter_map(|operation| operation.request.as_ref()) {
            match operation {
                Operation::RequestRange(range) => require(self.is_readable(range.revision))?,
                Operation::RequestPut(put) => {
                    require(
                        put.lease == 0 || self.leases.contains_key(&put.lease.cast_unsigned()),
                    )?;
                    require(
                        !(put.ignore_value || put.ignore_lease) || self.get(&put.key).is_some(),
                    )?;
                    writes.push(Write::Put(put));
                }
                Operation::RequestDeleteRange(delete) => writes.push(Write::Delete(delete)),
                Operation::RequestTxn(nested) => self.choose(nested, writes)?,
            }
        }
        Ok(())
    }

    fn is_readable(&self, revision: i64) -> bool {
        let Tables { revision: newest, compact_revision, .. } = self.tables;
        let oldest = if compact_revision == 0 { -1 } else { compact_revision.cast_signed() };
        revision == 0 || (oldest..=newest.cast_signed()).contains(&revision)
    }

    fn holds(&self, compare: &Compare) -> Result<bool, NotApplied> {
        let mut found = self.range(&compare.key, &compare.range_end).peekable();
        if found.peek().is_none() {
            let missing = Version::deletion((0, 0), Bytes::new());
            return Ok(
                compare.target != i32::from(CompareTarget::Value) && holds(compare, &missing)?
            );
        }
        for version in found {
            if !holds(compare, version)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn get(&self, key: &[u8]) -> Option<&Version> {
        self.present.get(key).map(|at| &self.versions[*at])
    }

    fn range(&self, key: &Bytes, range_end: &Bytes) -> impl Iterator<Item = &Version> {
        let end = end_of(key, range_end);
        let later = self.present.range(key.clone()..);
        let found = later.take_while(move |(key, _at)| end.as_ref().is_none_or(|end| *key < end));
        found.map(|(_key, at)| &self.versions[*at])
    }

    fn put(&mut self, put: &PutRequest, revision: u64) {
        let before = self.get(&put.key);
        let value = before.filter(|_| put.ignore_value).map(|before| before.value.clone());
        let lease = before.filter(|_| put.ignore_lease).map(|before| before.lease);
        self.push(Version {
            position: self.next_position(revision),
            key: put.key.clone(),
            value: value.unwrap_or_else(|| Value::InMemory(put.value.clone())),
            create_revision: before.map_or(revision, |before| before.create_revision),
            count: before.map_or(1, |before| before.count.saturating_add(1)),
            lease: lease.unwrap_or(put.lease.cast_unsigned()),
        });
    }

    fn delete(&mut self, key: Bytes, revision: u64) {
        self.push(Version::deletion(self.next_position(revision), key));
    }

    fn next_position(&self, revision: u64) -> (u64, u32) {
        let last = self.versions.last().filter(|last| last.position.0 == revision);
        (revision, last.map_or(0, |last| last.position.1.saturating_add(1)))
    }

    fn push(&mut self, version: Version) {
        self.doubtful_leases.clear();
        self.tables.revision = version.position.0;
        self.versions.push(version);
        self.index(self.versions.len() - 1);
    }

    /// Makes the version `at` the newest of its key.
    fn index(&mut self, at: usize) {
        let Version { key, count, lease, .. } = &self.versions[at];
        let before = match count {
            0 => self.present.remove(key),
            _ => self.present.insert(key.clone(), at),
        };
        if let Some(lease) = before.and_then(|at| self.leases.get_mut(&self.versions[at].lease)) {
            lease.keys.remove(key);
        }
        if let Some(lease) = self.leases.get_mut(lease) {
            lease.keys.insert(key.clone());
        }
    }
}

/// An operand of another type than the target counts as empty or 0.
fn holds(compare: &Compare, version: &Version) -> Result<bool, NotApplied> {
    use {CompareTarget as Target, TargetUnion as Operand};
    let operand = compare.target_union.as_ref();
    let target = Target::try_from(compare.target).ok();
    let number = match (target, operand) {
        (Some(Target::Version), Some(Operand::Version(number)))
        | (Some(Target::Create), Some(Operand::CreateRevision(number)))
        | (Some(Target::Mod), Some(Operand::ModRevision(number)))
        | (Some(Target::Lease), Some(Operand::Lease(number))) => *number,
        _ => 0,
    };
    let order = match target {
        Some(Target::Version) => version.count.cast_signed().cmp(&number),
        Some(Target::Create) => version.create_revision.cast_signed().cmp(&number),
        Some(Target::Mod) => version.position.0.cast_signed().cmp(&number),
        Some(Target::Lease) => version.lease.cast_signed().cmp(&number),
        Some(Target::Value) => {
            let other = if let Some(Operand::Value(other)) = operand { &other[..] } else { &[] };
            version.value.load().map_err(NotApplied::Unreadable)?[..].cmp(other)
        }
        None => Ordering::Equal,
    };
    Ok(match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order.is_eq(),
        Ok(CompareResult::NotEqual) => order.is_ne(),
        Ok(CompareResult::Greater) => order.is_gt(),
        Ok(CompareResult::Less) => order.is_lt(),
        Err(_unknown) => true,
    })
}
