//! The options of this node that differ from the replicated rules, or from those of other voters.

use mainstay_api::OptionDifference;
use mainstay_consensus::{Cluster, Replica};
use mainstay_kv::{PairOptions, PairRules, Settings};
use mainstay_replica::proposed_options::LeadObstacle;

const BY_RESTART: &str =
    "To change the rule instead, restart all voters of the primary with the new value.";
const BY_APPLY: &str = "To change the rule instead, give all voters of the primary the new value; if \
    they have it already, run `mainstay dr pair apply`.";
const BY_SET: &str = "To change the rule instead, run `mainstay dr pair set RULE=VALUE`.";
const OF_WITNESS: &str = "To use another witness instead, run `mainstay dr pair move-witness`; to use \
    none, `mainstay dr pair leave`.";
const WITHOUT_WITNESS: &str = "To form a pair instead, run `mainstay dr pair move-witness`.";
const OF_ARCHIVE: &str = "To end the backups instead, run `mainstay dr pair leave` if there is a \
    standby, restart all voters without the archive, and run `mainstay dr pair apply`.";
const OF_KEYS: &str = "To change the keys instead, restart all nodes with a file that still has the key \
    in use; `clear` as its first line ends the encryption.";
const LOCAL: &str = "Each node follows its own value, so all should have the same.";

/// The options of this node that differ from what is in force.
pub fn of(replica: &Replica, cluster: &Cluster) -> Vec<OptionDifference> {
    let (own, voters) = (replica.gate().options(), cluster.voter_options());
    let mut found = Vec::new();
    let obstacle = cluster.placement().lead_obstacle;
    let stored = replica.gate().stored_pair();
    if obstacle == Some(LeadObstacle::NoArchive) {
        let stored = stored.as_ref().and_then(|pair| pair.rules.agreed.archive.clone());
        let archive = stored.or_else(|| voters.most_common(|it| &it.pair.archive));
        found.extend(difference("archive", None, archive, OF_ARCHIVE).map(preventing));
    }
    if let Some(pair) = stored {
        let name = pair.rules.site_name(cluster.status().cluster_id);
        found.extend(of_pair(&own.pair, &pair.rules, name, obstacle));
    }
    for (name, value) in &own.settings {
        // What all voters of a primary agree on is about to be put in force.
        let is_agreed = voters.agreed(|it| it.settings.get(name).copied()) == Some(Some(*value));
        let in_force = Settings::clone(&replica.settings()).replace(name, *value);
        if !is_agreed || replica.primary_epoch().is_err() {
            let text = |value: u64| value.to_string();
            found.extend(difference(name, Some(text(*value)), in_force.map(text), BY_RESTART));
        }
    }
    for (name, value) in &own.compared {
        let all = || voters.0.values().flatten().filter_map(|it| it.compared.get(name));
        let usual = all().max_by_key(|value| all().filter(|other| other == value).count());
        found.extend(
            usual.and_then(|usual| {
                difference(name, Some(value.clone()), Some(usual.clone()), LOCAL)
            }),
        );
    }
    found
}

fn of_pair(
    own: &PairOptions,
    rules: &PairRules,
    site_name: Option<&str>,
    obstacle: Option<LeadObstacle>,
) -> Vec<OptionDifference> {
    let mut found = Vec::new();
    if obstacle == Some(LeadObstacle::OtherArchive) {
        let in_use = rules.agreed.archive.clone();
        found
            .extend(difference("archive", own.archive.clone(), in_use, BY_RESTART).map(preventing));
    }
    let list = |texts: &Option<Vec<String>>| texts.as_ref().map(|texts| texts.join(","));
    if own.archive.is_some() {
        let (own, in_use) = (list(&own.archive_keys), list(&rules.archive_keys()));
        let keys = difference("archive_key_file", own, in_use, OF_KEYS);
        found.extend(if obstacle == Some(LeadObstacle::OtherKeys) {
            keys.map(preventing)
        } else {
            keys
        });
    }
    let witness = rules.witness.as_ref().map(|witness| witness.endpoints.join(","));
    if !own.witness.as_ref().is_some_and(|urls| rules.has_witness_at(urls)) {
        let remedy = if witness.is_some() { OF_WITNESS } else { WITHOUT_WITNESS };
        found.extend(difference("witness", list(&own.witness), witness, remedy));
    }
    if let Some(name) = site_name.filter(|name| !name.is_empty()) {
        found.extend(difference("site", own.site.clone(), Some(name.to_owned()), BY_APPLY));
    }
    // An option that is not given differs only if its default does.
    let values = |rules: &PairRules| {
        [
            ("archive_ack", rules.archive_ack.as_str().to_owned()),
            ("failover", rules.failover.unwrap_or_default().as_str().to_owned()),
            ("permit_ttl_ms", rules.permit_ttl_ms.to_string()),
            ("archive_days", rules.archive_days.to_string()),
            ("archive_daily_days", rules.archive_daily_days.to_string()),
        ]
    };
    let given = [
        own.archive_ack.is_some(),
        own.failover.is_some(),
        own.permit_ttl_ms.is_some(),
        own.archive_days.is_some(),
        own.archive_daily_days.is_some(),
    ];
    let proposed = values(&PairRules::proposed_by(own)).into_iter().zip(given);
    for (((option, own), is_given), (_, in_force)) in proposed.zip(values(rules)) {
        if own != in_force {
            found.extend(difference(option, is_given.then_some(own), Some(in_force), BY_SET));
        }
    }
    found
}

fn difference(
    option: &str,
    own: Option<String>,
    in_force: Option<String>,
    remedy: &str,
) -> Option<OptionDifference> {
    let (option, remedy) = (option.to_owned(), remedy.to_owned());
    (own != in_force).then_some(OptionDifference {
        option,
        own,
        in_force,
        prevents_leading: false,
        remedy,
    })
}

const fn preventing(mut difference: OptionDifference) -> OptionDifference {
    difference.prevents_leading = true;
    difference
}
