//! Collects the options that propose replicated rules, which the voters tell each other.

use mainstay_disaster_recovery::RetentionRule;
use mainstay_kv::PairOptions;
use mainstay_replica::proposed_options::ProposedOptions;
use mainstay_world::{World, whole_ms};

use crate::config::{Config, MetricsAccess};

pub(crate) fn of(config: &Config, world: &World) -> ProposedOptions {
    let metrics_access = match config.security.metrics_access {
        MetricsAccess::All => "all",
        MetricsAccess::Users => "users",
    };
    let compared = [
        ("metrics_access", metrics_access.to_owned()),
        ("auth_token", config.security.auth_token.fingerprint()),
    ];
    ProposedOptions {
        unused: None,
        pair: of_pair(config, world),
        settings: config.enforced_settings.values(),
        compared: compared.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
    }
}

fn of_pair(config: &Config, world: &World) -> PairOptions {
    let (sites, archive) = (&config.sites, config.archive.as_ref());
    let usual = RetentionRule::default();
    let retention = archive.map_or(usual, |archive| archive.retention);
    let mut witness: Vec<String> = sites.witness.iter().map(ToString::to_string).collect();
    witness.sort();
    witness.dedup();
    let is_given = |option| sites.given.contains(&option);
    PairOptions {
        archive: archive.and(world.archive.as_ref()).map(|store| store.location().to_owned()),
        archive_keys: archive.and_then(|it| it.key_file.as_ref()).map(|file| file.keys.names()),
        archive_ack: proposed(sites.ack, Default::default(), is_given("archive_ack")),
        failover: proposed(sites.failover, Default::default(), is_given("failover")),
        permit_ttl_ms: sites.permit_ttl.map(whole_ms),
        archive_days: proposed(
            retention.every_point_days,
            usual.every_point_days,
            is_given("archive_days"),
        ),
        archive_daily_days: proposed(
            retention.daily_base_days,
            usual.daily_base_days,
            is_given("archive_daily_days"),
        ),
        witness: (!witness.is_empty()).then_some(witness),
        site: (!config.site.is_empty()).then(|| config.site.clone()),
    }
}

fn proposed<T: PartialEq>(value: T, default: T, is_given: bool) -> Option<T> {
    (is_given || value != default).then_some(value)
}
