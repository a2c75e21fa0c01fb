//! Lets a restored or recovered cluster take the place of the one that it continues, and inherit its
//! rules.
//!
//! Before its first write, the cluster ends the last chain of its time line with an end marker that names
//! it. The marker gets the number after the last segment that the restore has seen, so the claim fails if
//! another restored cluster was first, or if the old cluster has archived anything since. The marker also
//! stops the old cluster, should it return.

use mainstay_kv::{ClusterOrigin, PairRules, SeenChain};
use mainstay_site_roles::Obstacle;
use mainstay_world::{planted, with_causes};
use tracing::{info, warn};

use crate::{
    ArchiveError, ArchiveSurvey,
    archive::{
        lineage::ChainEnding,
        readable,
        rules_record::{Heir, RulesRecord},
        succession_record::SuccessionRecord,
    },
    sites::{SiteStepError, SiteView, Sites},
};

impl Sites {
    /// The origin of this cluster, if it may still have to claim its place. A cluster that has stored
    /// rules has done so, and one that has taken writes was started without an archive.
    pub(super) fn unclaimed_origin(&self) -> Option<ClusterOrigin> {
        let is_new =
            self.replica().site().chain.id == 0 && self.replica().gate().pair().version == 0;
        let origin = self.replica().read(|store| store.origin_if_unwritten().copied());
        origin.filter(|origin| is_new && origin.chain != 0)
    }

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

/// Claims the place of the old cluster, unless this one has done so or does not take that place.
///
/// # Errors
/// [`Obstacle::Outdated`] or [`Obstacle::Unnamed`] if it must not take writes, or the failure of a call.
pub(super) async fn claim(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    planted!(sites.options.buggify, SuccessorWithoutClaim, return Ok(()));
    // After a restart, the log may hold writes that are not applied yet.
    if sites.unclaimed_origin().is_some() && !sites.catch_up().await {
        return Err(SiteStepError::Blocked("its log is not applied yet".to_owned()));
    }
    let Some(origin) = sites.unclaimed_origin() else { return Ok(()) };
    let (chain, own) = (sites.archive(origin.chain), view.identity);
    let mut ending = chain.ending().await?;
    if !matches!(ending, ChainEnding::Ended(..)) {
        let extent = chain.extent().await?;
        let is_other_archive = extent == SeenChain::default() && origin.seen != Some(extent);
        if is_other_archive || is_beside_old_cluster(sites, view).await? {
            return Ok(());
        }
        if origin.seen == Some(extent) {
            chain.end_history(extent.segment, Some((own, origin.first))).await?;
            ending = chain.ending().await?;
        }
    }
    let why = match ending {
        ChainEnding::Ended(end, _at) if end.successor == own.cluster_id => {
            let record = SuccessionRecord {
                home: own.cluster_id,
                chain: own.cluster_id,
                time_line: origin.time_line,
                first_sequence: origin.first.sequence,
                kept_sequence: origin.kept_sequence,
            };
            record.write(&chain).await?;
            info!(old_chain = origin.chain, "this cluster continues the archive of the old one");
            return Ok(());
        }
        ChainEnding::Ended(..) if is_beside_old_cluster(sites, view).await? => return Ok(()),
        ChainEnding::Ended(end, _at) if end.ends_history() && end.successor == 0 => {
            "an operator has started a new cluster in the old one's place".to_owned()
        }
        ChainEnding::Ended(end, _at) => {
            format!("cluster {} has taken the old cluster's place", end.successor)
        }
        _ if origin.seen.is_none() => "its restore did not read this archive".to_owned(),
        _ => "the old cluster has archived more since the restore".to_owned(),
    };
    Err(Obstacle::Outdated(why).into())
}

/// Whether this cluster has another site name than the old one, and so runs beside it. That also holds
/// beside a pair of sites, because a cluster with the name of one of those sites does not get this far.
/// It fails if only the old cluster has a name, because this one may then be meant for either purpose.
async fn is_beside_old_cluster(sites: &Sites, view: &SiteView) -> Result<bool, SiteStepError> {
    let home = view.site.chain.home;
    let archive = sites.archive(home);
    let survey = ArchiveSurvey::take(&archive).await?;
    let Some(old) = survey.history_of(home) else { return Ok(false) };
    let name = sites.name();
    let has_other_name = !old.sites.is_empty() && !old.has_site(&name);
    let has_left = |rules: Option<RulesRecord>| rules.is_some_and(|rules| rules.has_left);
    let is_pair = old.is_paired() && !readable(survey.rules_of(old).await)?.is_ok_and(has_left);
    if has_other_name && name.is_empty() && !is_pair {
        return Err(Obstacle::Unnamed.into());
    }
    Ok(has_other_name || is_pair)
}
