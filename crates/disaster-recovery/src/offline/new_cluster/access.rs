//! The access that an earlier state would give back: to everybody, or to users who have lost it since.
//!
//! Choosing a point accepts the loss of later writes, but hardly anybody means to undo `auth enable` or the
//! removal of a leaked password with it. Rights that were granted since are lost like any write.

use std::sync::Arc;

use mainstay_kv::{
    Auth, Grants,
    auth::{Permission, User},
};

use super::{Loss, NewClusterPlan, Sources, Wanted, comparison::cluster_ids};
use crate::{ProgressReporter, RestoreTarget, RestoredCluster, ValueScratch};

impl Sources {
    /// The users and roles at the end of the time line that the new cluster continues; `None` if its
    /// archive has none, or cannot be restored that far. This restores the whole newest state, so call it
    /// before the wanted one takes memory.
    pub async fn newest_archived_auth(
        &self,
        scratch: ValueScratch,
        progress: &Arc<dyn ProgressReporter>,
    ) -> Option<Arc<Auth>> {
        let (own, site) = (self.archive.lines()?, self.site.as_deref());
        let mut ids: Vec<u64> = self.replaced_cluster.into_iter().collect();
        match &self.wanted {
            Wanted::Archive { lines, cluster, .. } => {
                let source = lines.archive_or(*cluster, lines.of_node(&ids, site)).ok()?;
                ids.push(source.cluster_id());
            }
            Wanted::Saved(saved) => ids.extend(cluster_ids(&saved.store, saved.summary.cluster_id)),
            Wanted::Recovery => {}
        }
        let archive = own.survey().chain(own.of_node(&ids, site)?.newest_history().first_chain());
        let newest =
            RestoredCluster::of_archive(own, &archive, RestoreTarget::Newest, scratch, progress);
        Some(Arc::clone(Box::pin(newest).await.ok()?.store.auth()))
    }
}

impl NewClusterPlan {
    /// Notes it as a loss if the chosen state gives access that the old cluster's `newest` one denies.
    pub fn compare_access(&mut self, newest: &Auth) {
        self.losses.extend(regained_access(self.state.store.auth(), newest));
    }
}

fn regained_access(chosen: &Auth, newest: &Auth) -> Option<Loss> {
    if !newest.is_enabled() {
        return None;
    }
    if !chosen.is_enabled() {
        return Some(Loss::Authentication);
    }
    let regains = |(name, user): &(&str, &User)| {
        let Some((now, grants)) = newest.user(name).zip(newest.grants(name)) else { return true };
        let mut permissions = user.roles().filter_map(|role| chosen.role(role)).flatten();
        user.password().is_some() && user.password() != now.password()
            || chosen.grants(name).is_some_and(|it| it.is_root()) && !grants.is_root()
            || permissions.any(|permission| !includes(&grants, permission))
    };
    let users: Vec<_> = chosen.users().filter(regains).map(|(name, _)| name.to_owned()).collect();
    (!users.is_empty()).then_some(Loss::RevokedAccess { users })
}

fn includes(grants: &Grants, Permission { range, access }: &Permission) -> bool {
    (!access.reads() || grants.may_read(range)) && (!access.writes() || grants.may_write(range))
}
