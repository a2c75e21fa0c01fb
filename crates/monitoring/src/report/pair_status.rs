//! The rules of the archive and of the pair of sites, for the API.

use mainstay_api::{PairSite, PairStatus};
use mainstay_consensus::{Cluster, Replica};
use mainstay_disaster_recovery::Sites;
use mainstay_world::wall_clock_ms;

use crate::warnings::option_differences;

/// The rules as this node has them.
#[must_use]
pub fn of(replica: &Replica, cluster: &Cluster, sites: Option<&Sites>) -> PairStatus {
    let pair = replica.gate().pair();
    let rules = pair.rules.clone();
    let paused_until_ms = sites.and_then(|sites| sites.observations().witness.paused_until_ms);
    let sites = rules.sites.into_iter().map(|stored| {
        let mut site = PairSite::default();
        (site.name, site.cluster_id) = (stored.name, stored.cluster_id);
        site
    });
    let mut status = PairStatus::default();
    status.stored = pair.version > 0;
    status.is_primary = replica.primary_epoch().is_ok();
    status.node = cluster.own_record().name;
    status.sites = sites.collect();
    status.archive = rules.agreed.archive;
    status.archive_keys = pair.rules.archive_keys().unwrap_or_default();
    status.archive_ack = rules.archive_ack.as_str().to_owned();
    status.archive_days = rules.archive_days;
    status.archive_daily_days = rules.archive_daily_days;
    status.witness_cluster_id = rules.witness.as_ref().and_then(|witness| witness.cluster_id);
    status.witness = rules.witness.map(|witness| witness.endpoints).unwrap_or_default();
    status.failover = pair.rules.failover_in_force().as_str().to_owned();
    status.failover_paused_ms = paused_until_ms.map(|ms| ms.saturating_sub(wall_clock_ms()));
    status.permit_ttl_ms = rules.permit_ttl_ms;
    status.differences = option_differences::of(replica, cluster);
    status
}
