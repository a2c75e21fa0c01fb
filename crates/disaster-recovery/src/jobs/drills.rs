//! Drills, which show regularly that restores and changes of roles work.

mod restore_drill;
mod switchover_drill;

use std::{str::FromStr as _, time::Duration};

use chrono::{DateTime, Utc};
use croner::Cron;
use mainstay_world::wall_clock_ms;
use tracing::warn;

pub use restore_drill::{DrillMonitor, RestoreDrills};
pub use switchover_drill::run_switchover_drills;

/// The schedule is checked at least this often, since the wall clock may be adjusted.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Returns at the next time of a schedule in cron's syntax, in UTC.
async fn next_time(schedule: Option<&str>) {
    let schedule = schedule.map(Cron::from_str);
    let Some(Ok(schedule)) = schedule else { return std::future::pending().await };
    let Some(next_ms) = next_after(&schedule, wall_clock_ms()) else {
        let schedule = schedule.as_str();
        warn!(
            schedule,
            "a schedule of drills names no future time, so they never run; correct it, or write off"
        );
        return std::future::pending().await;
    };
    loop {
        let left = Duration::from_millis(next_ms.saturating_sub(wall_clock_ms()));
        if left.is_zero() {
            return;
        }
        mainstay_world::sleep(left.min(CHECK_INTERVAL)).await;
    }
}

/// The first time of a schedule after `now_ms`.
fn next_after(schedule: &Cron, now_ms: u64) -> Option<u64> {
    let now: DateTime<Utc> = DateTime::from_timestamp_millis(i64::try_from(now_ms).ok()?)?;
    let next = schedule.find_next_occurrence(&now, false).ok()?;
    u64::try_from(next.timestamp_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_gives_the_next_time_in_utc() {
        let daily = Cron::from_str("0 3 * * *").expect("is a schedule");
        // 2026-12-19T17:30:00Z, and 03:00 on the next two days.
        let next = next_after(&daily, 1_797_701_400_000);
        assert_eq!(next, Some(1_797_735_600_000));
        assert_eq!(next.and_then(|next| next_after(&daily, next)), Some(1_797_822_000_000));
    }
}
