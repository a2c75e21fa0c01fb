//! The record in which a primary says what a cluster without its state must know of the pair's rules.
//!
//! A fenced cluster cannot read the rules from the chain, and its options may name a witness that the
//! pair has left. The record is written before the segment that has the change, and a primary counts
//! on the permit of a new witness only after that segment. Earlier releases ignore it.

use mainstay_kv::{PairRules, PairWitness};
use serde::{Deserialize, Serialize};

use crate::{Archive, ArchiveError, InvalidObject, archive::object_names::ObjectNames};

/// Far more than the URLs of a witness take.
const BYTES_MAX: usize = 64 * 1024;

/// The content of the record, as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RulesRecord {
    pub(crate) witness: Option<PairWitness>,
    pub(crate) has_left: bool,
    pub(crate) is_encrypted: bool,
}

fn prefix(home: u64) -> String {
    format!("{}rules-", ObjectNames::new(home).site_records())
}

impl RulesRecord {
    /// The record of these rules; `None` for an archive that has never had a standby.
    pub(crate) fn of(rules: &PairRules) -> Option<Self> {
        (rules.is_paired() || rules.has_left).then(|| Self {
            witness: rules.witness.clone(),
            has_left: rules.has_left,
            is_encrypted: rules.key_in_use().is_some(),
        })
    }

    /// Creates it for this version of the rules of the pair `home`, unless it exists.
    pub(crate) async fn write(
        &self,
        archive: &Archive,
        home: u64,
        version: u64,
    ) -> Result<(), ArchiveError> {
        let json = serde_json::to_vec(self).expect("a record has string keys");
        archive.create_once(&format!("{}{version:020}", prefix(home)), json.into()).await
    }

    /// The newest record of the pair `home`, if it has one.
    pub(crate) async fn newest(archive: &Archive, home: u64) -> Result<Option<Self>, ArchiveError> {
        let names = archive.list_all(&ObjectNames::new(home).site_records()).await?;
        let Some(name) = names.into_iter().filter(|name| name.starts_with(&prefix(home))).max()
        else {
            return Ok(None);
        };
        let Some(json) = archive.get(&name, BYTES_MAX).await? else {
            return Err(ArchiveError::Missing { name });
        };
        let source = InvalidObject::Content("is no record of rules");
        serde_json::from_slice(&json).map_err(|_error| ArchiveError::Object { name, source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_name_and_content_of_a_record() {
        let witness = PairWitness { endpoints: vec!["http://w:1".to_owned()], cluster_id: Some(7) };
        let record = RulesRecord { witness: Some(witness), has_left: false, is_encrypted: true };
        assert_eq!(prefix(1), "0000000000000001/sites/rules-");
        assert_eq!(
            serde_json::to_string(&record).unwrap(),
            r#"{"witness":{"endpoints":["http://w:1"],"cluster_id":7},"has_left":false,"is_encrypted":true}"#
        );
    }
}
