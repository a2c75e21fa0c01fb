//! How often a repair may be tried, at the start or while the node runs. Pure.

use crate::record::{Action, Attempt};

/// The most attempts within [`PERIOD_MS`]. All attempts that stop the node share one such limit,
/// and each damaged file has its own. Successful repairs of files do not count.
pub(crate) const ATTEMPTS_MAX: usize = 3;
/// See [`ATTEMPTS_MAX`].
pub(crate) const PERIOD_MS: u64 = 60 * 60 * 1_000;

/// The page of the manual for damage that stays.
pub(crate) const RUNBOOK: &str = "docs/runbook/damaged-data.md";

/// Checks whether another repair attempt of `action` against `damage` would exceed the limit of
/// [`ATTEMPTS_MAX`] in an hour. If so, returns a description of the recent `attempts` that have
/// used it up. All actions that restart the node share one limit, whatever the damage. For other
/// actions, only attempts against the same damage count.
pub(crate) fn exhausted(
    action: Action,
    damage: &str,
    attempts: &[Attempt],
    now_ms: u64,
) -> Option<String> {
    let shares_limit = |earlier: &&Attempt| {
        if action.stops_the_node() {
            earlier.action.stops_the_node()
        } else {
            earlier.damage == damage
        }
    };
    let tried: Vec<String> = recent(attempts, now_ms)
        .filter(shares_limit)
        .map(|attempt| format!("to {} ({})", attempt.action.description(), attempt.damage))
        .collect();
    (tried.len() >= ATTEMPTS_MAX)
        .then(|| format!("within an hour this node has tried {}", tried.join(", ")))
}

/// The attempts within [`PERIOD_MS`] of `now_ms`, in either direction, since the clock may have
/// been set back.
pub(crate) fn recent(attempts: &[Attempt], now_ms: u64) -> impl Iterator<Item = &Attempt> {
    attempts.iter().filter(move |attempt| attempt.wall_ms.abs_diff(now_ms) < PERIOD_MS)
}
