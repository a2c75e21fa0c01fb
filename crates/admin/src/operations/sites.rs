//! Changes the roles of a primary and its standby, and pauses automatic failover.

mod retries;

use std::time::Duration;

use mainstay_api::{ErrorCode, PairPlan, PauseRequest, SitePlan, SiteRequest};
pub use mainstay_disaster_recovery::RoleChange;
use mainstay_disaster_recovery::{RoleChangeError, RoleChangePlan, Sites};
use mainstay_world::{BoxFuture, whole_ms};

use self::retries::KeyedRoleChange;
use super::pair;
use crate::{node::Call, problem::Problem};

/// How long a pause lasts unless the request says it.
const PAUSE_DEFAULT: Duration = Duration::from_secs(60 * 60);

/// Changes the roles. `to` names the site that is to be the primary, and `force` overrules the witness.
/// Also returns whether an earlier copy of the request has made the change.
///
/// # Errors
/// The user is no administrator, or this site cannot make the change.
pub async fn change_roles(
    call: Call,
    order: RoleChange,
    to: Option<String>,
    force: bool,
) -> Result<(bool, SitePlan), Problem> {
    let dry_run = call.context.dry_run;
    let bad_request = |why| Err(Problem::bad_request(ErrorCode::BadRequest, why));
    let order = match (order, &to) {
        (_, None) => order,
        (_, Some(site)) if site.is_empty() => return bad_request("`to` is empty; name a site"),
        (RoleChange::Switchover | RoleChange::Failback, Some(_site)) => RoleChange::Switchover,
        (_, Some(_site)) => return bad_request("only a switchover or a failback takes `to`"),
    };
    let (order, operation) = match order {
        RoleChange::Failover if !force => (order, "failover"),
        RoleChange::Failover | RoleChange::ForcedFailover => {
            (RoleChange::ForcedFailover, "forced_failover")
        }
        _ if force => return bad_request("only a failover can be forced"),
        _planned => (order, "switchover"),
    };
    let operation = if dry_run { "site_dry_run" } else { operation };
    let target = to.as_ref().map(|site| format!(" to {site}")).unwrap_or_default();
    let audit = (operation, format!("{}{target}", name_of(order)));
    let keyed = KeyedRoleChange::of(&call.node.service, &call.context, order).await;
    let run = async |sites: &Sites| {
        if let Some(to) = &to
            && let Some(unchanged) = sites.plan_if_primary(to).await?
        {
            return Ok((false, unchanged));
        }
        match &keyed {
            Some(keyed) => keyed.run_once(sites, to.as_deref()).await,
            None => Ok((false, sites.order(order, to.as_deref(), dry_run).await?)),
        }
    };
    let (repeated, plan) = administer(&call, audit, |sites| Box::pin(run(sites))).await?;
    let RoleChangePlan { steps, kept_revision, loss_ms_max, overrides, duration, epoch } = plan;
    let duration_ms = whole_ms(duration);
    let plan =
        SitePlan { dry_run, steps, kept_revision, loss_ms_max, overrides, duration_ms, epoch };
    Ok((repeated, plan))
}

/// Takes back a change of roles that has not taken effect; with `force`, also a switchover that may have.
///
/// # Errors
/// As [`change_roles`].
pub async fn cancel(call: Call, force: bool) -> Result<PairPlan, Problem> {
    let order = if force { RoleChange::ForcedCancel } else { RoleChange::Cancel };
    let (audit, dry_run) = (("cancel_failover", name_of(order).to_owned()), call.context.dry_run);
    let plan = administer(&call, audit, |sites| sites.order(order, None, dry_run)).await?;
    Ok(pair::plan(plan.steps, dry_run))
}

/// Pauses automatic failover.
///
/// # Errors
/// As [`change_roles`].
pub async fn pause(call: Call, request: PauseRequest) -> Result<PairPlan, Problem> {
    set_pause(&call, Some(request.duration_ms.map_or(PAUSE_DEFAULT, Duration::from_millis))).await
}

/// Ends a pause of automatic failover.
///
/// # Errors
/// As [`change_roles`].
pub async fn resume(call: Call, request: SiteRequest) -> Result<PairPlan, Problem> {
    pair::refuse_force(request)?;
    set_pause(&call, None).await
}

async fn set_pause(call: &Call, duration: Option<Duration>) -> Result<PairPlan, Problem> {
    let audit = match duration.map(whole_ms) {
        Some(ms) => ("pause_failover", format!("pause automatic failover for {ms} ms")),
        None => ("resume_failover", "resume automatic failover".to_owned()),
    };
    let dry_run = call.context.dry_run;
    let steps = administer(call, audit, |sites| sites.pause(duration, dry_run)).await?;
    Ok(pair::plan(steps, dry_run))
}

/// The name of a role change in the audit log.
const fn name_of(change: RoleChange) -> &'static str {
    match change {
        RoleChange::Switchover => "switchover",
        RoleChange::Failback => "failback",
        RoleChange::Drill => "switchover drill",
        RoleChange::Failover => "failover",
        RoleChange::ForcedFailover => "forced failover",
        RoleChange::Cancel => "cancellation",
        RoleChange::ForcedCancel => "forced cancellation",
    }
}

/// Authorizes an order, runs it, and records its outcome in the audit log under an operation and a
/// subject.
async fn administer<'a, T>(
    call: &'a Call,
    (operation, subject): (&'static str, String),
    order: impl FnOnce(&'a Sites) -> BoxFuture<'a, Result<T, RoleChangeError>>,
) -> Result<T, Problem> {
    let ordering = async {
        let sites = call.node.sites.as_ref().ok_or_else(Problem::no_archive)?;
        order(sites).await.map_err(|error| match error {
            RoleChangeError::Unfinished(state) => Problem::outcome_unknown(state),
            error => {
                let title = "The roles stay as they are";
                Problem::conflict(ErrorCode::SiteOrderRefused, title, error.to_string())
            }
        })
    };
    call.audited(operation, subject, ordering).await
}
