//! Decides a race: a queued proposal is either sent or given up, never both.
//!
//! A caller whose deadline passes must know whether its proposal can still take effect. The sending
//! task claims the token before it sends; a caller that gives up revokes it. Only one of the two
//! succeeds, so a revoked proposal was not sent and never will be.

use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering},
};

const WAITING: u8 = 0;
const CLAIMED: u8 = 1;
const REVOKED: u8 = 2;

/// One proposal's cancellation token; both sides hold it.
#[derive(Debug, Clone)]
pub(crate) struct CancelToken(Arc<AtomicU8>);

impl CancelToken {
    pub(crate) fn new() -> Self {
        Self(Arc::new(AtomicU8::new(WAITING)))
    }

    /// Claims the proposal for sending. Returns `false` if its caller has given up already.
    pub(crate) fn claim(&self) -> bool {
        self.decide(CLAIMED)
    }

    /// Withdraws the proposal. Returns `false` if it was claimed first, and so may have been sent.
    pub(crate) fn revoke(&self) -> bool {
        self.decide(REVOKED)
    }

    /// Moves the token from waiting to `decision`. Returns `false` if it was decided already.
    fn decide(&self, decision: u8) -> bool {
        self.0.compare_exchange(WAITING, decision, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_decision_counts() {
        let sent = CancelToken::new();
        assert!(sent.claim() && !sent.revoke());
        let given_up = CancelToken::new();
        assert!(given_up.revoke() && !given_up.claim());
    }
}
