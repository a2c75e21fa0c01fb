//! Checks that an operator's command has reached the right site: the one that it names, and not one
//! that has been replaced.

use std::time::Duration;

use futures_util::future::join;
use mainstay_kv::Store;
use mainstay_roles::{Change, Obstacle, Phase};
use mainstay_world::{self as world, BoxFuture, with_causes};

use crate::{
    archive::site_record::{SiteRecord, fingerprint},
    sites::{RoleChangeError, RoleChangePlan, SiteView, Sites, decision::Decision},
};

/// How long a command waits for the witness and the archive to name a successor, if both are fast.
const SUCCESSOR_SEARCH_MAX: Duration = Duration::from_secs(2);

/// What to call a site in a sentence.
pub(super) fn label(name: &str, cluster_id: u64) -> String {
    if name.is_empty() { format!("cluster {cluster_id}") } else { format!("site {name}") }
}

/// Whether an operator means this site with `text`, which is a name or a cluster id.
fn is_meant(text: &str, name: &str, cluster_id: u64) -> bool {
    !text.is_empty() && (text == name || text == cluster_id.to_string())
}

impl Sites {
    /// The result of a switchover `to` a site, if that is this one and it is the primary already.
    ///
    /// # Errors
    /// [`RoleChangeError::Refused`] if this site has no quorum, or is that primary but takes no writes.
    pub fn plan_if_primary<'a>(
        &'a self,
        to: &'a str,
    ) -> BoxFuture<'a, Result<Option<RoleChangePlan>, RoleChangeError>> {
        Box::pin(async move {
            let (view, name) = (self.current_view().await?, self.name());
            if view.phase != Phase::Primary || !is_meant(to, &name, view.identity.cluster_id) {
                return Ok(None);
            }
            let own = label(&name, view.identity.cluster_id);
            self.check_not_replaced().await.map_err(RoleChangeError::Refused)?;
            if !self.consensus().is_site_open() {
                let why = format!("{own} is the primary, but takes no writes; see mainstay status");
                return Err(RoleChangeError::Refused(why));
            }
            Ok(Some(RoleChangePlan {
                steps: vec![format!("{own} is the primary already, so the roles stay as they are")],
                kept_revision: self.consensus().read(Store::revision),
                loss_ms_max: Some(0),
                epoch: view.chain.epoch,
                ..RoleChangePlan::default()
            }))
        })
    }

    /// Whether this primary has the name of the site with which its pair began. It is another cluster
    /// than that one if the site was built anew.
    pub(super) async fn has_name_of_first_primary(
        &self,
        view: &SiteView,
    ) -> Result<bool, Obstacle> {
        let (name, home) = (self.name(), view.chain.home);
        if view.phase != Phase::Primary || name.is_empty() || home == view.identity.cluster_id {
            return Ok(false);
        }
        let records = SiteRecord::list(&self.archive(home), home).await;
        let records = records.map_err(|error| Obstacle::Archive(with_causes(&error)))?;
        Ok(records
            .iter()
            .any(|record| (record.cluster_id, record.site) == (home, fingerprint(&name))))
    }

    /// Fails if this site takes itself for the primary, and the witness or the archive names its
    /// successor. One that does not respond names none.
    pub(crate) async fn check_not_replaced(&self) -> Result<(), String> {
        let is_paired_primary =
            |view: &SiteView| view.phase == Phase::Primary && view.pair.rules.is_paired();
        let Some(view) = self.view().filter(is_paired_primary) else { return Ok(()) };
        let wait = self.with_store_calls(SUCCESSOR_SEARCH_MAX, 4);
        let archive = self.archive(view.chain.id);
        let (_noted, end) = join(
            world::timeout(wait, self.read_witness(&view, view.chain.home)),
            world::timeout(wait, archive.end()),
        )
        .await;
        // The last response of the witness stays true if it has failed since.
        let witness = self.observations().witness;
        let successor = match (witness.successor_of(view.chain.epoch), end) {
            (Some(report), _) => label(&report.site, report.cluster_id),
            (None, Ok(Ok(Some((end, _at))))) => {
                label(view.pair.rules.site_name(end.successor).unwrap_or_default(), end.successor)
            }
            (None, _open_or_unknown) => return Ok(()),
        };
        Err(format!(
            "{successor} has replaced this site as the primary; send the command there, or name both \
             sites as endpoints"
        ))
    }
}

impl Decision<'_> {
    /// Refuses a switchover, stored by `change`, that would not lead `to` the site that was named.
    pub(super) fn check_successor(&self, change: &Change, to: &str) -> Result<(), RoleChangeError> {
        let (Phase::Draining(successor) | Phase::HandingOver(successor)) = change.phase else {
            return Ok(());
        };
        let name = self.standby_name();
        if is_meant(to, &name, successor.cluster_id) {
            return Ok(());
        }
        Err(RoleChangeError::Refused(format!(
            "{to:?} is not the standby: the primary is {}, and the standby is {}",
            label(&self.sites.name(), self.facts.cluster_id),
            label(&name, successor.cluster_id),
        )))
    }
}
