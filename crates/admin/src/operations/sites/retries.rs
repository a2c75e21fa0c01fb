//! Recognises the retry of a role change at any node of either site.
//!
//! A switchover that is retried at the new primary would otherwise switch back. So a command with an
//! idempotency key marks the epoch that it leads to, in the store that both sites share. Only a
//! primary can write that mark: a planned change writes it before it begins, and a failover after it
//! has finished.

use std::time::Duration;

use mainstay_disaster_recovery::{RoleChange, RoleChangeError, RoleChangePlan, Sites};
use mainstay_kv::{Site, SiteEvent, SiteEventKind};
use mainstay_service::{RequestContext, RequestId, Service};

/// A role change that has an idempotency key or a session number.
pub(super) struct KeyedRoleChange<'a> {
    service: &'a Service,
    context: &'a RequestContext,
    change: RoleChange,
    id: RequestId,
}

impl<'a> KeyedRoleChange<'a> {
    /// `None` if a retry of the request cannot be recognised.
    pub(super) async fn of(
        service: &'a Service,
        context: &'a RequestContext,
        change: RoleChange,
    ) -> Option<Self> {
        let id = service.command_id(context, &("role change", stored_name(change))).await?;
        Some(Self { service, context, change, id })
    }

    /// Changes the roles, unless an earlier copy of the request has done so; returns whether one has.
    pub(super) async fn run_once(
        &self,
        sites: &Sites,
        to: Option<&str>,
    ) -> Result<(bool, RoleChangePlan), RoleChangeError> {
        // The check can take seconds, which most retries need not wait for.
        if let Some(plan) = self.earlier_result(sites)? {
            return Ok((true, plan));
        }
        let checked = sites.check(self.change, to).await;
        // Only now does this node have every mark that is older than the state that was checked.
        if let Some(plan) = self.earlier_result(sites)? {
            return Ok((true, plan));
        }
        let checked = checked?;
        let epoch = checked.plan.epoch;
        let (marked, mut plan);
        if is_failover(self.change) {
            plan = checked.carry_out().await?;
            marked = self.service.add_mark(self.context, self.id, epoch).await;
        } else {
            marked = self.service.add_mark(self.context, self.id, epoch).await;
            plan = checked.carry_out().await?;
        }
        // A store that rejects writes must not prevent a role change, so this is only reported.
        plan.steps.extend(marked.err().map(|error| {
            format!(
                "a retry may run again, because the idempotency key could not be stored: {error}"
            )
        }));
        Ok((false, plan))
    }

    fn earlier_result(&self, sites: &Sites) -> Result<Option<RoleChangePlan>, RoleChangeError> {
        let Some(epoch) = self.service.last_mark(self.context, self.id) else { return Ok(None) };
        result_of_mark(self.change, epoch, &sites.replica().site())
    }
}

/// What has become of a `change` that has marked `epoch`; `None` if it can be tried again.
///
/// # Errors
/// If the roles have changed since it began, and not yet, or not at all, as it asked.
fn result_of_mark(
    change: RoleChange,
    epoch: u64,
    site: &Site,
) -> Result<Option<RoleChangePlan>, RoleChangeError> {
    let event = site.history.iter().rfind(|event| event.epoch == epoch && records(change, event));
    // The mark of a planned change does not say whether that change has finished.
    if event.is_some() || is_failover(change) {
        return Ok(Some(RoleChangePlan {
            steps: vec![
                "an earlier request with this idempotency key has changed the roles".into(),
            ],
            kept_revision: event.map_or(0, |event| event.revision),
            loss_ms_max: (!is_failover(change)).then_some(0),
            overrides: None,
            duration: Duration::from_millis(event.and_then(|event| event.rto_ms).unwrap_or(0)),
            epoch,
        }));
    }
    // A drill takes two epochs: there and back.
    let began_in = epoch.saturating_sub(if change == RoleChange::Drill { 2 } else { 1 });
    if site.chain.epoch <= began_in {
        return Ok(None);
    }
    Err(RoleChangeError::Refused(
        "an earlier request with this idempotency key has begun a role change, which is still under \
         way or has ended differently; see mainstay dr history, and use a new key for another change"
            .to_owned(),
    ))
}

const fn is_failover(change: RoleChange) -> bool {
    matches!(change, RoleChange::Failover | RoleChange::ForcedFailover)
}

/// Whether this kind of `change` records `event` at one of the sites.
const fn records(change: RoleChange, event: &SiteEvent) -> bool {
    use SiteEventKind::{Failover, HandedOver, Switchover, SwitchoverDrill};
    match event.kind {
        Failover => is_failover(change),
        Switchover | SwitchoverDrill | HandedOver => !is_failover(change),
        _ => false,
    }
}

/// The name from which the key of a mark is derived. It must be the same in every version.
const fn stored_name(change: RoleChange) -> &'static str {
    match change {
        RoleChange::Switchover => "switchover",
        RoleChange::Failback => "failback",
        RoleChange::Drill => "drill",
        RoleChange::Failover => "failover",
        RoleChange::ForcedFailover => "forced failover",
        RoleChange::Cancel => "cancel",
        RoleChange::ForcedCancel => "forced cancel",
    }
}

#[cfg(test)]
mod tests {
    use mainstay_kv::Chain;

    use super::*;

    /// What a retry of `change`, which has marked epoch 5, gets at a site in `epoch` that it has
    /// entered with the event `kind`.
    fn retry(change: RoleChange, epoch: u64, kind: SiteEventKind) -> &'static str {
        let detail = String::new();
        let event =
            SiteEvent { wall_ms: 0, kind, epoch, revision: 1, rto_ms: None, rpo_ms: None, detail };
        let chain = Chain { epoch, ..Chain::default() };
        match result_of_mark(change, 5, &Site { chain, history: vec![event], ..Site::default() }) {
            Ok(None) => "runs again",
            Ok(Some(_plan)) => "repeated",
            Err(_refused) => "rejected",
        }
    }

    #[test]
    fn a_marked_change_runs_again_only_while_the_roles_are_as_it_found_them() {
        use RoleChange::{Drill, ForcedFailover, Switchover};
        use SiteEventKind as Event;

        assert_eq!(retry(Switchover, 4, Event::SwitchoverAbandoned), "runs again");
        assert_eq!(retry(Switchover, 5, Event::Switchover), "repeated");
        assert_eq!(retry(Switchover, 5, Event::HandedOver), "repeated");
        assert_eq!(retry(Switchover, 5, Event::Failover), "rejected");
        assert_eq!(retry(Drill, 3, Event::SwitchoverAbandoned), "runs again");
        assert_eq!(retry(Drill, 4, Event::SwitchoverDrill), "rejected");
        assert_eq!(retry(Drill, 5, Event::Switchover), "repeated");
        assert_eq!(retry(ForcedFailover, 5, Event::Fill), "repeated");
    }
}
