//! The parameters of the routes about the limits, circuit breakers and refusals of a node.

use std::collections::BTreeMap;

use mainstay_admin::{operations::protection, report::parts};
use mainstay_api::{CircuitBreaker, Protection, ProtectionChange, Refusals};
use mainstay_monitoring::BreakerCommand;
use mainstay_service::RefusalQuery;
use serde::Deserialize;
use serde_json::Value;

use crate::request::{Admin, Json, JsonResult, NoQuery, Path, Query, query::BoundedNumber};

/// A change of protection settings.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ProtectionChange"))]
#[serde(default, deny_unknown_fields)]
pub(super) struct ProtectionBody {
    /// The settings to change; the value `default` resets one.
    #[cfg_attr(test, schemars(extend("additionalProperties" = {"type": ["string", "integer"]})))]
    settings: BTreeMap<String, Value>,
    /// Ignored, so that a response can be sent back.
    #[serde(rename = "limits")]
    _limits: Value,
    /// Ignored, likewise.
    #[serde(rename = "stored")]
    _stored: Value,
}

/// The settings with their values as text.
impl From<ProtectionBody> for ProtectionChange {
    fn from(body: ProtectionBody) -> Self {
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let settings = body.settings.into_iter().map(|(key, to)| (key, text(to)));
        Self { settings: settings.collect() }
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct BreakerPath {
    /// The name of a circuit breaker.
    name: String,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct BreakerResetQuery {
    /// The state that the breaker keeps until the next reset or restart.
    hold: Option<ForcedBreakerState>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum ForcedBreakerState {
    Open,
    Closed,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct RefusalsQuery {
    /// The earliest time, in milliseconds since 1970.
    since_ms: Option<u64>,
    /// The latest time, in milliseconds since 1970.
    until_ms: Option<u64>,
    /// Only the requests of this user.
    user: Option<String>,
    /// How many of the newest that match to list.
    limit: BoundedNumber<0, 10_000, 20>,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct ProtectionQuery {
    /// The cluster has stored these settings, so the node gives up the values that it has of its
    /// own.
    follow: bool,
}

pub(super) async fn change_protection(
    Admin(call): Admin,
    Query(query): Query<ProtectionQuery>,
    Json(body): Json<ProtectionBody>,
) -> JsonResult<Protection> {
    Ok(Json(protection::change_node(call, body.into(), query.follow).await?))
}

pub(super) async fn store_protection(
    Admin(call): Admin,
    _: NoQuery,
    Json(body): Json<ProtectionBody>,
) -> JsonResult<Protection> {
    Ok(Json(protection::store_only(call, body.into()).await?))
}

pub(super) async fn reset_breaker(
    Admin(call): Admin,
    Query(query): Query<BreakerResetQuery>,
    Path(path): Path<BreakerPath>,
) -> JsonResult<CircuitBreaker> {
    let command = match query.hold {
        None => BreakerCommand::Reset,
        Some(ForcedBreakerState::Open) => BreakerCommand::ForceOpen,
        Some(ForcedBreakerState::Closed) => BreakerCommand::ForceClosed,
    };
    Ok(Json(protection::reset_breaker(call, &path.name, command).await?))
}

pub(super) async fn refusals(
    Admin(call): Admin,
    Query(query): Query<RefusalsQuery>,
) -> JsonResult<Refusals> {
    let query = RefusalQuery {
        wall_ms: query.since_ms.unwrap_or(0)..=query.until_ms.unwrap_or(u64::MAX),
        principal: query.user,
        limit: query.limit.0 as usize,
    };
    Ok(Json(parts::refusals(call, query).await?))
}
