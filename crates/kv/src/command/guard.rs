//! The transaction that runs another one only while the key of a lock exists.

use crate::{
    command::{Compare, Operand, Operation, Relation, Txn},
    key_range::KeyRange,
};

impl Txn {
    /// Wraps the transaction so that it runs only if a key in `queue` was created at the revision
    /// `token`. Its outcome is then the only one of the wrapper.
    ///
    /// The wrapper names no key, so that it is the same at every attempt of a write.
    #[must_use]
    pub fn guarded(self, queue: KeyRange, token: u64) -> Self {
        let operand = Operand::CreateRevision(token.cast_signed());
        let is_gone = Compare { range: queue, relation: Relation::NotEqual, operand };
        Self { compares: vec![is_gone], success: Vec::new(), failure: vec![Operation::Txn(self)] }
    }

    /// Whether this is a wrapper of [`Self::guarded`].
    pub(crate) fn is_guard(&self) -> bool {
        matches!(
            (&self.compares[..], &self.success[..], &self.failure[..]),
            (
                [Compare { relation: Relation::NotEqual, operand: Operand::CreateRevision(_), .. }],
                [],
                [Operation::Txn(_)]
            )
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{lease::LOCK_RETRY_FORMAT, query::RangeQuery, settings::Settings};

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
