//! The steps before a request runs: permission, admission, and for a read the wait until this
//! node's store is fresh enough.

use mainstay_kv::SiteRole;

use crate::{
    admission::{AdmissionPermit, cost::RequestCost},
    auth::{authorizer::Caller, rules::Access},
    context::RequestContext,
    error::DoorError,
    response::{Consistency, Freshness},
    service::Door,
};

impl Door {
    /// Admits a request: checks its permission, the memory account and its rates, and waits for its
    /// turn. Every read and write of the service starts with this.
    ///
    /// A read is not denied here, because its permission is only known after its read index. Until
    /// then, a read that seems to lack the permission is charged to its address and not to a user.
    ///
    /// # Errors
    /// [`DoorError::Overloaded`], or [`DoorError::Denied`] for a write. The refusal is recorded.
    pub async fn enter(
        &self,
        context: &RequestContext,
        (operation, access): (&'static str, Access<'_>),
        cost: RequestCost,
    ) -> Result<AdmissionPermit<'_>, DoorError> {
        let entered = self.pipeline().enter(context, access, cost).await;
        self.pipeline().note(operation, context, &entered);
        entered
    }

    /// Admits a read, waits until this node's store is as fresh as `consistency` requires, and then
    /// checks the permissions: only then does this node know every revocation that preceded the
    /// request.
    pub(crate) async fn enter_read(
        &self,
        context: &RequestContext,
        (operation, access): (&'static str, Access<'_>),
        consistency: Consistency,
    ) -> Result<(AdmissionPermit<'_>, Freshness), DoorError> {
        let cost =
            if consistency == Consistency::Stale { RequestCost::Local } else { RequestCost::Read };
        let permit = self.enter(context, (operation, access), cost).await?;
        let (pipeline, consensus) = (self.pipeline(), self.consensus());
        let freshness = match (consistency, context.stale_if_error) {
            (Consistency::Stale, _) => Freshness::Stale(consensus.staleness_across_sites()),
            // Only reads of keys may fall back: other responses cannot be marked as degraded.
            (Consistency::Linearizable, Some(staleness_max))
                if permit.may_fall_back && matches!(access, Access::Read(_)) =>
            {
                Box::pin(pipeline.fallback.catch_up(consensus, context, staleness_max)).await?
            }
            (Consistency::Linearizable, _) => {
                let key = if let Access::Read(range) = access { Some(&range.start) } else { None };
                consensus.read_index_for(key, context.deadline).await?;
                Freshness::Linearizable
            }
        };
        if freshness != Freshness::Linearizable {
            pipeline.authorizer.check_freshness()?;
        }
        if !self.is_still_permitted(&permit, access) {
            self.allow(context, operation, access).await?;
        }
        Ok((permit, freshness))
    }

    /// As [`Door::enter_read`], for an operation that is limited in another way while it runs.
    pub(crate) async fn catch_up(
        &self,
        context: &RequestContext,
        operation: (&'static str, Access<'_>),
        consistency: Consistency,
    ) -> Result<Freshness, DoorError> {
        let (_pass, freshness) = self.enter_read(context, operation, consistency).await?;
        self.at_this_site(context, freshness, std::future::ready(freshness)).await
    }

    /// Runs a read. A linearizable read is valid only if no other site has taken over. No read is
    /// served while a standby waits for the state of its primary.
    pub(crate) async fn at_this_site<T>(
        &self,
        context: &RequestContext,
        freshness: Freshness,
        read: impl Future<Output = T>,
    ) -> Result<T, DoorError> {
        let consensus = self.consensus();
        if freshness != Freshness::Linearizable
            && matches!(consensus.site().role, SiteRole::Standby | SiteRole::Closed(_))
        {
            return Ok(read.await);
        }
        let epoch = consensus.primary_epoch()?;
        let answer = read.await;
        if freshness == Freshness::Linearizable {
            consensus.confirm_read(epoch, context.deadline).await?;
        }
        Ok(answer)
    }

    /// Whether the permission check made at admission is still valid. The right to read keys
    /// depends on the permissions alone; other rights also depend on the keys of leases.
    fn is_still_permitted(&self, permit: &AdmissionPermit<'_>, access: Access<'_>) -> bool {
        let in_force = self.consensus().auth_in_force();
        match (&permit.caller, access) {
            (Some(Caller::User(rights)), Access::Read(_)) => rights.auth_revision == in_force,
            _ => in_force == 0,
        }
    }
}
