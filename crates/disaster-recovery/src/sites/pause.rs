//! A pause of automatic failover, for maintenance.
//!
//! It is a key with a lease at the witness. So it ends by itself, either site can order it, and the
//! transaction in which a standby takes the permit fails while it exists. If the witness is built anew
//! or put back, the sites write the pause again.

use std::time::Duration;

use mainstay_site_roles::{Obstacle, WitnessState};
use mainstay_world::{BoxFuture, wall_clock_ms, with_causes};
use tracing::info;

use crate::sites::{RoleChangeError, SiteView, Sites, WitnessClient, WitnessError};

/// The shortest and the longest pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How often the pause is written, if the primary reports at that moment.
const ATTEMPTS: u32 = 10;

impl Sites {
    /// Pauses automatic failover for `duration` from now, or with `None` ends the pause. Returns a
    /// description of the effect for the operator; a dry run only checks and describes.
    ///
    /// # Errors
    /// [`RoleChangeError`].
    pub fn pause(
        &self,
        duration: Option<Duration>,
        dry_run: bool,
    ) -> BoxFuture<'_, Result<Vec<String>, RoleChangeError>> {
        Box::pin(async move {
            let refused = |why: &str| RoleChangeError::Refused(why.to_owned());
            if duration.is_some_and(|duration| !(PAUSE_MIN..=PAUSE_MAX).contains(&duration)) {
                return Err(refused("a pause lasts from 1 s to 24 h; repeat it to prolong it"));
            }
            let view = self.current_view().await?;
            let witness = view.witness.as_ref().ok_or(Obstacle::NoWitness)?;
            self.check_not_replaced().await.map_err(RoleChangeError::Refused)?;
            let effect = match duration {
                Some(duration) => format!(
                    "the standby does not take over by itself for {} s, or until mainstay dr resume",
                    duration.as_secs()
                ),
                None => "automatic failover is no longer paused".to_owned(),
            };
            // The pause is written to the witness only if the primary's status report there is
            // unchanged since the checks below. The primary reports regularly, so this may take
            // several attempts.
            for _attempt in 0..ATTEMPTS {
                let state = self.read_witness(&view, view.chain.home).await;
                let state = state.map_err(|error| refused(&with_causes(&error)))?;
                let Some(primary) = &state.primary else {
                    return Err(refused("the witness knows no primary of this pair"));
                };
                // During a failover, the standby has put its own report in the primary's place, and
                // keeps the old one in `replaces`. It is then too late to pause.
                let is_failing_over = primary.replaces.is_some();
                if duration.is_some() && is_failing_over {
                    return Err(Obstacle::Busy.into());
                }
                let outcome_unknown =
                    |error| RoleChangeError::Unfinished(format!("{error}; see mainstay dr status"));
                let is_done = dry_run
                    || witness
                        .pause(view.chain.home, state.version, duration)
                        .await
                        .map_err(outcome_unknown)?;
                if is_done {
                    return Ok(vec![effect]);
                }
            }
            Err(refused("the report of the primary changed at every attempt; repeat this"))
        })
    }

    /// On a leader: writes a pause of automatic failover to the witness cluster again, for its
    /// remaining time, if the witness has lost it in a rebuild or restore. A pause that has almost
    /// ended is dropped. The primary calls this before its first status report to that witness.
    /// That is early enough, because the standby does not take over without that report.
    pub(super) async fn restore_lost_pause(
        &self,
        view: &SiteView,
        witness: &WitnessClient,
        state: &WitnessState,
    ) -> Result<(), WitnessError> {
        let lost_until_ms = self.observations.borrow().lost_pause_until_ms;
        let Some(until_ms) = lost_until_ms.filter(|_| view.is_leader) else { return Ok(()) };
        let left = Duration::from_millis(until_ms.saturating_sub(wall_clock_ms())).min(PAUSE_MAX);
        if left >= PAUSE_MIN {
            let is_written = witness.pause(view.chain.home, state.version, Some(left)).await?;
            if !is_written {
                // The primary's report has changed meanwhile; the next step tries again.
                return Ok(());
            }
            info!(
                seconds = left.as_secs(),
                "the witness had lost the pause, which was written again"
            );
        }
        self.observations.send_modify(|seen| seen.lost_pause_until_ms = None);
        Ok(())
    }
}
