//! Failures of single calls that one host makes to some addresses, while the links stay sound.
//!
//! A connection breaks before a request is sent or before its response is read. A caller may repeat
//! an attempt without telling anybody, so some failures last longer than its whole call does.

use std::sync::Arc;

use mainstay_world::Rng;
use parking_lot::Mutex;

use super::now_ms;

/// Longer than all attempts of one call to a witness take, in milliseconds.
const WHOLE_CALL_MS: u64 = 2_100;

/// Decides which calls of a host fail. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct FailingCalls(Arc<Mutex<FailingCallsState>>);

#[derive(Debug)]
struct FailingCallsState {
    rng: Rng,
    addresses: Vec<String>,
    per_mille: u64,
    /// Every attempt fails until this time.
    until_ms: u64,
}

impl FailingCalls {
    pub(crate) fn new(seed: u64, host: u32, addresses: Vec<String>) -> Self {
        let rng = Rng::derive(seed, "failing calls", u64::from(host));
        let state = FailingCallsState { rng, addresses, per_mille: 0, until_ms: 0 };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Lets about this many of a thousand calls fail.
    pub(crate) fn fail(&self, per_mille: u64) {
        let mut state = self.0.lock();
        (state.per_mille, state.until_ms) = (per_mille, 0);
    }

    /// Whether calls to this address may fail.
    pub(super) fn concerns(&self, address: &str) -> bool {
        self.0.lock().addresses.iter().any(|known| known == address)
    }

    /// Whether the connection breaks at this request or response.
    pub(super) fn breaks_now(&self) -> bool {
        let FailingCallsState { rng, per_mille, until_ms, .. } = &mut *self.0.lock();
        let now_ms = now_ms();
        let breaks = rng.per_mille(*per_mille / 2);
        if breaks && now_ms >= *until_ms && rng.percent(20) {
            *until_ms = now_ms + WHOLE_CALL_MS;
        }
        breaks || now_ms < *until_ms
    }
}
