//! Retries a call that can fail temporarily, with a pause between attempts.

use std::time::Duration;

use crate::clock::sleep;

/// Calls `attempt` until it succeeds, fails with an error that is not temporary, or `pauses` has no
/// pause left. So there is at most one attempt more than there are pauses, and no pause follows the
/// last attempt.
///
/// Fixed pauses are [`std::iter::repeat_n`]; growing ones come from `mainstay_resilience::Backoff`.
/// A pause is taken from the iterator only when it is needed.
///
/// # Errors
/// The error of the last attempt.
pub async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    mut pauses: impl Iterator<Item = Duration>,
    mut is_temporary: impl FnMut(&E) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    loop {
        let pause = match attempt().await {
            Err(error) if is_temporary(&error) => pauses.next().ok_or(error)?,
            outcome => return outcome,
        };
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::{future::ready, iter::repeat_n};

    use super::*;
    use crate::clock::Instant;

    #[tokio::test(start_paused = true)]
    async fn retries_end_with_a_success_a_permanent_error_or_the_last_pause() {
        let cases: [(&[Result<u8, &str>], u64); 4] = [
            (&[Ok(7)], 0),
            (&[Err("busy"), Ok(7)], 1),
            (&[Err("busy"), Err("refused")], 1),
            (&[Err("busy"); 3], 2),
        ];
        for (outcomes, seconds) in cases {
            let (start, mut left) = (Instant::now(), outcomes.iter().copied());
            let pauses = repeat_n(Duration::from_secs(1), 2);
            let attempt = || ready(left.next().expect("no attempt follows the last outcome"));
            let outcome = retry(pauses, |error| *error == "busy", attempt).await;
            assert_eq!(Some(&outcome), outcomes.last());
            assert_eq!(start.elapsed(), Duration::from_secs(seconds));
        }
    }
}
