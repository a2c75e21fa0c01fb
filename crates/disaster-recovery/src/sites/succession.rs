//! Checks that an operator's command has reached the right site: the one that it names, and not one
//! that has been replaced.

use std::time::Duration;

use futures_util::future::join;
use mainstay_kv::Store;
use mainstay_site_roles::{Change, Obstacle, Phase};
use mainstay_world::{self as world, BoxFuture, with_causes};

use crate::{
    archive::site_record::{SiteRecord, fingerprint},
    sites::{RoleChangeError, RoleChangePlan, SiteView, Sites, decision::Decision, plan::label},
};

/// How long a command waits for the witness and the archive to name a successor, if both are fast.
const SUCCESSOR_SEARCH_MAX: Duration = Duration::from_secs(2);

/// Whether the `text` that an operator has given is the `name` or the `cluster_id` of a site.
fn names_site(text: &str, name: &str, cluster_id: u64) -> bool {
    !text.is_empty() && (text == name || text == cluster_id.to_string())
}

impl Sites {
    /// Makes a switchover idempotent. If `to` names this site, and this site is the primary
    /// already, returns a plan in which nothing changes. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`RoleChangeError::Refused`] if this site has no quorum. Also if it is the named primary,
    /// but takes no writes or has been replaced by another site.
    pub fn plan_if_primary<'a>(
        &'a self,
        to: &'a str,
    ) -> BoxFuture<'a, Result<Option<RoleChangePlan>, RoleChangeError>> {
        Box::pin(async move {
            let view = self.current_view().await?;
            let name = self.name();
            if view.phase != Phase::Primary || !names_site(to, &name, view.identity.cluster_id) {
                return Ok(None);
            }
            let own = label(&name, view.identity.cluster_id);
            self.check_not_replaced().await.map_err(RoleChangeError::Refused)?;
            if !self.replica().is_site_open() {
                let why = format!("{own} is the primary, but takes no writes; see mainstay status");
                return Err(RoleChangeError::Refused(why));
            }
            Ok(Some(RoleChangePlan {
                steps: vec![format!("{own} is the primary already, so the roles stay as they are")],
                kept_revision: self.replica().read(Store::revision),
                loss_ms_max: Some(0),
                epoch: view.chain.epoch,
                ..RoleChangePlan::default()
            }))
        })
    }

    /// Whether this primary is a rebuilt cluster at the original site of the pair. It then has the
    /// same site name as the pair's first primary, but another cluster id. A failback is meant to
    /// return to the original site, and would in this case move the primary role away from it.
    pub(super) async fn has_name_of_first_primary(
        &self,
        view: &SiteView,
    ) -> Result<bool, Obstacle> {
        let name = self.name();
        // A pair is identified by the cluster id of its first primary.
        let home = view.chain.home;
        if view.phase != Phase::Primary || name.is_empty() || home == view.identity.cluster_id {
            return Ok(false);
        }
        let records = SiteRecord::list(&self.archive(home), home).await;
        let records = records.map_err(|error| Obstacle::Archive(with_causes(&error)))?;
        Ok(records
            .iter()
            .any(|record| record.cluster_id == home && record.site == fingerprint(&name)))
    }

    /// Fails if this site believes that it is the primary, although the witness or the archive shows that
    /// another site has taken over. If they do not respond in time, the check passes.
    pub(crate) async fn check_not_replaced(&self) -> Result<(), String> {
        let is_paired_primary =
            |view: &SiteView| view.phase == Phase::Primary && view.pair.rules.is_paired();
        let Some(view) = self.view().filter(is_paired_primary) else { return Ok(()) };
        // The limit is extended by the measured latency of four calls to the object store.
        let time_limit = self.with_store_calls(SUCCESSOR_SEARCH_MAX, 4);
        let archive = self.archive(view.chain.id);
        let (_observed, chain_end) = join(
            world::timeout(time_limit, self.read_witness(&view, view.chain.home)),
            world::timeout(time_limit, archive.end()),
        )
        .await;
        // The read above stores its result in the observations. If it has failed, they hold an
        // earlier response, and a successor that is named there is still valid.
        let witness = self.observations().witness;
        // The successor is named by its report at the witness cluster, or by the END marker with
        // which this site's log in the archive was closed.
        let successor = if let Some(report) = witness.successor_of(view.chain.epoch) {
            label(&report.site, report.cluster_id)
        } else if let Ok(Ok(Some((end, _at)))) = chain_end {
            label(view.pair.rules.site_name(end.successor).unwrap_or_default(), end.successor)
        } else {
            return Ok(());
        };
        Err(format!(
            "{successor} has replaced this site as the primary; send the command there, or name both \
             sites as endpoints"
        ))
    }
}

impl Decision<'_> {
    /// If `change` begins a switchover, checks that the standby is the site that the operator has named
    /// with `to`.
    pub(super) fn check_successor(&self, change: &Change, to: &str) -> Result<(), RoleChangeError> {
        let (Phase::Draining(successor) | Phase::HandingOver(successor)) = change.phase else {
            return Ok(());
        };
        let name = self.standby_name();
        if names_site(to, &name, successor.cluster_id) {
            return Ok(());
        }
        Err(RoleChangeError::Refused(format!(
            "{to:?} is not the standby: the primary is {}, and the standby is {}",
            label(&self.sites.name(), self.facts.cluster_id),
            label(&name, successor.cluster_id),
        )))
    }
}
