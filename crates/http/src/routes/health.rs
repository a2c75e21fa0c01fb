//! Health, readiness, liveness and version, for probes and operators.
//!
//! *Live* means that the process responds. It does not need a quorum, so that no supervisor
//! restarts a node because of others. *Ready* means that the node should get traffic. *Health* says
//! what works: everything, only reads, or nothing.
//!
//! The paths and names of checks of etcd's probes work, too.

pub(super) mod metrics_page;

use axum::{
    extract::{FromRequestParts, State},
    response::{IntoResponse, Response},
};
use http::{StatusCode, Uri, header::CONTENT_TYPE, request::Parts};
use mainstay_admin::report;
use mainstay_api::{OPENAPI, Version};
use mainstay_diagnosis::FactKind;
use mainstay_etcd::{ETCD_VERSION, STORAGE_VERSION};
use mainstay_monitoring::VERSION;
use serde::Deserialize;

use crate::{
    request::{Json, NoQuery, Path},
    response::{
        TextResponse,
        problem::{ErrorResponse, unknown_route},
    },
    router::{ApiRouter, get, probe},
    state::SharedState,
};

pub(super) fn routes() -> ApiRouter {
    let (is_live, is_ready) =
        ("Whether the process responds", "Whether this node should get traffic");
    ApiRouter::default()
        .route(
            "/health",
            [probe(health, "health", "Reports this node's health, with the result of each check")],
        )
        .route("/health/live", [probe(live, "live", is_live)])
        .route("/health/ready", [probe(ready, "ready", is_ready)])
        .route("/livez", [probe(live, "livez", is_live)])
        .route(
            "/livez/{check}",
            [probe(
                live_check,
                "livezCheck",
                "The same as /livez, for probes that name one of etcd's checks",
            )],
        )
        .route("/readyz", [probe(ready, "readyz", is_ready)])
        .route(
            "/readyz/{check}",
            [probe(ready_check, "readyzCheck", "Whether one named readiness check passes")],
        )
        .route(
            "/version",
            [get(version, "version", "The versions of Mainstay and of its etcd API")],
        )
        .route("/metrics", [get(metrics_page::get, "metrics", "Metrics for Prometheus")])
        .route(
            "/openapi.json",
            [get(
                async |_: NoQuery| OpenApiDocument,
                "openapi",
                "The OpenAPI description of all routes",
            )],
        )
}

/// The query of a probe. It is never refused, because a supervisor might restart a healthy node.
#[derive(Default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct ProbeQuery {
    /// Checks to leave out, separated by commas, by their names here or in etcd.
    exclude: String,
    /// Lists all checks; /health always does.
    verbose: bool,
    /// Leaves the check for a leader out of /health.
    serializable: bool,
    /// Adds a check to /readyz and /health/ready: that the node votes and has caught up.
    voter: bool,
}

impl<S: Sync> FromRequestParts<S> for ProbeQuery {
    type Rejection = !;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, !> {
        let parameters = axum::extract::Query::<Vec<(String, String)>>::try_from_uri(&head.uri);
        let mut query = Self::default();
        for (name, value) in parameters.unwrap_or_default().0 {
            match name.as_str() {
                "exclude" => query.exclude.extend([",", &value]),
                "verbose" => query.verbose = true,
                "serializable" => query.serializable = value == "true",
                "voter" => query.voter = value != "false",
                _unknown => {}
            }
        }
        Ok(query)
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct HealthCheckPath {
    /// The name of a check, or etcd's name of it.
    check: String,
}

/// The OpenAPI document as a response.
pub(super) struct OpenApiDocument;

impl IntoResponse for OpenApiDocument {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], OPENAPI).into_response()
    }
}

const fn status_code(passes: bool) -> StatusCode {
    if passes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

async fn health(
    State(state): State<SharedState>,
    query: ProbeQuery,
) -> (StatusCode, Json<mainstay_api::Health>) {
    // As in etcd, `serializable` asks for reads without a quorum.
    let without = query.exclude.split(',').chain(query.serializable.then_some("leader"));
    let health = report::health(&state.node).without(without);
    let passes = if state.replaces_etcd { health.passes_as_etcd() } else { health.serves() };
    (status_code(passes), Json(health.report()))
}

async fn live(_: ProbeQuery) -> TextResponse {
    TextResponse("ok\n".to_owned())
}

/// etcd has a single check here, which a responding process passes.
async fn live_check(
    Path(HealthCheckPath { check }): Path<HealthCheckPath>,
    query: ProbeQuery,
    uri: Uri,
) -> Result<TextResponse, ErrorResponse> {
    if check != "serializable_read" {
        return Err(unknown_route(uri.path()).into());
    }
    Ok(TextResponse(if query.verbose { format!("[+]{check} ok\nok\n") } else { "ok\n".to_owned() }))
}

async fn ready(State(state): State<SharedState>, query: ProbeQuery) -> (StatusCode, TextResponse) {
    let mut health = report::health(&state.node).without(query.exclude.split(','));
    if query.voter {
        // An empty standby carries its quorum, too. If it failed here, a rolling update that
        // corrects the options of its archive would stall at the first node.
        health = health.without(FactKind::StandbyEmpty.check().into_iter());
        health = health.with_voter_check(state.service.check_votes_and_has_caught_up().await);
    }
    (status_code(health.is_ready()), TextResponse(health.readiness(query.verbose)))
}

async fn ready_check(
    State(state): State<SharedState>,
    Path(HealthCheckPath { check }): Path<HealthCheckPath>,
    query: ProbeQuery,
    uri: Uri,
) -> Result<(StatusCode, TextResponse), ErrorResponse> {
    let result = report::health(&state.node).check(&check, query.verbose);
    let (passes, text) = result.ok_or_else(|| unknown_route(uri.path()))?;
    Ok((status_code(passes), TextResponse(text)))
}

async fn version(_: NoQuery) -> Json<Version> {
    Json(Version {
        mainstay: VERSION.to_owned(),
        etcdserver: ETCD_VERSION.to_owned(),
        etcdcluster: STORAGE_VERSION.to_owned(),
        storage: STORAGE_VERSION.to_owned(),
    })
}
