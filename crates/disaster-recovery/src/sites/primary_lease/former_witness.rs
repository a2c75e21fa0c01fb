//! The primary's last report at a witness that it no longer uses.
//!
//! The permit expires there. A standby that reads the primary's archive knows by then that this means
//! nothing, but one that reads a stale copy does not, so the report makes it ineligible.

use std::{sync::Arc, time::Duration};

use mainstay_kv::Chain;
use mainstay_roles::{PrimaryLeaseChange, SiteReport};
use mainstay_world as world;
use tracing::warn;

use crate::sites::{SiteView, WitnessClient, WitnessError};

/// How often the report is tried, and the pause between two attempts.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(250);

/// The witness that the rules named in the last step.
#[derive(Default)]
pub(super) struct FormerWitness {
    client: Option<Arc<WitnessClient>>,
    /// Its cluster id, if stored rules have it.
    witness_id: Option<u64>,
}

impl FormerWitness {
    /// Notes which witness the rules name now. If they named another one in the last call, a primary
    /// starts a task that marks its report there, so that no standby fails over by that witness.
    pub(super) fn withdraw_if_replaced(&mut self, view: &SiteView) {
        let are_rules_stored = view.pair.version > 0;
        let stored = view.pair.rules.witness.as_ref().filter(|_| are_rules_stored);
        let current_id = stored.and_then(|witness| witness.cluster_id);
        let current = Self { client: view.witness.clone(), witness_id: current_id };
        let former = std::mem::replace(self, current);
        let Self { client: Some(client), witness_id: Some(former_id) } = former else { return };
        if Some(former_id) == current_id || !view.site.is_primary() {
            return;
        }
        let own_id = view.identity.cluster_id;
        let chain = view.chain;
        #[expect(clippy::disallowed_methods, reason = "a task for one report")]
        world::spawn(async move {
            for _attempt in 0..ATTEMPTS {
                if withdraw(&client, former_id, own_id, chain).await == Ok(true) {
                    return;
                }
                world::sleep(PAUSE).await;
            }
            warn!("the earlier witness could not be told that it is no longer used; stop it");
        });
    }
}

/// Removes the bound on the loss from the report that the primary `own_id` of `chain` has left at the
/// former witness `witness_id`. A standby does not fail over by a report without one. Returns true when
/// no such report is left, and false if it has changed meanwhile and the call must be retried.
async fn withdraw(
    witness: &WitnessClient,
    witness_id: u64,
    own_id: u64,
    chain: Chain,
) -> Result<bool, WitnessError> {
    let state = witness.read(chain.home).await?;
    match state.report_of(own_id, chain.epoch) {
        Some(report) if state.cluster_id == witness_id && report.loss_ms_max.is_some() => {
            let report = SiteReport { loss_ms_max: None, ..report.clone() };
            witness
                .report_primary(chain.home, state.version, report, PrimaryLeaseChange::Keep)
                .await
        }
        _ => Ok(true),
    }
}
