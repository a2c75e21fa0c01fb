//! What a restored or recovered cluster takes over from the archive of the cluster before it.

use mainstay_kv::PairRules;
use mainstay_world::with_causes;
use tracing::warn;

use crate::{
    ArchiveError,
    archive::rules_record::{Heir, RulesRecord},
    sites::Sites,
};

impl Sites {
    /// For a cluster that was restored from another one, or has replaced it: reads that cluster's
    /// archive and failover settings (its rules) from the archive, and puts them in force on this
    /// node. Returns them, and which of the two cases applies. `None` if there is no such cluster,
    /// or its rules are missing or damaged.
    ///
    /// # Errors
    /// The archive does not respond, or this node lacks its key. The cluster must then neither take
    /// writes nor archive, because it would drop the encryption and the other rules.
    pub(crate) async fn inherit_rules(&self) -> Result<Option<(RulesRecord, Heir)>, ArchiveError> {
        let chain = self.replica().site().chain;
        if chain.home == 0 {
            // This cluster has no predecessor.
            return Ok(None);
        }
        let archive = self.archive(chain.home);
        let record = match RulesRecord::newest(&archive, chain.home).await {
            Err(error @ (ArchiveError::Object { .. } | ArchiveError::Missing { .. })) => {
                let why = with_causes(&error);
                warn!(%why, "the rules of the earlier cluster cannot be read, so the options apply");
                None
            }
            read => read?,
        };
        let Some(record) = record else {
            // An early release, or a cluster in its first second, has recorded no rules. Reading a base
            // fails if the archive is encrypted nevertheless.
            if self.replica().gate().options().pair.archive_keys.is_none()
                && let Some(name) = archive.bases().await?.pop()
                && let Err(error @ ArchiveError::Store { .. }) = archive.base(&name).await
            {
                return Err(error);
            }
            return Ok(None);
        };
        // The stored chain id is 0 until the cluster's role first changes, as replacing a primary
        // does.
        let has_changed_role = chain.id != 0;
        let heir = if has_changed_role { Heir::Replacement } else { Heir::Restored };
        self.put_in_force(&record, heir);
        Ok(Some((record, heir)))
    }

    /// Makes this node's write gate follow the rules that it inherits from an earlier cluster's
    /// `record`, until this cluster has stored rules of its own.
    pub(super) fn put_in_force(&self, record: &RulesRecord, heir: Heir) {
        self.replica().gate().inherit(record.inherited_by(heir, self.proposed_rules()));
    }

    /// The rules that this node's options propose.
    pub(super) fn proposed_rules(&self) -> PairRules {
        PairRules::proposed_by(&self.replica().gate().options().pair)
    }
}
