//! Validation of commands that does not depend on the keys.
//!
//! `apply` validates every command, because replicas can only rely on what is in the log. Servers
//! validate requests first, to refuse bad ones without a round of consensus.
//!
//! The rules for transactions are etcd's: the longest of the three lists counts against the limit,
//! a nested transaction gets the remainder of its parent's limit, and no path through the branches
//! may change a key twice. One rule is stricter: a key that one nested transaction puts and a later
//! sibling deletes is changed twice, as in the opposite order.

use std::collections::BTreeSet;

use crate::{
    command::{Command, Delete, KeyRange, Operation, Put, RangeEnd, Txn},
    nesting::TXN_DEPTH_MAX,
    outcome::Refusal,
    settings::Settings,
};

impl Command {
    /// Validates the command against the settings, independent of the keys.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the command would return.
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        match self {
            Self::Put(put) => check_put(put, settings),
            Self::Delete(delete) => check_range(&delete.range),
            Self::Txn(txn) => txn.check(settings),
            Self::Configure(next) => next.check(),
            Self::Import(step) => step.check(settings),
            Self::Auth(command) => Ok(command.check(settings)?),
            Self::Replicated { .. } => Err(Refusal::Unsupported),
            Self::Tick
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. }
            | Self::LeaseKeepAlive { .. }
            | Self::SessionOpen
            | Self::Site(_)
            | Self::RaiseFormat { .. } => Ok(()),
        }
    }
}

impl Txn {
    /// Validates the transaction against the settings, independent of the keys.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the transaction would return.
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        check_txn(self, settings, settings.txn_operations_max, 1)?;
        match self.changed_twice() {
            Some(_key) => Err(Refusal::DuplicateKey),
            None => Ok(()),
        }
    }

    /// A key that some path through the transaction changes twice, if there is one; for error
    /// messages, since [`Refusal::DuplicateKey`] does not name it.
    #[must_use]
    pub fn changed_twice(&self) -> Option<&[u8]> {
        [&self.success, &self.failure].into_iter().find_map(|branch| Changes::of(branch).err())
    }
}

fn check_txn(txn: &Txn, settings: &Settings, limit: u64, depth: u64) -> Result<(), Refusal> {
    if depth > TXN_DEPTH_MAX {
        return Err(Refusal::TooDeep { limit: TXN_DEPTH_MAX });
    }
    let lists = [txn.compares.len(), txn.success.len(), txn.failure.len()];
    let count = lists.into_iter().max().unwrap_or(0) as u64;
    if count > limit {
        return Err(Refusal::TooManyOperations { count, limit });
    }
    for compare in &txn.compares {
        check_range(&compare.range)?;
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(query) => check_range(&query.range)?,
            Operation::Put(put) => check_put(put, settings)?,
            Operation::Delete(Delete { range, .. }) => check_range(range)?,
            Operation::Txn(nested) => check_txn(nested, settings, limit - count, depth + 1)?,
        }
    }
    Ok(())
}

fn check_put(put: &Put, settings: &Settings) -> Result<(), Refusal> {
    if put.key.is_empty() {
        return Err(Refusal::KeyEmpty);
    }
    let (len, limit) = (put.key.len() as u64, settings.key_bytes_max);
    if len > limit {
        return Err(Refusal::KeyTooLarge { len, limit });
    }
    let (len, limit) =
        (put.value.as_ref().map_or(0, |value| value.len() as u64), settings.value_bytes_max);
    if len > limit {
        return Err(Refusal::ValueTooLarge { len, limit });
    }
    Ok(())
}

/// A range may start at the empty key, but the empty key itself does not exist.
fn check_range(range: &KeyRange) -> Result<(), Refusal> {
    if range.start.is_empty() && range.end == RangeEnd::Single {
        return Err(Refusal::KeyEmpty);
    }
    Ok(())
}

/// The keys that the paths through a list of operations change.
#[derive(Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

impl<'a> Changes<'a> {
    /// The changes of a list, or a key that some path changes twice.
    fn of(operations: &'a [Operation]) -> Result<Self, &'a [u8]> {
        let mut all = Self::default();
        for operation in operations {
            let mut one = Self::default();
            match operation {
                Operation::Range(_) => continue,
                Operation::Put(put) => {
                    one.puts.insert(&put.key);
                }
                Operation::Delete(delete) => one.deletes.push(&delete.range),
                // Only one branch runs, so both may change the same keys.
                Operation::Txn(nested) => {
                    one.merge(Self::of(&nested.success)?);
                    one.merge(Self::of(&nested.failure)?);
                }
            }
            let put_twice = one.puts.intersection(&all.puts).next().copied();
            let twice = put_twice.or_else(|| one.deletes_of(&all)).or_else(|| all.deletes_of(&one));
            if let Some(key) = twice {
                return Err(key);
            }
            all.merge(one);
        }
        Ok(all)
    }

    /// A key that `self` deletes and `other` puts.
    fn deletes_of(&self, other: &Self) -> Option<&'a [u8]> {
        let is_deleted = |key: &&&[u8]| self.deletes.iter().any(|range| range.contains(key));
        other.puts.iter().find(is_deleted).copied()
    }

    fn merge(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }
}
