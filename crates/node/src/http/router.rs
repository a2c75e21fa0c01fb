//! The axum router for all routes except those of single keys.

use std::sync::Arc;

use axum::{
    Router,
    response::Response as Routed,
    routing::{MethodRouter, delete, get, post, put},
};
use http::{HeaderValue, Method, Response, StatusCode, header::ALLOW};
use mainstay_disaster_recovery::Order;
use mainstay_world::BoxFuture;

use crate::{
    console,
    http::{
        auth, autopilot, backup,
        body::Body,
        capacity, cluster, compaction, detector, drills,
        front::{Answered, Asked, Front, SharedFront},
        health, import, key_use, leader, leases, listing, members, metrics_page, node, openapi,
        problem::Problem,
        protection, reliability,
        route::Route,
        saved_state, sites, txn, watches,
    },
};

/// Creates the methods of a route; called twice, for the path with and without a trailing slash.
type Methods = fn() -> MethodRouter<SharedFront>;

/// The router of a front.
pub(crate) fn router(front: &Arc<Front>) -> Router {
    let about_the_node: [(&str, Methods); 6] = [
        ("/health", || get(via(health::health))),
        ("/health/live", || get(via(health::live))),
        ("/health/ready", || get(via(health::ready))),
        ("/livez", || get(via(health::live))),
        ("/readyz", || get(via(health::ready))),
        ("/version", || get(via(health::version))),
    ];
    let order = |order| post(via(move |front, request| sites::order(front, request, order)));
    let mut router = Router::new()
        .route("/", get(via(console::page)))
        .route("/console/{file}", get(via(console::file)).post(via(console::post)))
        .route("/v1/kv", get(via(listing::get)))
        .route("/v1/key-use", get(via(key_use::get)))
        .route("/v1/txn", post(via(txn::post)))
        .route("/v1/compact", post(via(compaction::post)))
        .route("/v1/watch", get(via(watches::get)))
        .route("/v1/leases", get(via(leases::list)).post(via(leases::grant)))
        .route("/v1/leases/{id}", get(via(leases::get)).merge(delete(via(leases::revoke))))
        .route("/v1/leases/{id}/keep-alive", post(via(leases::keep_alive)))
        .route("/v1/sessions", post(via(leases::open_session)))
        .route("/v1/cluster", get(via(cluster::get)))
        .route("/v1/cluster/settings", put(via(cluster::put_settings)))
        .route("/v1/cluster/import", get(via(import::get)).post(via(import::post)))
        .route("/v1/cluster/snapshot", post(via(cluster::take_snapshot)))
        .route("/v1/cluster/leader", post(via(leader::transfer)))
        .route("/v1/cluster/autopilot", get(via(autopilot::get)))
        .route("/v1/cluster/members", post(via(members::add)))
        .route("/v1/cluster/members/{id}", delete(via(members::remove)))
        .route("/v1/cluster/members/{id}/promote", post(via(members::promote)))
        .route("/v1/auth", get(via(auth::status)).post(via(auth::change)))
        .route("/v1/auth/login", post(via(auth::log_in)))
        .route("/v1/auth/users", get(via(auth::users)))
        .route("/v1/auth/users/{name}", get(via(auth::get_user)))
        .route("/v1/auth/roles", get(via(auth::roles)))
        .route("/v1/auth/roles/{name}", get(via(auth::get_role)))
        .route("/v1/failure-detector", get(via(detector::get)))
        .route("/v1/node", get(via(node::get)))
        .route("/v1/capacity", get(via(capacity::get)))
        .route("/v1/protection", get(via(protection::get)).put(via(protection::put)))
        .route("/reliability", get(via(reliability::get)))
        .route("/reliability/circuit-breaker/{name}/reset", post(via(reliability::reset)))
        .route("/v1/snapshot", get(via(saved_state::get)))
        .route("/v1/backup/drills", get(via(drills::get)).post(via(drills::start)))
        .route("/v1/dr", get(via(sites::get)))
        .route("/v1/dr/switchover", order(Order::Switchover))
        .route("/v1/dr/failover", order(Order::Failover))
        .route("/v1/dr/failback", order(Order::Failback))
        .route("/v1/dr/drill", order(Order::Drill))
        .route("/v1/backup", get(via(backup::get)))
        .route("/v1/backup/base", post(via(backup::archive_base)))
        .route("/livez/{check}", get(via(health::live_check)))
        .route("/readyz/{check}", get(via(health::ready_check)))
        .route("/metrics", get(via(metrics_page::get)))
        .route("/openapi.json", get(via(openapi::get)));
    for (path, methods) in about_the_node {
        router = router.route(path, methods()).route(&format!("{path}/"), methods());
    }
    router
        .fallback(via(unknown_route))
        .method_not_allowed_fallback(via(other_method))
        .with_state(Arc::clone(front))
}

type Handler = dyn Fn(SharedFront, Asked) -> BoxFuture<'static, Answered> + Send + Sync;

/// A handler for axum. All routes have this one type, so axum's generic code is compiled once.
#[derive(Clone)]
struct Via(Arc<Handler>);

fn via<F>(handler: impl Fn(SharedFront, Asked) -> F + Send + Sync + 'static) -> Via
where
    F: Future<Output = Answered> + Send + 'static,
{
    Via(Arc::new(move |front, request| Box::pin(handler(front, request))))
}

impl axum::handler::Handler<(), SharedFront> for Via {
    type Future = BoxFuture<'static, Routed>;

    fn call(self, request: Asked, front: SharedFront) -> Self::Future {
        Box::pin(async move {
            let response = match (self.0)(Arc::clone(&front), request).await {
                Ok(response) => response,
                Err(problem) => problem.respond(front.stamp.now()),
            };
            response.map(axum::body::Body::new)
        })
    }
}

async fn unknown_route(_front: SharedFront, request: Asked) -> Answered {
    Err(Problem::unknown_route(request.uri().path()))
}

/// Answers `OPTIONS`, which every route has, and refuses other methods.
async fn other_method(front: SharedFront, request: Asked) -> Answered {
    let methods = Route::of(request.uri().path()).methods();
    if request.method() != Method::OPTIONS {
        return Err(Problem::method_not_allowed(request.method().as_str(), methods));
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    *response.headers_mut() = front.stamp.now();
    if let Some(methods) = methods {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    }
    Ok(response)
}
