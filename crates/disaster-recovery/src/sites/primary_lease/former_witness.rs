//! The primary's last report at a witness that it no longer uses.
//!
//! The permit expires there. A standby that reads the primary's archive knows by then that this means
//! nothing, but one that reads a stale copy does not, so the report makes it ineligible.

use std::{sync::Arc, time::Duration};

use mainstay_kv::Chain;
use mainstay_site_roles::{PrimaryLeaseChange, SiteReport};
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
    /// Remembers which witness (the third cluster, which arbitrates failover) the two sites are
    /// configured to use. If that has changed since the last call, a primary starts a task that
    /// marks its status report at the former witness as unfit for a failover. Otherwise a standby
    /// that has missed the change would see the primary's lease expire there, and take over.
    pub(super) fn withdraw_if_replaced(&mut self, view: &SiteView) {
        // The rules are the sites' replicated configuration. At version 0, none is committed yet.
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
                let is_withdrawn = withdraw(&client, former_id, own_id, chain).await == Ok(true);
                if is_withdrawn {
                    return;
                }
                world::sleep(PAUSE).await;
            }
            warn!("the earlier witness could not be told that it is no longer used; stop it");
        });
    }
}

/// Keeps a standby from failing over through the former witness `witness_id`. The primary `own_id`
/// has left a status report there, and this clears its `loss_ms_max`, the bound on the writes that
/// a failover would lose. A standby does not take over by itself without that bound. `chain`
/// identifies the pair of sites and the primary's epoch.
///
/// Returns true if nothing is left to clear, and false if the report has changed concurrently and
/// the call must be retried.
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
