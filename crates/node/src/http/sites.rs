//! `/v1/dr...`: the state of the site, and changes of its role.

use http::StatusCode;
use mainstay_api::{SitePlan, SiteRequest};
use mainstay_disaster_recovery::{Order, OrderError, Plan};
use mainstay_service::Access;
use mainstay_world::{Instant, whole_ms};

use crate::{
    http::{
        answer,
        backup::no_archive,
        context,
        front::{Answered, Asked, SMALL_BODY_BYTES_MAX, SharedFront},
        json,
        problem::Problem,
        query::Query,
    },
    sites::status,
};

/// `GET /v1/dr`.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    front.door.require(&context, "site_status", Access::Status).await?;
    Query::parse(request.uri().query(), &[])?;
    let sites = front.sites.as_ref().ok_or_else(no_archive)?;
    Ok(answer::json(front.stamp.now(), &status::of(sites)))
}

/// `POST /v1/dr/switchover`, `failover`, `failback` and `drill`.
pub(crate) async fn order(front: SharedFront, mut request: Asked, order: Order) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    let SiteRequest { dry_run, force } = json::parse(&body)?;
    let (order, operation) = match order {
        Order::Failover if !force => (order, "failover"),
        Order::Failover | Order::ForcedFailover => (Order::ForcedFailover, "forced_failover"),
        _ if force => {
            return Err(Problem::bad_request("bad_request", "only a failover can be forced"));
        }
        Order::Switchover | Order::Failback | Order::Drill => (order, "switchover"),
    };
    front.door.administer(&context, if dry_run { "site_dry_run" } else { operation }).await?;
    let sites = front.sites.as_ref().ok_or_else(no_archive)?;
    let mut plan = sites.plan(order).await.map_err(problem)?;
    if !dry_run {
        let started = Instant::now();
        sites.carry_out(&plan).await.map_err(problem)?;
        plan.duration = started.elapsed();
    }
    let Plan { steps, kept_revision, loss_ms_max, overrides, duration, epoch, .. } = plan;
    let duration_ms = whole_ms(duration);
    let plan =
        SitePlan { dry_run, steps, kept_revision, loss_ms_max, overrides, duration_ms, epoch };
    Ok(answer::json(front.stamp.now(), &plan))
}

fn problem(error: OrderError) -> Problem {
    match error {
        OrderError::Unfinished => Problem::outcome_unknown(error.to_string()),
        _ => Problem::new(
            StatusCode::CONFLICT,
            "site_order_refused",
            "The roles stay as they are",
            error.to_string(),
        ),
    }
}
