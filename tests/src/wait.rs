//! Waits for a condition, with a timeout.
//!
//! All waiting in the black-box tests goes through this module.

use std::time::{Duration, Instant};

/// The timeout for any condition. It is far longer than normal, because tests check correctness;
/// speed is measured by the benchmarks.
pub const PATIENCE: Duration = Duration::from_secs(40);

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Polls `look` until it returns a value. An error describes the current state.
///
/// # Panics
/// After [`PATIENCE`]; the message contains `what` and the last error.
pub async fn until<T, E: std::fmt::Display>(
    what: &str,
    mut look: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let started = Instant::now();
    loop {
        match look().await {
            Ok(seen) => return seen,
            Err(instead) if started.elapsed() > PATIENCE => {
                panic!("waited {} s for {what}; at last: {instead}", PATIENCE.as_secs())
            }
            Err(_not_yet) => pause().await,
        }
    }
}

/// Waits for one polling interval.
pub(crate) async fn pause() {
    tokio::time::sleep(PAUSE).await;
}
