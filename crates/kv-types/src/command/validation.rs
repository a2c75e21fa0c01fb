//! Validation of commands that does not depend on the keys.
//!
//! `apply` validates every command, because replicas can only rely on what is in the log. Servers
//! validate requests first, to refuse bad ones without a round of consensus.
//!
//! The rules for transactions are etcd's: the longest of the three lists counts against the limit,
//! a nested transaction gets the remainder of its parent's limit, and no path through the branches
//! may change a key twice. One rule is stricter: a key that one nested transaction puts and a later
//! sibling deletes is changed twice, as in the opposite order.

use crate::{
    command::{Delete, Operation, Put, Txn, duplicate_keys::changed_twice},
    key_range::{KeyRange, RangeEnd},
    outcome::Refusal,
    settings::{LEASE_TTL_MS_MAX, Settings},
    txn_depth::TXN_DEPTH_MAX,
};

/// The replicated format from which the time to live of a lease can be changed, and a
/// guard does not count as an operation of its transaction.
pub const LOCK_RETRY_FORMAT: u64 = 6;

impl Txn {
    /// Validates the transaction against the settings, independent of the keys.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the transaction would return.
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        let is_guard_free = self.is_guard() && settings.format >= LOCK_RETRY_FORMAT;
        check_txn(self, settings, settings.txn_operations_max + u64::from(is_guard_free), 1)?;
        match self.changed_twice() {
            Some(_key) => Err(Refusal::DuplicateKey),
            None => Ok(()),
        }
    }

    /// A key that some path through the transaction changes twice, if there is one; for error
    /// messages, since [`Refusal::DuplicateKey`] does not name it.
    #[must_use]
    pub fn changed_twice(&self) -> Option<&[u8]> {
        [&self.success, &self.failure].into_iter().find_map(|branch| changed_twice(branch))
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
        compare.range.check()?;
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(query) => query.range.check()?,
            Operation::Put(put) => put.check(settings)?,
            Operation::Delete(Delete { range, .. }) => range.check()?,
            Operation::Txn(nested) => check_txn(nested, settings, limit - count, depth + 1)?,
        }
    }
    Ok(())
}

impl Put {
    /// Validates the sizes of the key and the value against the settings.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the put would return.
    #[inline]
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        check_sizes(&self.key, self.value.as_deref().unwrap_or_default(), settings)
    }
}

#[inline]
pub(crate) fn check_sizes(key: &[u8], value: &[u8], settings: &Settings) -> Result<(), Refusal> {
    if key.is_empty() {
        return Err(Refusal::KeyEmpty);
    }
    let (len, limit) = (key.len() as u64, settings.key_bytes_max);
    if len > limit {
        return Err(Refusal::KeyTooLarge { len, limit });
    }
    let (len, limit) = (value.len() as u64, settings.value_bytes_max);
    if len > limit {
        return Err(Refusal::ValueTooLarge { len, limit });
    }
    Ok(())
}

impl KeyRange {
    /// Validates the range. It may start at the empty key, but that key itself does not exist.
    ///
    /// # Errors
    /// [`Refusal::KeyEmpty`] if the range is only the empty key.
    #[inline]
    pub fn check(&self) -> Result<(), Refusal> {
        if self.start.is_empty() && self.end == RangeEnd::Single {
            return Err(Refusal::KeyEmpty);
        }
        Ok(())
    }
}

/// Validates the time to live of a lease.
///
/// # Errors
/// It is above [`LEASE_TTL_MS_MAX`].
pub const fn check_ttl(ttl_ms: u64) -> Result<(), Refusal> {
    if ttl_ms > LEASE_TTL_MS_MAX {
        return Err(Refusal::LeaseTtlTooLarge { ttl_ms, limit_ms: LEASE_TTL_MS_MAX });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::RangeQuery;

    #[test]
    fn from_its_format_on_one_guard_leaves_the_limit_of_operations_as_it_is() {
        let fits = |operations, guards, format| {
            let read = Operation::Range(RangeQuery::new(KeyRange::all()));
            let txn = Txn { compares: vec![], success: vec![read; operations], failure: vec![] };
            let txn = (0..guards).fold(txn, |txn, _| txn.guarded(KeyRange::all(), 7));
            txn.check(&Settings { format, txn_operations_max: 3, ..Settings::default() }).is_ok()
        };
        assert!(fits(3, 1, LOCK_RETRY_FORMAT));
        assert!(!fits(4, 1, LOCK_RETRY_FORMAT));
        assert!(!fits(3, 2, LOCK_RETRY_FORMAT));
        assert!(!fits(3, 1, LOCK_RETRY_FORMAT - 1));
    }
}
