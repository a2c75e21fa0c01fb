//! A limit on the nesting of transactions during decoding.
//!
//! A nested transaction takes only a few bytes, but decoding it takes a stack frame: without a
//! limit, a small malformed message could overflow the stack. serde cannot pass the depth to a
//! type's decoder, so it is counted in a thread-local; decoding never yields half-way.

use std::cell::Cell;

use serde::{Deserialize, Deserializer, de};

/// The deepest nesting of transactions, including the outermost.
pub const TXN_DEPTH_MAX: u64 = 16;

thread_local! {
    static DEPTH: Cell<u64> = const { Cell::new(1) };
}

/// One level of nesting, counted until it is dropped.
struct TxnDepthGuard;

impl TxnDepthGuard {
    fn enter() -> Option<Self> {
        DEPTH.with(|depth| {
            (depth.get() < TXN_DEPTH_MAX).then(|| {
                depth.set(depth.get() + 1);
                Self
            })
        })
    }
}

impl Drop for TxnDepthGuard {
    fn drop(&mut self) {
        DEPTH.with(|depth| depth.set(depth.get() - 1));
    }
}

/// Decodes a nested transaction or its outcome.
pub(crate) fn deserialize_nested<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let _level = TxnDepthGuard::enter()
        .ok_or_else(|| de::Error::custom("transactions are nested too deep to be decoded"))?;
    T::deserialize(deserializer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Operation, Txn};

    fn nested(depth: u64) -> Txn {
        let mut txn = Txn { compares: vec![], success: vec![], failure: vec![] };
        for _ in 1..depth {
            txn = Txn { compares: vec![], success: vec![Operation::Txn(txn)], failure: vec![] };
        }
        txn
    }

    #[test]
    fn nesting_is_decoded_up_to_the_limit_and_refused_beyond_again_and_again() {
        for _ in 0..3 {
            let deepest = mainstay_codec::encode(&nested(TXN_DEPTH_MAX)).unwrap();
            assert_eq!(
                mainstay_codec::decode::<Txn>(&deepest, 1_000).unwrap(),
                nested(TXN_DEPTH_MAX)
            );
            let deeper = mainstay_codec::encode(&nested(TXN_DEPTH_MAX + 1)).unwrap();
            assert!(mainstay_codec::decode::<Txn>(&deeper, 1_000).is_err());
        }
    }

    #[test]
    fn a_long_run_of_nesting_bytes_does_not_exhaust_the_stack() {
        // No compares and one operation of the fourth kind, a transaction, over and over.
        let bytes = [0, 1, 3].repeat(300_000);
        assert!(mainstay_codec::decode::<Txn>(&bytes, bytes.len()).is_err());
    }
}
