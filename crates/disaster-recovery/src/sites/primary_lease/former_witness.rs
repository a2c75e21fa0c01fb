//! The primary's last report at a witness that it no longer uses.
//!
//! The permit expires there. A standby that reads the primary's archive knows by then that this means
//! nothing, but one that reads a stale copy does not, so the report makes it ineligible.

use std::{sync::Arc, time::Duration};

use mainstay_roles::{PrimaryLeaseChange, SiteReport};
use mainstay_world as world;
use tracing::warn;

use crate::sites::{SiteView, WitnessClient, WitnessError};

/// How often the report is tried, and the pause between two attempts.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(250);

/// The witness that the rules named in the last step.
#[derive(Default)]
pub(super) struct FormerWitness(Option<(Arc<WitnessClient>, Option<u64>)>);

impl FormerWitness {
    /// Takes the present rules, and reports at the witness that they have replaced, if any.
    pub(super) fn follow(&mut self, view: &SiteView) {
        let stored = view.pair.rules.witness.as_ref().filter(|_witness| view.pair.version > 0);
        let cluster_id = stored.and_then(|witness| witness.cluster_id);
        let before =
            std::mem::replace(&mut self.0, view.witness.clone().map(|it| (it, cluster_id)));
        let Some((former, Some(former_id))) = before else { return };
        if Some(former_id) == cluster_id || !view.site.is_primary() {
            return;
        }
        let (home, own) = (view.chain.home, (view.identity.cluster_id, view.chain.epoch));
        #[expect(clippy::disallowed_methods, reason = "a task for one report")]
        world::spawn(async move {
            for _attempt in 0..ATTEMPTS {
                if withdraw(&former, former_id, home, own).await == Ok(true) {
                    return;
                }
                world::sleep(PAUSE).await;
            }
            warn!("the earlier witness could not be told that it is no longer used; stop it");
        });
    }
}

/// Returns whether the witness is known to have no eligible report of `own`, a cluster and its epoch.
async fn withdraw(
    witness: &WitnessClient,
    witness_id: u64,
    home: u64,
    own: (u64, u64),
) -> Result<bool, WitnessError> {
    let state = witness.read(home).await?;
    let last = state.report_of(own.0, own.1).filter(|_last| state.cluster_id == witness_id);
    let Some(last) = last.filter(|last| last.loss_ms_max.is_some()) else { return Ok(true) };
    let report = SiteReport { loss_ms_max: None, ..last.clone() };
    witness.report_primary(home, state.version, report, PrimaryLeaseChange::Keep).await
}
