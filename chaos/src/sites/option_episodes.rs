//! Episodes in which a node or a whole site is restarted with options of the pair that are missing or
//! different. No promise may suffer, except one that all nodes of the primary give up.

use std::time::Duration;

use mainstay_disaster_recovery::{FailoverMode, RestoreTarget, RetentionRule};
use mainstay_kv::ArchiveAck;
use mainstay_node::{Config, SitesConfig};

use crate::{
    checkers::Rule,
    cluster::{SPARE_WITNESS, WITNESS},
    driver::archive_check::restored_revision,
    simulated::addresses::{client_url, host_names},
    sites::{
        failure_episodes::order_switchover, pair_driver::TwoSiteDriver, site_loss::lose_the_primary,
    },
    workload::AdminOp,
};

/// A step of the wall clocks that the retention takes for time that has passed.
const STEP_OF_CLOCKS_MS: i64 = 47 * 60 * 60 * 1_000;

/// How the options of a node differ from those of its pair.
#[derive(Debug, Clone, Copy)]
enum OptionChange {
    WithoutAll,
    WithoutWitness,
    WithoutAck,
    WithoutFailover,
    WithoutPermit,
    WithoutSite,
    Ack(ArchiveAck),
    Failover(FailoverMode),
    PermitMs(u64),
    RetentionDays(u64),
    Site(&'static str),
}

const CHANGES: [OptionChange; 16] = [
    OptionChange::WithoutAll,
    OptionChange::WithoutAll,
    OptionChange::WithoutWitness,
    OptionChange::WithoutAck,
    OptionChange::WithoutFailover,
    OptionChange::WithoutPermit,
    OptionChange::WithoutSite,
    OptionChange::Ack(ArchiveAck::Before),
    OptionChange::Ack(ArchiveAck::Bounded),
    OptionChange::Ack(ArchiveAck::After),
    OptionChange::Failover(FailoverMode::Off),
    OptionChange::PermitMs(3_000),
    OptionChange::PermitMs(6_000),
    OptionChange::RetentionDays(500),
    OptionChange::Site("site-0"),
    OptionChange::Site("elsewhere"),
];

impl OptionChange {
    fn apply(self, config: &mut Config) {
        let missing = SitesConfig::default();
        match self {
            Self::WithoutAll => {
                (config.sites, config.archive, config.site) = (missing, None, String::new())
            }
            Self::WithoutWitness => {
                // The other options are refused without it.
                let (begins_as_standby, ack) = (config.sites.begins_as_standby, config.sites.ack);
                config.sites = SitesConfig { begins_as_standby, ack, ..missing };
            }
            Self::WithoutAck => {
                (config.sites.ack, config.sites.given) = (missing.ack, missing.given)
            }
            Self::WithoutFailover => config.sites.failover = missing.failover,
            Self::WithoutPermit => config.sites.permit_ttl = missing.permit_ttl,
            Self::WithoutSite => config.site = String::new(),
            Self::Ack(ack) => config.sites.ack = ack,
            Self::Failover(failover) => config.sites.failover = failover,
            Self::PermitMs(ms) => config.sites.permit_ttl = Some(Duration::from_millis(ms)),
            Self::RetentionDays(days) => {
                let rule = RetentionRule { every_point_days: days, daily_base_days: days };
                config.archive.iter_mut().for_each(|archive| archive.retention = rule);
            }
            Self::Site(name) => name.clone_into(&mut config.site),
        }
    }
}

/// One node, which is then asked to lead, or a whole site gets other options. Then the primary is
/// lost, perhaps twice.
pub(crate) fn restart_with_other_options(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let site = if pair.rng().percent(70) { primary } else { 1 - primary };
    let (change, mut nodes) = (*pair.rng().pick(&CHANGES), pair.sites.cluster(site));
    pair.rng().shuffle(&mut nodes);
    if pair.rng().percent(70) {
        nodes.truncate(1);
    }
    pair.note(format!("{} are restarted with {change:?}", host_names(&nodes)));
    let is_whole_site = nodes.len() == pair.sites.cluster(site).len();
    match change {
        OptionChange::Ack(ArchiveAck::Before | ArchiveAck::Bounded) if is_whole_site => {
            pair.allowances.acknowledges_early = site == primary;
        }
        OptionChange::PermitMs(ms) => pair.allowances.permit_ms = ms,
        _ => {}
    }
    pair.restart_with(&nodes, |config| change.apply(config));
    if !is_whole_site {
        pair.run_for(1_500);
        let through = pair.leader_of(site);
        pair.send(AdminOp::Transfer { through, to: Some(nodes[0]) });
    }
    let ms = pair.rng().between(1_000..=8_000);
    pair.run_for(ms);
    lose_the_primary(pair, pair.primary());
}

/// A primary whose writes wait for the archive is restarted so that they do not. When that is in
/// force, the standby must no longer state that nothing can be lost.
pub(crate) fn allow_a_loss(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    pair.allowances.acknowledges_early = true;
    pair.restart_with(&pair.sites.cluster(primary), |config| config.sites.ack = ArchiveAck::Before);
    let is_in_force = pair.wait_until(20_000, |pair| {
        pair.running(primary).any(|node| {
            let (stored, facts) = (
                node.replica.gate().pair(),
                node.replica.gate().facts(node.replica.site().chain.epoch),
            );
            stored.rules.archive_ack == ArchiveAck::Before
                && facts.permit_version == stored.gate_version
        })
    });
    pair.require(is_in_force, Rule::SitesConverge, || "the new rules are not in force".to_owned());
    let bound = pair.status(1 - primary).map(|status| status.loss_ms_max);
    pair.require(bound.is_some_and(|ms| ms != Some(0)), Rule::StatusTruth, || {
        format!("writes no longer wait for the archive, and the standby's bound is {bound:?}")
    });
}

/// One site is restarted with the address of another witness, and the other site is not.
pub(crate) fn name_another_witness(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (other, site) =
        (start_another_witness(pair), *pair.rng().pick(&[primary, primary, 1 - primary]));
    let urls = pair.sites.cluster(other).into_iter().map(client_url);
    let urls: Vec<_> = urls.map(|url| url.parse().expect("a simulated host has a URL")).collect();
    pair.restart_with(&pair.sites.cluster(site), |config| config.sites.witness.clone_from(&urls));
    pair.outlast_the_permit();
    if pair.rng().percent(50) {
        lose_the_primary(pair, pair.primary());
    }
    if pair.settle().is_ok() {
        pair.sites.cluster(other).into_iter().for_each(|node| pair.retire(node));
    }
}

/// Starts an empty cluster on the hosts that the witness does not use, and returns its number.
pub(super) fn start_another_witness(pair: &mut TwoSiteDriver<'_>) -> u32 {
    let other = if pair.sites.witness == WITNESS { SPARE_WITNESS } else { WITNESS };
    pair.rebuild(other);
    pair.sites.cluster(other).into_iter().for_each(|node| pair.restart(node));
    pair.run_for(1_500);
    other
}

/// More days pass than the default retention has, and a standby without the option becomes the
/// primary. The points of those days must stay.
pub(crate) fn omit_the_retention(pair: &mut TwoSiteDriver<'_>, primary: u32) {
    let (archive, mut oldest) = (pair.archive(pair.chain(primary).id), None);
    pair.avoid_stale_data();
    for _step in 0..RetentionRule::default().every_point_days {
        oldest = oldest.or(Some(pair.revision(1 - primary)));
        let leader = pair.leader_of(primary);
        let base = pair.call(leader, async |client| client.archive_base().await);
        pair.wait_until(3_000, |_pair| base.is_ready());
        pair.site_nodes().into_iter().for_each(|node| pair.jump_clock(node, STEP_OF_CLOCKS_MS));
        pair.write_through(leader, leader, 8);
    }
    let target = RestoreTarget::Revision(oldest.unwrap_or_default());
    let before = restored_revision(&archive, target);
    pair.restart_with(&pair.sites.cluster(1 - primary), |config| {
        config.archive.iter_mut().for_each(|archive| archive.retention = RetentionRule::default());
    });
    pair.run_for(3_000);
    order_switchover(pair, primary);
    pair.run_for(8_000);
    let after = restored_revision(&archive, target);
    pair.require(before.is_ok() && after == before, Rule::ArchiveTruth, || {
        format!("a restore gave {before:?} before the switchover, and {after:?} after it")
    });
}
