//! What a restored or recovered cluster takes over from the archive of the cluster before it.

use mainstay_kv::PairRules;
use mainstay_world::with_causes;
use tracing::warn;

use crate::{
    ArchiveError, ArchiveFindings, ArchiveSurvey,
    archive::{
        Archive,
        rules_record::{Heir, RulesRecord},
    },
    sites::Sites,
};

impl Sites {
    /// Reads the rules that a cluster without stored rules inherits, and puts them in force on this
    /// node. `None` if it inherits none.
    ///
    /// # Errors
    /// The archive does not respond.
    pub(crate) async fn inherit_rules(&self) -> Result<Option<(RulesRecord, Heir)>, ArchiveError> {
        let chain = self.consensus().site().chain;
        if chain.home == 0 {
            return Ok(None);
        }
        let record = match RulesRecord::newest(&self.archive(chain.home), chain.home).await {
            Err(error) if !error.is_outage() => {
                let why = with_causes(&error);
                warn!(%why, "the rules of the earlier cluster cannot be read, so the options apply");
                None
            }
            read => read?,
        };
        let heir = if chain.id == 0 { Heir::Restored } else { Heir::Replacement };
        record.iter().for_each(|record| self.put_in_force(record, heir));
        Ok(record.map(|record| (record, heir)))
    }

    /// Makes this node follow inherited rules until rules are stored.
    pub(super) fn put_in_force(&self, record: &RulesRecord, heir: Heir) {
        self.consensus().gate().inherit(record.inherited_by(heir, self.proposed_rules()));
    }

    /// The rules that this node's options propose.
    pub(super) fn proposed_rules(&self) -> PairRules {
        PairRules::proposed_by(&self.consensus().gate().options().pair)
    }
}

/// What the store of `archive` holds of the pair `home`, and of all other clusters.
pub(super) async fn findings(
    archive: &Archive,
    home: u64,
) -> Result<ArchiveFindings, ArchiveError> {
    ArchiveFindings::read(&ArchiveSurvey::take(archive).await?, home).await
}
