//! Recognises the retry of a role change at any node of either site.
//!
//! A switchover that is retried at the new primary would otherwise switch back. So a command with an
//! idempotency key marks the epoch that it leads to, in the store that both sites share. Only a
//! primary can write that mark: a planned change writes it before it begins, and a failover after it
//! has finished.

use mainstay_api::SitePlan;
use mainstay_disaster_recovery::{RoleChange, Sites};
use mainstay_kv::{SiteEvent, SiteEventKind};
use mainstay_service::{RequestContext, RequestId, Service};

/// A role change that has an idempotency key or a session number.
pub(super) struct KeyedRoleChange<'a> {
    service: &'a Service,
    sites: &'a Sites,
    context: &'a RequestContext,
    change: RoleChange,
    id: RequestId,
}

impl<'a> KeyedRoleChange<'a> {
    /// `None` if a retry of the request cannot be recognised.
    pub(super) async fn of(
        service: &'a Service,
        sites: Option<&'a Sites>,
        context: &'a RequestContext,
        change: RoleChange,
    ) -> Option<Self> {
        let id = service.command_id(context, &("role change", format!("{change:?}"))).await?;
        Some(Self { service, sites: sites?, context, change, id })
    }

    /// The response for a retry, if an earlier copy of the request has changed the roles.
    pub(super) async fn earlier_result(&self) -> Option<SitePlan> {
        let epoch = self.service.marks(self.context, self.id).await.pop()?;
        let site = self.sites.consensus().site();
        let event = site.history.iter().rfind(|event| event.epoch == epoch && self.leads_to(event));
        // The mark of a planned change does not say whether that change has finished.
        (event.is_some() || self.is_failover()).then(|| SitePlan {
            dry_run: false,
            steps: vec![
                "an earlier request with this idempotency key has changed the roles".into(),
            ],
            kept_revision: event.map_or(0, |event| event.revision),
            loss_ms_max: (!self.is_failover()).then_some(0),
            overrides: None,
            duration_ms: event.and_then(|event| event.rto_ms).unwrap_or_default(),
            epoch,
        })
    }

    /// Marks a planned change that is about to begin, with the epoch that its dry run gives.
    pub(super) async fn begin(&self) {
        if !self.is_failover()
            && let Ok(plan) = self.sites.order(self.change, true).await
        {
            self.service.add_mark(self.context, self.id, plan.epoch).await;
        }
    }

    /// Marks a failover that has led to `epoch`.
    pub(super) async fn finish(&self, epoch: u64) {
        if self.is_failover() {
            self.service.add_mark(self.context, self.id, epoch).await;
        }
    }

    const fn is_failover(&self) -> bool {
        matches!(self.change, RoleChange::Failover | RoleChange::ForcedFailover)
    }

    /// Whether this kind of change records `event` at one of the sites.
    fn leads_to(&self, event: &SiteEvent) -> bool {
        use SiteEventKind::{Failover, HandedOver, Switchover, SwitchoverDrill};
        match event.kind {
            Failover => self.is_failover(),
            Switchover | SwitchoverDrill | HandedOver => !self.is_failover(),
            _ => false,
        }
    }
}
