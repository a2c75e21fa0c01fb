//! How often a repair may be tried, at the start or while the node runs. Pure.

use crate::record::{Action, Attempt};

/// The most attempts within [`PERIOD_MS`]: of all that stop the node together, and of those that
/// have failed for one damaged file. The record does not keep the successful repairs of files.
pub(crate) const ATTEMPTS_MAX: usize = 3;
/// See [`ATTEMPTS_MAX`].
pub(crate) const PERIOD_MS: u64 = 60 * 60 * 1_000;

/// The page of the manual for damage that stays.
pub(crate) const RUNBOOK: &str = "docs/runbook/damaged-data.md";

/// What was tried, if the limit forbids `action` against `damage`.
pub(crate) fn exhausted(
    action: Action,
    damage: &str,
    attempts: &[Attempt],
    now_ms: u64,
) -> Option<String> {
    let counts = |earlier: &&Attempt| {
        if action.stops_the_node() {
            earlier.action.stops_the_node()
        } else {
            earlier.damage == damage
        }
    };
    let tried = recent(attempts, now_ms).filter(counts);
    let tried: Vec<String> = tried
        .map(|attempt| format!("to {} ({})", attempt.action.description(), attempt.damage))
        .collect();
    (tried.len() >= ATTEMPTS_MAX)
        .then(|| format!("within an hour this node has tried {}", tried.join(", ")))
}

/// The attempts that count. The clock may have been set back since one.
pub(crate) fn recent(attempts: &[Attempt], now_ms: u64) -> impl Iterator<Item = &Attempt> {
    attempts.iter().filter(move |attempt| attempt.wall_ms.abs_diff(now_ms) < PERIOD_MS)
}
