//! Extends the life of simple tokens while they are used, as etcd does: some of its clients log in
//! only once.
//!
//! Renewals are neither replicated nor stored. A node that has not seen a token in use goes by the
//! expiry that was signed.

use std::collections::BTreeMap;

/// The most renewals that are remembered.
const RENEWALS_MAX: usize = 100_000;

/// A token is renewed at most once in this time, or in a tenth of its time to live. So the tokens
/// of short-lived programs take no memory.
const STEP_MS_MAX: u64 = 60_000;

/// The last bytes of a token, which are part of its signature.
pub(crate) type TokenId = [u8; 16];

/// The expiry of each renewed token, in milliseconds since 1970.
#[derive(Default)]
pub(crate) struct TokenRenewals(BTreeMap<TokenId, u64>);

impl TokenRenewals {
    /// Notes the use of a verified token that was signed to expire at `signed_ms`. Returns the time
    /// until which further uses need not be noted; `None` if the token has expired.
    pub(crate) fn renew(
        &mut self,
        id: TokenId,
        signed_ms: u64,
        ttl_ms: u64,
        now_ms: u64,
    ) -> Option<u64> {
        let ends_ms = self.0.get(&id).copied().unwrap_or(signed_ms);
        if now_ms >= ends_ms {
            return None;
        }
        let step_ms = STEP_MS_MAX.min(ttl_ms / 10);
        let due_ms = ends_ms.saturating_sub(ttl_ms) + step_ms;
        if now_ms < due_ms {
            return Some(due_ms);
        }
        if self.0.len() >= RENEWALS_MAX {
            self.forget_older_half();
        }
        self.0.insert(id, now_ms.saturating_add(ttl_ms));
        Some(now_ms + step_ms)
    }

    fn forget_older_half(&mut self) {
        let mut ends: Vec<u64> = self.0.values().copied().collect();
        let (_earlier, median, _later) = ends.select_nth_unstable(self.0.len() / 2);
        self.0.retain(|_id, ends_ms| ends_ms > median);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL_MS: u64 = 10_000;

    #[test]
    fn a_token_lives_while_it_is_used_and_expires_one_time_to_live_after_its_last_use() {
        let mut renewals = TokenRenewals::default();
        let mut used = |now_ms| renewals.renew([1; 16], TTL_MS, TTL_MS, now_ms);
        assert_eq!(used(500), Some(1_000));
        for now_ms in (9_000..=90_000).step_by(9_000) {
            assert_eq!(used(now_ms), Some(now_ms + 1_000));
        }
        assert_eq!(used(100_000), None);
        assert_eq!(used(100_001), None, "a refused use renews nothing");
        assert_eq!(renewals.renew([2; 16], TTL_MS, TTL_MS, TTL_MS), None, "never used");
    }

    #[test]
    fn a_full_table_keeps_the_tokens_that_were_used_last() {
        let id = |number: u64| u128::from(number).to_le_bytes();
        let full = (0..).take(RENEWALS_MAX).map(|number| (id(number), TTL_MS + number));
        let mut renewals = TokenRenewals(full.collect());
        assert!(renewals.renew([9; 16], TTL_MS, TTL_MS, 5_000).is_some());
        assert_eq!(renewals.0.len(), RENEWALS_MAX / 2);
        assert!(renewals.0.contains_key(&id(99_999)) && !renewals.0.contains_key(&id(0)));
    }
}
