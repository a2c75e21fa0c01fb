//! The rules that follow from the stored ones and from the options of the primary's voters.
//!
//! - The first rules are what most voters propose. A restored or recovered cluster also keeps those of
//!   the cluster before it.
//! - A rule changes when all voters propose the same *new* value: another one than they last agreed
//!   on. So a site that takes over does not impose the options that it had as the standby.
//! - In a pair, an option that is not given changes nothing. For an archive alone it proposes its
//!   default, but never a shorter retention or an earlier acknowledgement: it may have been lost.
//! - The rules of an archive alone end when no voter has an archive, and an operator applies that.
//! - A missing key file never ends the encryption, nor does a change of roles, nor do the options that a
//!   site had before it.

use mainstay_kv::{ArchiveAck, FailoverMode, PairOptions, PairRules, PairSite, PairWitness};
use mainstay_replica::proposed_options::VoterOptions;

use crate::{
    CLEAR_ENTRY,
    archive::rules_record::{Heir, RulesRecord},
};

/// What the decision depends on, beside the stored rules.
#[derive(Debug, Default)]
pub(super) struct PairFacts {
    pub(super) cluster_id: u64,
    /// The epoch of the primary's site.
    pub(super) epoch: u64,
    pub(super) voters: VoterOptions,
    /// The witnesses that have responded. No other one is adopted.
    pub(super) witnesses: Vec<PairWitness>,
    /// The standby, if it has been seen.
    pub(super) standby: Option<PairSite>,
    /// What its options propose for the failover.
    pub(super) standby_failover: Option<FailoverMode>,
    /// The rules that a cluster without stored ones inherits.
    pub(super) inherited: Option<(RulesRecord, Heir)>,
    /// Whether the archive has the last change of the rules.
    pub(super) is_archived: bool,
    /// Whether an operator wants every value on which the voters agree, also if it is not new.
    pub(super) applies_all: bool,
}

/// The rules that are to be stored; `None` for none.
pub(super) fn next_rules(stored: Option<&PairRules>, facts: &PairFacts) -> Option<PairRules> {
    let lacks_archive = facts.voters.agreed(|it| it.pair.archive.is_none()) == Some(true);
    let mut rules = match stored {
        Some(stored) if lacks_archive && !stored.is_paired() => {
            return (!facts.applies_all).then(|| stored.clone());
        }
        Some(stored) if stored.epoch == facts.epoch => with_agreed_options(stored, facts),
        _ if !facts.voters.most_have_archive() => return stored.cloned(),
        _ if facts.applies_all => with_agreed_options(&first_of_epoch(stored, facts), facts),
        _ => first_of_epoch(stored, facts),
    };
    if let Some(witness) = &mut rules.witness {
        // A witness that was built anew at its address is another cluster.
        let responding = facts.witnesses.iter().find(|it| it.endpoints == witness.endpoints);
        witness.cluster_id = responding.map_or(witness.cluster_id, |it| it.cluster_id);
    }
    if rules.has_left {
        // The standby must know that it may not take over before the permit is let go.
        if facts.is_archived {
            dissolve(&mut rules);
        }
    } else if let Some(standby) = facts.standby.clone() {
        rules.sites.truncate(1);
        rules.sites.push(standby);
        rules.failover = rules.failover.or(facts.standby_failover);
    }
    // A cluster that becomes a pair with automatic failover gets the default of a new pair, whether its
    // witness or its standby comes first.
    let fails_over = |it: &PairRules| it.witness.is_some() && it.failover == Some(FailoverMode::On);
    let is_new_pair = stored.is_some_and(|stored| {
        stored.witness.is_none() || (stored.sites.len() < 2 && !fails_over(stored))
    });
    let has_default = rules.agreed.archive_ack.is_none() && rules.archive_ack == ArchiveAck::Before;
    if is_new_pair && fails_over(&rules) && has_default {
        rules.archive_ack = ArchiveAck::After;
    }
    Some(rules)
}

/// Makes these the rules of an archive alone.
pub(super) fn dissolve(rules: &mut PairRules) {
    (rules.has_left, rules.witness) = (true, None);
    rules.sites.truncate(1);
}

/// The first rules of a cluster, or the stored ones at a site that has taken over.
fn first_of_epoch(stored: Option<&PairRules>, facts: &PairFacts) -> PairRules {
    let voters = &facts.voters;
    let mut agreed = PairOptions {
        archive: voters.most_common(|it| &it.pair.archive),
        archive_keys: voters.most_common(|it| &it.pair.archive_keys),
        archive_ack: voters.most_common(|it| &it.pair.archive_ack),
        failover: voters.most_common(|it| &it.pair.failover),
        permit_ttl_ms: voters.most_common(|it| &it.pair.permit_ttl_ms),
        archive_days: voters.most_common(|it| &it.pair.archive_days),
        archive_daily_days: voters.most_common(|it| &it.pair.archive_daily_days),
        witness: voters.most_common(|it| &it.pair.witness),
        site: voters.most_common(|it| &it.pair.site),
    };
    if let Some(keys) = &mut agreed.archive_keys
        && let Some(in_use) = stored.and_then(|rules| rules.key_overriding_clear(keys))
    {
        // The rest is what the voters have agreed on, which is therefore not new to them.
        keys.insert(0, in_use.to_owned());
    }
    let rules = match (stored, &facts.inherited) {
        (Some(stored), _) => stored.clone(),
        (None, Some((record, heir))) => record.inherited_by(*heir, PairRules::proposed_by(&agreed)),
        (None, None) => PairRules::proposed_by(&agreed),
    };
    let name = rules.site_name(facts.cluster_id).filter(|name| !name.is_empty());
    let name = name.or(agreed.site.as_deref()).unwrap_or_default().to_owned();
    let mut sites = vec![PairSite { cluster_id: facts.cluster_id, name }];
    sites.extend(rules.sites.iter().find(|site| site.cluster_id != facts.cluster_id).cloned());
    PairRules { sites, epoch: facts.epoch, agreed, ..rules }
}

fn with_agreed_options(stored: &PairRules, facts: &PairFacts) -> PairRules {
    let (mut rules, agreement) =
        (stored.clone(), Agreement { facts, is_paired: stored.is_paired() });
    let agreed = &mut rules.agreed;
    // Archive and keys are no rules of their own: the agreed ones are in use.
    if let Some(archive) = agreement.proposed(|it| &it.archive) {
        agreed.archive = archive;
    }
    if let Some(keys) = agreement.proposed(|it| &it.archive_keys) {
        // A pair does not give up the key in use by mistake: its archive could no longer be read.
        let in_use =
            stored.agreed.archive_keys.iter().flatten().next().map_or(CLEAR_ENTRY, String::as_str);
        let is_readable = keys.iter().flatten().any(|key| key == in_use);
        let is_moved = agreed.archive != stored.agreed.archive;
        let is_inherited = stored.agreed.archive_keys.as_ref().and_then(|it| it.get(1..))
            == keys.as_deref()
            && is_readable;
        let is_lost = keys.is_none() && in_use != CLEAR_ENTRY;
        let is_adopted = !is_lost && (is_readable || is_moved || !stored.is_paired());
        if !is_inherited && (is_adopted || facts.applies_all) {
            agreed.archive_keys = keys;
        }
    }
    if let Some(ack) = agreement.new_value(&mut agreed.archive_ack, |it| &it.archive_ack) {
        rules.archive_ack = ack.unwrap_or(agreed.archive_ack_or_default().max(stored.archive_ack));
    }
    if let Some(failover) = agreement.new_value(&mut agreed.failover, |it| &it.failover) {
        rules.failover = failover;
    }
    if let Some(ttl_ms) = agreement.new_value(&mut agreed.permit_ttl_ms, |it| &it.permit_ttl_ms) {
        rules.permit_ttl_ms = ttl_ms.unwrap_or(PairRules::PERMIT_TTL_MS_DEFAULT);
    }
    if let Some(days) = agreement.new_value(&mut agreed.archive_days, |it| &it.archive_days) {
        rules.archive_days =
            days.unwrap_or(PairRules::ARCHIVE_DAYS_DEFAULT.max(stored.archive_days));
    }
    if let Some(days) =
        agreement.new_value(&mut agreed.archive_daily_days, |it| &it.archive_daily_days)
    {
        rules.archive_daily_days =
            days.unwrap_or(PairRules::ARCHIVE_DAILY_DAYS_DEFAULT.max(stored.archive_daily_days));
    }
    if let Some(name) = agreement.new_value(&mut agreed.site, |it| &it.site)
        && let [own, others @ ..] = &mut rules.sites[..]
        && others.iter().all(|other| Some(&other.name) != name.as_ref())
    {
        own.name = name.unwrap_or_default();
    }
    if let Some(Some(endpoints)) = agreement.new_value(&mut agreed.witness, |it| &it.witness) {
        match facts.witnesses.iter().find(|witness| witness.endpoints == endpoints) {
            // The other URLs of the witness in use were added to those of the options.
            _ if facts.applies_all && stored.has_witness_at(&endpoints) => rules.has_left = false,
            Some(witness) => (rules.witness, rules.has_left) = (Some(witness.clone()), false),
            // The value stays new until that witness responds.
            None => agreed.witness.clone_from(&stored.agreed.witness),
        }
    }
    rules
}

/// The protections that all `voters` ask for and that the `rules` lack, each as `RULE=VALUE`. A pair
/// that an operator has dissolved asks for none of a standby.
#[must_use]
pub fn unmet_protections(rules: &PairRules, voters: &VoterOptions) -> Vec<String> {
    let least = |option: fn(&PairOptions) -> Option<u64>| {
        voters.0.values().map(|it| it.as_ref().and_then(|it| option(&it.pair))).min().flatten()
    };
    let acks = voters.0.values().map(|it| it.as_ref().and_then(|it| it.pair.archive_ack));
    let ack = acks.min().flatten().filter(|ack| *ack > rules.archive_ack);
    let wants_failover = voters.agreed(|it| it.pair.failover) == Some(Some(FailoverMode::On));
    let lacks_failover = rules.failover != Some(FailoverMode::On) && rules.witness.is_some();
    let days = least(|it| it.archive_days).filter(|days| *days > rules.archive_days);
    let daily_days =
        least(|it| it.archive_daily_days).filter(|days| *days > rules.archive_daily_days);
    let witness =
        voters.agreed(|it| it.pair.witness.clone()).flatten().filter(|_| rules.witness.is_none());
    let unmet = [
        ack.map(|ack| format!("archive_ack={}", ack.as_str())),
        witness.filter(|_urls| !rules.has_left).map(|urls| format!("witness={}", urls.join(","))),
        (wants_failover && lacks_failover && !rules.has_left).then(|| "failover=on".to_owned()),
        days.map(|days| format!("archive_days={days}")),
        daily_days.map(|days| format!("archive_daily_days={days}")),
    ];
    unmet.into_iter().flatten().collect()
}

struct Agreement<'a> {
    facts: &'a PairFacts,
    is_paired: bool,
}

impl Agreement<'_> {
    /// What all voters propose; the inner `None` is the default.
    fn proposed<T: Clone + PartialEq>(
        &self,
        option: fn(&PairOptions) -> &Option<T>,
    ) -> Option<Option<T>> {
        let value = self.facts.voters.agreed(|it| option(&it.pair).clone())?;
        (value.is_some() || !self.is_paired).then_some(value)
    }

    /// The same, if it is not what they agreed on `last`, which is brought up to date.
    fn new_value<T: Clone + PartialEq>(
        &self,
        last: &mut Option<T>,
        option: fn(&PairOptions) -> &Option<T>,
    ) -> Option<Option<T>> {
        let value = self.facts.voters.agreed(|it| option(&it.pair).clone())?;
        let is_new = std::mem::replace(last, value) != *last;
        self.proposed(option).filter(|_value| is_new || self.facts.applies_all)
    }
}

#[cfg(test)]
mod tests;
