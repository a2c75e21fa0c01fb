//! The routes about the node and its cluster.

use std::sync::Arc;

use http::Method;
use mainstay_disaster_recovery::Order;

use crate::{
    console::{self, Console},
    router::Router,
    routes::admin::{
        auth, autopilot, backup, capacity, cluster, detector, drills, key_use, leader, members,
        node, openapi, protection, reliability, saved_state, sites,
    },
    routes::health::{self, metrics_page},
    running_node::RunningNode,
};

/// The router with these routes; the server adds those of the store.
pub fn router(state: &Arc<RunningNode>, console: &Arc<Console>) -> Router {
    let order = |order| move |state, request| sites::order(state, request, order);
    let mut router = Router::default();
    router
        .with(console)
        .on(Method::GET, "/", console::page)
        .on(Method::GET, "/console/{file}", console::file)
        .on(Method::POST, "/console/{file}", console::post);
    router
        .with(state)
        .on(Method::GET, "/v1/key-use", key_use::get)
        .on(Method::GET, "/v1/cluster", cluster::get)
        .on(Method::PUT, "/v1/cluster/settings", cluster::put_settings)
        .on(Method::POST, "/v1/cluster/snapshot", cluster::take_snapshot)
        .on(Method::POST, "/v1/cluster/leader", leader::transfer)
        .on(Method::GET, "/v1/cluster/autopilot", autopilot::get)
        .on(Method::POST, "/v1/cluster/members", members::add)
        .on(Method::DELETE, "/v1/cluster/members/{id}", members::remove)
        .on(Method::POST, "/v1/cluster/members/{id}/promote", members::promote)
        .on(Method::GET, "/v1/auth", auth::status)
        .on(Method::POST, "/v1/auth", auth::change)
        .on(Method::POST, "/v1/auth/login", auth::log_in)
        .on(Method::GET, "/v1/auth/users", auth::users)
        .on(Method::GET, "/v1/auth/users/{name}", auth::get_user)
        .on(Method::GET, "/v1/auth/roles", auth::roles)
        .on(Method::GET, "/v1/auth/roles/{name}", auth::get_role)
        .on(Method::GET, "/v1/failure-detector", detector::get)
        .on(Method::GET, "/v1/node", node::get)
        .on(Method::GET, "/v1/capacity", capacity::get)
        .on(Method::GET, "/v1/protection", protection::get)
        .on(Method::PUT, "/v1/protection", protection::put)
        .on(Method::GET, "/reliability", reliability::get)
        .on(Method::POST, "/reliability/circuit-breaker/{name}/reset", reliability::reset)
        .on(Method::GET, "/v1/snapshot", saved_state::get)
        .on(Method::GET, "/v1/backup/drills", drills::get)
        .on(Method::POST, "/v1/backup/drills", drills::start)
        .on(Method::GET, "/v1/dr", sites::get)
        .on(Method::POST, "/v1/dr/switchover", order(Order::Switchover))
        .on(Method::POST, "/v1/dr/failover", order(Order::Failover))
        .on(Method::POST, "/v1/dr/failback", order(Order::Failback))
        .on(Method::POST, "/v1/dr/drill", order(Order::Drill))
        .on(Method::GET, "/v1/backup", backup::get)
        .on(Method::POST, "/v1/backup/base", backup::archive_base)
        .on(Method::GET, "/livez/{check}", health::live_check)
        .on(Method::GET, "/readyz/{check}", health::ready_check)
        .on(Method::GET, "/metrics", metrics_page::get)
        .on(Method::GET, "/openapi.json", openapi::get);
    // Probes are also answered with a trailing slash.
    for end in ["", "/"] {
        router
            .with(state)
            .on(Method::GET, &format!("/health{end}"), health::health)
            .on(Method::GET, &format!("/health/live{end}"), health::live)
            .on(Method::GET, &format!("/health/ready{end}"), health::ready)
            .on(Method::GET, &format!("/livez{end}"), health::live)
            .on(Method::GET, &format!("/readyz{end}"), health::ready)
            .on(Method::GET, &format!("/version{end}"), health::version);
    }
    router
}
