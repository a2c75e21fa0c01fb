//! Puts the replicated settings in force that this node's options ask for, while it leads.
//!
//! In etcd these are flags of each member, and operators change them with a rolling restart. So the
//! options count for a running cluster too, not only for a new one: see ADR 26.

use std::{convert::Infallible, time::Duration};

use mainstay_api::SettingsChange;
use mainstay_consensus::{Consensus, Role};
use mainstay_kv::{Command, Proposal, Settings};
use mainstay_world::{Instant, sleep_aligned};
use tracing::{debug, warn};

const INTERVAL: Duration = Duration::from_secs(1);
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(crate) async fn run(consensus: &Consensus, wanted: &SettingsChange) -> Infallible {
    if *wanted == SettingsChange::default() {
        return std::future::pending().await;
    }
    loop {
        sleep_aligned(INTERVAL).await;
        let deadline = Instant::now() + CHANGE_MAX;
        // The proposal replaces all settings, so it must start from the newest ones.
        if changed(consensus, wanted).is_none() || consensus.read_index(deadline).await.is_err() {
            continue;
        }
        let Some(settings) = changed(consensus, wanted) else { continue };
        let Settings {
            compaction_revisions,
            compaction_age_ms,
            value_bytes_max,
            txn_operations_max,
            quota_bytes,
            ..
        } = settings;
        let proposal = Proposal::by_system(Command::Configure(settings));
        match consensus.propose(&proposal, deadline).await {
            Ok(applied) if applied.result.is_ok() => warn!(
                compaction_revisions,
                compaction_age_ms,
                value_bytes_max,
                txn_operations_max,
                quota_bytes,
                "the cluster's settings differed from the options of this node, which leads, and \
                 were changed"
            ),
            other => debug!(?other, "the settings were not changed yet"),
        }
    }
}

/// The settings to propose, if they differ and this node is to decide. A standby takes those of its
/// primary, and a cluster that is read-only or importing changes nothing by itself.
fn changed(consensus: &Consensus, wanted: &SettingsChange) -> Option<Settings> {
    let status = consensus.status();
    if status.role != Role::Leader || status.read_only.is_some() {
        return None;
    }
    consensus.read(|store| {
        let mut settings = store.settings().clone();
        wanted.apply(&mut settings);
        // The first entry of an empty store sets its format.
        let is_open = store.sequence() > 0
            && store.site().is_primary()
            && store.import_source().is_none()
            && !settings.read_only;
        (is_open && settings != *store.settings()).then_some(settings)
    })
}
