//! Puts the replicated settings in force that the options of all voters ask for.
//!
//! In etcd these are flags of each member, and operators change them with a rolling restart. So the
//! options count for a running cluster too, not only for a new one. See
//! `docs/internals/decisions.md#options-only-propose-replicated-settings`.

use std::time::Duration;

use mainstay_consensus::{Cluster, Log, Replica, Role};
use mainstay_kv::{Command, Proposal, SettingValues, Settings};
use mainstay_world::{Instant, sleep_aligned};
use tracing::{debug, warn};

const INTERVAL: Duration = Duration::from_secs(1);
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(crate) async fn run(log: &Log, replica: &Replica, cluster: &Cluster) -> ! {
    if replica.gate().options().settings.is_empty() {
        std::future::pending::<!>().await;
    }
    loop {
        sleep_aligned(INTERVAL).await;
        let deadline = Instant::now() + CHANGE_MAX;
        // The options are compared with the newest settings.
        if changed(replica, cluster).is_empty() || log.read_index(deadline).await.is_err() {
            continue;
        }
        let values = changed(replica, cluster);
        if values.is_empty() {
            continue;
        }
        let changes: Vec<String> =
            values.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let changes = changes.join(",");
        let proposal = Proposal::by_system(Command::change_settings(values));
        match log.propose(&proposal, deadline).await {
            Ok(applied) if applied.result.is_ok() => warn!(
                changes,
                "the cluster's settings differed from the options of all voters, and were changed"
            ),
            other => debug!("the settings were not changed yet: {other:?}"),
        }
    }
}

/// The values that differ from the settings and on which all voters agree, if this node leads. A
/// standby takes those of its primary, and a cluster that is read-only or importing changes nothing
/// by itself.
fn changed(replica: &Replica, cluster: &Cluster) -> SettingValues {
    let status = cluster.status();
    let is_open = replica.read(|store| {
        // The first entry of an empty store sets its format.
        store.sequence() > 0
            && store.site().is_primary()
            && store.import_source().is_none()
            && !store.settings().read_only
    });
    if status.role != Role::Leader || status.read_only.is_some() || !is_open {
        return SettingValues::new();
    }
    let (voters, mut settings) = (cluster.voter_options(), Settings::clone(&replica.settings()));
    let mut values = replica.gate().options().settings.clone();
    values.retain(|name, value| {
        voters.agreed(|it| it.settings.get(name).copied()).is_some()
            && settings.replace(name, *value) != Some(*value)
    });
    values
}
