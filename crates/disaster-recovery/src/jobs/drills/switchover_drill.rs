//! The switchover drill of a pair of sites, whose results are in the history of the site.
//!
//! It hands over and back, on its own schedule. It interrupts writes twice, so it is left out while
//! the error budget is nearly spent.

use mainstay_consensus::Role;
use mainstay_kv::SiteEventKind;
use mainstay_world::wall_clock_ms;
use tracing::warn;

use super::next_time;
use crate::{RoleChange, Sites};

/// The share of the error budget that must be left for a switchover drill, in per cent.
const BUDGET_LEFT_MIN: f64 = 25.0;

/// A site that has just become the primary starts no drill: by its own clock, the drill that made
/// it the primary may only be due at this moment.
const SETTLING_MS: u64 = 30_000;

/// Why a drill has not changed the roles.
#[derive(Debug, thiserror::Error)]
enum SwitchError {
    #[error("postponed to its next time: {percent:.0} % of the error budget are left")]
    Postponed { percent: f64 },
    #[error(transparent)]
    Refused(#[from] crate::sites::RoleChangeError),
}

/// Switches over and back on `schedule`, whenever this node leads the primary. `budget_left` returns
/// what is left of the error budget, in per cent.
pub async fn run_switchover_drills(
    sites: &Sites,
    schedule: Option<&str>,
    budget_left: impl Fn() -> f64,
) -> ! {
    loop {
        next_time(schedule).await;
        let site = sites.replica().site();
        let is_settled =
            site.opened_at.is_none_or(|at| wall_clock_ms().abs_diff(at.wall_ms) > SETTLING_MS);
        if site.is_primary()
            && is_settled
            && sites.log().raft_position().role == Role::Leader
            && let Err(why) = switch(sites, budget_left()).await
        {
            warn!(%why, "a switchover drill was missed");
            sites.record(sites.event(SiteEventKind::DrillMissed, why.to_string())).await;
        }
    }
}

async fn switch(sites: &Sites, budget_left: f64) -> Result<(), SwitchError> {
    if budget_left < BUDGET_LEFT_MIN {
        return Err(SwitchError::Postponed { percent: budget_left.max(0.0) });
    }
    Ok(sites.order(RoleChange::Drill, None, false).await.map(drop)?)
}
