//! Waits for a condition, with a timeout.
//!
//! All waiting in the black-box tests goes through this module.

use std::time::{Duration, Instant};

pub use mainstay_world::test_support::WAIT_TIMEOUT;

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Polls `probe` until it returns a value. An error describes the current state.
///
/// # Panics
/// After [`WAIT_TIMEOUT`]; the message contains `what` and the last error.
pub async fn until<T, E: std::fmt::Display>(
    what: &str,
    mut probe: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let started = Instant::now();
    loop {
        match probe().await {
            Ok(seen) => return seen,
            Err(instead) if started.elapsed() > WAIT_TIMEOUT => {
                panic!("waited {} s for {what}; at last: {instead}", WAIT_TIMEOUT.as_secs())
            }
            Err(_not_yet) => pause().await,
        }
    }
}

/// Waits for one polling interval.
pub(crate) async fn pause() {
    tokio::time::sleep(PAUSE).await;
}
