//! The options of each voter that propose replicated rules.
//!
//! No node's options decide alone, since any node may lead. Each node knows those of all voters, so
//! that a rule changes only when they agree, and so that leadership avoids a node that cannot follow
//! the rules. `consensus::option_exchange` fetches them.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_kv::{PairOptions, PairRules, SettingValues, Site};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The options of a node that the other voters know. They do not change while it runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposedOptions {
    /// For the rules of the archive and of the pair.
    pub pair: PairOptions,
    /// For settings.
    pub settings: SettingValues,
    /// Options that stay local, but should be the same on all nodes; by name, without secrets.
    pub compared: BTreeMap<String, String>,
    /// Always `None`. It keeps its place in the encoding of protocol 7.
    pub unused: Option<u64>,
}

/// Why a node cannot follow the stored rules, and so leads only if no other voter can.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeadObstacle {
    /// It has no archive.
    NoArchive,
    /// Its archive is at another location than the one in use.
    OtherArchive,
    /// It cannot read what the others write to the archive, or they could not read what it writes.
    OtherKeys,
}

impl LeadObstacle {
    /// What keeps a node with these `options` from following the stored `rules` at `site`.
    pub fn of(options: &PairOptions, rules: &PairRules, site: &Site) -> Option<Self> {
        if options.archive.is_none() {
            return Some(Self::NoArchive);
        }
        // Each site may reach the archive in its own way. Only the primary's is stored, and only a
        // site that is still the primary can change it.
        if !site.is_primary() || site.chain.epoch != rules.epoch {
            return None;
        }
        let can_read = |reader: &PairOptions, writer: &PairOptions| {
            let known = |key| reader.archive_keys.iter().flatten().any(|known| known == key);
            writer.archive_keys.iter().flatten().next().map_or(reader.archive_keys.is_none(), known)
        };
        if options.archive != rules.agreed.archive {
            Some(Self::OtherArchive)
        } else if !can_read(options, &rules.agreed) || !can_read(&rules.agreed, options) {
            Some(Self::OtherKeys)
        } else {
            None
        }
    }
}

/// The options of the peers, each with the incarnation of the process that sent them.
#[derive(Debug, Default)]
pub struct PeerOptions(Mutex<BTreeMap<u64, (u64, Arc<ProposedOptions>)>>);

impl PeerOptions {
    /// Notes the options of one run of `peer`.
    pub fn insert(&self, peer: u64, incarnation: u64, options: ProposedOptions) {
        self.0.lock().insert(peer, (incarnation, Arc::new(options)));
    }

    /// The options of a peer, unless they are not of this `incarnation`.
    pub fn of(&self, peer: u64, incarnation: u64) -> Option<Arc<ProposedOptions>> {
        let all = self.0.lock();
        all.get(&peer).filter(|known| known.0 == incarnation).map(|known| Arc::clone(&known.1))
    }

    /// Forgets the peers that are no members any more.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.lock().retain(|peer, _options| is_member(*peer));
    }
}

/// The options of all voters; `None` for one that has not told them since it started, or is of a
/// release that does not.
#[derive(Debug, Clone, Default)]
pub struct VoterOptions(pub BTreeMap<u64, Option<Arc<ProposedOptions>>>);

impl VoterOptions {
    /// The value of an option, if all voters are known to have the same.
    pub fn agreed<T: PartialEq>(&self, option: impl Fn(&ProposedOptions) -> T) -> Option<T> {
        let mut values = self.0.values().map(|options| options.as_deref().map(&option));
        let first = values.next()??;
        values.all(|value| value.as_ref() == Some(&first)).then_some(first)
    }

    /// The value that most of the voters which give an option have.
    pub fn most_common<T: PartialEq + Clone>(
        &self,
        option: impl Fn(&ProposedOptions) -> &Option<T>,
    ) -> Option<T> {
        let given = || self.0.values().flatten().filter_map(|options| option(options).as_ref());
        given().max_by_key(|value| given().filter(|other| other == value).count()).cloned()
    }

    /// Whether more than half of the voters are known to have an archive.
    #[must_use]
    pub fn most_have_archive(&self) -> bool {
        let with_archive = self.0.values().flatten().filter(|it| it.pair.archive.is_some());
        2 * with_archive.count() > self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use mainstay_kv::{ArchiveAck, Chain};

    use super::*;

    fn options(archive: Option<&str>, keys: &[&str]) -> PairOptions {
        let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        let archive_keys = (!keys.is_empty()).then_some(keys);
        PairOptions { archive: archive.map(str::to_owned), archive_keys, ..PairOptions::default() }
    }

    #[test]
    fn a_node_can_lead_with_the_archive_in_use_and_keys_that_work_in_both_directions() {
        use LeadObstacle::{NoArchive, OtherArchive, OtherKeys};

        let rules = PairRules::proposed_by(&options(Some("/a"), &["old", "new"]));
        let later = Site { chain: Chain { id: 7, epoch: 2, home: 1 }, ..Site::default() };
        for (archive, keys, obstacle, in_a_later_epoch) in [
            (Some("/a"), &["old"][..], None, None),
            (Some("/a"), &["new", "old"], None, None),
            (None, &["old"], Some(NoArchive), Some(NoArchive)),
            (Some("/b"), &["old"], Some(OtherArchive), None),
            (Some("/a"), &[], Some(OtherKeys), None),
            (Some("/a"), &["new"], Some(OtherKeys), None),
            (Some("/a"), &["third", "old"], Some(OtherKeys), None),
        ] {
            let options = options(archive, keys);
            assert_eq!(LeadObstacle::of(&options, &rules, &Site::default()), obstacle, "{keys:?}");
            assert_eq!(LeadObstacle::of(&options, &rules, &later), in_a_later_epoch);
        }
    }

    #[test]
    fn a_voter_whose_options_are_unknown_prevents_agreement() {
        let voter = |archive_ack| {
            let pair = PairOptions { archive_ack, ..PairOptions::default() };
            Some(Arc::new(ProposedOptions { pair, ..ProposedOptions::default() }))
        };
        let after = Some(ArchiveAck::After);
        for (third, agreed) in [(voter(after), Some(after)), (voter(None), None), (None, None)] {
            let voters = VoterOptions((1..).zip([voter(after), voter(after), third]).collect());
            assert_eq!(voters.agreed(|it| it.pair.archive_ack), agreed);
            assert_eq!(voters.most_common(|it| &it.pair.archive_ack), after);
        }
    }
}
