//! The record in which a primary says what a cluster without its state must know of the stored rules.
//!
//! A restored or recovered cluster begins without rules, and inherits them from this record. A fenced
//! one also learns from it which witness the pair uses now. The record is written before the segment
//! that has the change, and a primary counts on the permit of a new witness only after that segment.
//!
//! Release 0.1.3 writes and reads it without the inherited rules. Earlier ones ignore it.

use mainstay_kv::{ArchiveAck, FailoverMode, PairRules, PairWitness};
use serde::{Deserialize, Serialize};

use crate::{Archive, ArchiveError, InvalidObject, archive::object_names::ObjectNames};

/// Far more than the URLs of a witness take.
const BYTES_MAX: usize = 64 * 1024;

/// The end of the name of a record with inherited rules. It sorts after the record that release 0.1.3
/// has written for the same version of the rules.
const WITH_INHERITED_RULES: &str = "-2";

/// The content of the record, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RulesRecord {
    pub(crate) witness: Option<PairWitness>,
    pub(crate) has_left: bool,
    pub(crate) is_encrypted: bool,
    /// `None` in a record of release 0.1.3.
    pub(crate) inherited: Option<InheritedRules>,
}

/// The stored rules that a restored or recovered cluster inherits.
///
/// Its text has the rules that protect data, as `mainstay dr pair set` takes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("archive_ack={} archive_days={archive_days} archive_daily_days={archive_daily_days}", archive_ack.as_str())]
pub struct InheritedRules {
    archive_ack: ArchiveAck,
    archive_days: u64,
    archive_daily_days: u64,
    /// Inherited only by a cluster that replaces the primary of a pair, like the next one.
    failover: Option<FailoverMode>,
    permit_ttl_ms: u64,
}

impl InheritedRules {
    /// Those among `rules`.
    #[must_use]
    pub const fn of(rules: &PairRules) -> Self {
        let PairRules {
            archive_ack,
            archive_days,
            archive_daily_days,
            failover,
            permit_ttl_ms,
            ..
        } = *rules;
        Self { archive_ack, archive_days, archive_daily_days, failover, permit_ttl_ms }
    }
}

/// How a new cluster is related to the one whose rules it inherits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Heir {
    /// It was made from that cluster's data, and has a history of its own.
    Restored,
    /// It has replaced the primary of that pair.
    Replacement,
}

fn prefix(home: u64) -> String {
    format!("{}rules-", ObjectNames::new(home).site_records())
}

impl RulesRecord {
    pub(crate) fn of(rules: &PairRules) -> Self {
        Self {
            witness: rules.witness.clone(),
            has_left: rules.has_left,
            is_encrypted: rules.key_in_use().is_some(),
            inherited: Some(InheritedRules::of(rules)),
        }
    }

    /// The first rules of a cluster whose options propose `rules`. Where both protect data, the
    /// stronger one counts.
    pub(crate) fn inherited_by(&self, heir: Heir, mut rules: PairRules) -> PairRules {
        let goes_on_with_pair = heir == Heir::Replacement && !self.has_left;
        if let Some(witness) = self.witness.as_ref().filter(|_witness| goes_on_with_pair) {
            // The witness may have been built anew since.
            rules.witness = Some(PairWitness { cluster_id: None, ..witness.clone() });
        }
        let Some(inherited) = self.inherited else { return rules };
        rules.archive_ack = rules.agreed.archive_ack.unwrap_or_default().max(inherited.archive_ack);
        rules.archive_days = stronger_retention(rules.agreed.archive_days, inherited.archive_days);
        rules.archive_daily_days =
            stronger_retention(rules.agreed.archive_daily_days, inherited.archive_daily_days);
        if goes_on_with_pair && self.witness.is_some() {
            rules.failover = inherited.failover.or(rules.failover);
            rules.permit_ttl_ms = (inherited.permit_ttl_ms)
                .clamp(*PairRules::PERMIT_TTL_MS.start(), *PairRules::PERMIT_TTL_MS.end());
        }
        rules
    }

    /// Creates it for this version of the rules of the pair `home`, unless it exists.
    pub(crate) async fn write(
        &self,
        archive: &Archive,
        home: u64,
        version: u64,
    ) -> Result<(), ArchiveError> {
        let json = serde_json::to_vec(self).expect("a record has string keys");
        archive.create_once(&Self::name(home, version), json.into()).await
    }

    fn name(home: u64, version: u64) -> String {
        format!("{}{version:020}{WITH_INHERITED_RULES}", prefix(home))
    }

    /// Whether `name` is that of a record of the pair `home`. The newest one sorts last.
    pub(crate) fn is_named(home: u64, name: &str) -> bool {
        name.starts_with(&prefix(home))
    }

    /// The newest record of the pair `home`, if it has one.
    pub(crate) async fn newest(archive: &Archive, home: u64) -> Result<Option<Self>, ArchiveError> {
        let names = archive.list_all(&ObjectNames::new(home).site_records()).await?;
        let newest = names.iter().filter(|name| Self::is_named(home, name)).max();
        let Some(name) = newest else { return Ok(None) };
        Self::read(archive, name).await.map(Some)
    }

    pub(crate) async fn read(archive: &Archive, name: &str) -> Result<Self, ArchiveError> {
        let (json, name) = (archive.get(name, BYTES_MAX).await?, name.to_owned());
        let Some(json) = json else { return Err(ArchiveError::Missing { name }) };
        let source = InvalidObject::Content("is no record of rules");
        serde_json::from_slice(&json).map_err(|_error| ArchiveError::Object { name, source })
    }
}

/// The days of an inherited retention, or those of the option if that is given and asks for more.
fn stronger_retention(option: Option<u64>, inherited: u64) -> u64 {
    let days = inherited.max(option.unwrap_or_default());
    days.clamp(*PairRules::DAYS.start(), *PairRules::DAYS.end())
}

#[cfg(test)]
mod tests {
    use mainstay_kv::PairOptions;

    use super::*;

    fn strict_pair() -> PairRules {
        let witness = PairWitness { endpoints: vec!["http://w:1".to_owned()], cluster_id: Some(7) };
        PairRules {
            archive_ack: ArchiveAck::After,
            archive_days: 90,
            archive_daily_days: 10,
            failover: Some(FailoverMode::Off),
            permit_ttl_ms: 3_000,
            witness: Some(witness),
            ..PairRules::proposed_by(&PairOptions::default())
        }
    }

    #[test]
    fn golden_name_and_content_of_a_record() {
        assert_eq!(RulesRecord::name(1, 5), "0000000000000001/sites/rules-00000000000000000005-2");
        assert_eq!(
            serde_json::to_string(&RulesRecord::of(&strict_pair())).unwrap(),
            r#"{"witness":{"endpoints":["http://w:1"],"cluster_id":7},"has_left":false,"is_encrypted":false,"inherited":{"archive_ack":"After","archive_days":90,"archive_daily_days":10,"failover":"Off","permit_ttl_ms":3000}}"#
        );
    }

    #[test]
    fn a_record_of_the_last_release_passes_on_its_witness_alone() {
        let json = r#"{"witness":{"endpoints":["http://w:1"],"cluster_id":7},"has_left":false,"is_encrypted":true}"#;
        let record: RulesRecord = serde_json::from_str(json).unwrap();
        let proposed = PairRules::proposed_by(&PairOptions::default());
        let rules = record.inherited_by(Heir::Replacement, proposed.clone());
        assert!(rules.has_witness_at(&["http://w:1".to_owned()]));
        assert_eq!(PairRules { witness: None, ..rules }, proposed);
    }

    #[test]
    fn no_protection_of_the_record_or_of_the_options_is_weakened() {
        let options = PairOptions {
            archive_ack: Some(ArchiveAck::Bounded),
            archive_days: Some(14),
            archive_daily_days: Some(60),
            ..PairOptions::default()
        };
        for heir in [Heir::Restored, Heir::Replacement] {
            let record = RulesRecord::of(&strict_pair());
            let rules = record.inherited_by(heir, PairRules::proposed_by(&options));
            let protections = InheritedRules::of(&rules).to_string();
            assert_eq!(protections, "archive_ack=after archive_days=90 archive_daily_days=60");
            assert_eq!(rules.agreed, options);
        }
    }

    #[test]
    fn only_a_replacement_in_a_pair_that_still_exists_inherits_the_witness_and_the_failover() {
        let options = PairOptions { failover: Some(FailoverMode::On), ..PairOptions::default() };
        let inherited = |heir, has_left| {
            let record = RulesRecord::of(&PairRules { has_left, ..strict_pair() });
            let rules = record.inherited_by(heir, PairRules::proposed_by(&options));
            (rules.witness.is_some(), rules.failover, rules.permit_ttl_ms)
        };
        assert_eq!(inherited(Heir::Replacement, false), (true, Some(FailoverMode::Off), 3_000));
        assert_eq!(inherited(Heir::Replacement, true), (false, Some(FailoverMode::On), 10_000));
        assert_eq!(inherited(Heir::Restored, false), (false, Some(FailoverMode::On), 10_000));
    }
}
