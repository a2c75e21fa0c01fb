//! The limits by which nodes protect themselves, and the circuit breakers of their dependencies.
//!
//! They are not replicated, so they can be changed while the cluster is too overloaded to commit.

use std::collections::BTreeMap;

use http::{Method, StatusCode};
use mainstay_api::{
    CircuitBreaker, ErrorCode, MemberResults, Protection, ProtectionChange, TookEffect,
};
use mainstay_monitoring::{BreakerCommand, Dependency};
use mainstay_service::{ProtectionError, Service};
use tracing::info;

use crate::{
    members,
    node::{Call, Node},
    problem::Problem,
    report::measurements,
};

/// The limits of this node.
///
/// # Errors
/// The user is no administrator: the settings name users and prefixes.
pub async fn of_node(call: Call) -> Result<Protection, Problem> {
    call.admit_root("protection").await?;
    Ok(report(&call.node.service, call.node.service.protection().entries()))
}

/// The limits of all members.
///
/// # Errors
/// As [`of_node`].
pub async fn of_cluster(call: Call) -> Result<MemberResults<Protection>, Problem> {
    let authorized = call.admit_root("protection").await?;
    let all = members::all(&call.node, &authorized, members::patience(&call.context))?;
    Ok(members::forward_to_all(&all, Method::GET, "/v1/protection", &[]).await)
}

/// Changes limits of this node until its restart.
///
/// # Errors
/// The user is no administrator, or a setting is invalid.
pub async fn change_node(call: Call, change: ProtectionChange) -> Result<Protection, Problem> {
    let changing = async { apply(&call.node, &change, call.context.dry_run) };
    let settings = call.audited("change_protection", listed(&change).join(" "), changing).await?;
    Ok(report(&call.node.service, settings))
}

/// Changes limits of all members. Each records the change in its own audit log.
///
/// # Errors
/// As [`change_node`], or a member has not confirmed the change.
pub async fn change_cluster(
    call: Call,
    change: ProtectionChange,
) -> Result<MemberResults<Protection>, Problem> {
    let (Call { node, context }, authorized) = (&call, call.admit_root("change_protection").await?);
    apply(node, &change, true)?;
    let body = serde_json::to_vec(&change).expect("its keys are strings");
    let path = format!("/v1/protection?dry_run={}", context.dry_run);
    let all = members::all(node, &authorized, members::patience(context))?;
    let results = members::forward_to_all(&all, Method::PUT, &path, &body).await;
    if results.errors.is_empty() {
        return Ok(results);
    }
    let failed = results.errors.keys().cloned().collect::<Vec<_>>().join(", ");
    let detail =
        format!("only the members in nodes have confirmed the change; retry it for {failed}");
    let took_effect = match (context.dry_run, results.nodes.is_empty()) {
        (true, _) => TookEffect::No,
        (false, true) => TookEffect::Unknown,
        (false, false) => TookEffect::Yes,
    };
    let problem = Problem::unavailable(ErrorCode::MemberUnreachable, "").with_members(&results);
    Err(problem.of_all_steps(took_effect, detail))
}

/// Closes the circuit breaker `name`, or holds it in a state until the next reset or restart.
///
/// # Errors
/// The user is no administrator, or there is no such breaker.
pub async fn reset_breaker(
    call: Call,
    name: &str,
    command: BreakerCommand,
) -> Result<CircuitBreaker, Problem> {
    call.admit_root("reset_breaker").await?;
    let reliability = &call.node.reliability;
    let Some(dependency) = reliability.dependencies().find(|it| it.name() == name) else {
        let names: Vec<_> = reliability.dependencies().map(Dependency::name).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let detail = format!("this node has no circuit breaker of that name; it has {names}");
        let title = "No such circuit breaker";
        return Err(Problem::new(StatusCode::NOT_FOUND, ErrorCode::BreakerNotFound, title, detail));
    };
    let held = match command {
        BreakerCommand::Reset => "",
        BreakerCommand::ForceOpen => ", held open",
        BreakerCommand::ForceClosed => ", held closed",
    };
    let switching = async {
        if !call.context.dry_run {
            dependency.switch(command);
        }
        Ok(dependency.report())
    };
    call.audited("reset_breaker", format!("{name}{held}"), switching).await
}

/// Returns all settings after the change.
fn apply(
    node: &Node,
    change: &ProtectionChange,
    dry_run: bool,
) -> Result<BTreeMap<String, String>, Problem> {
    let invalid =
        |why: ProtectionError| Problem::bad_request(ErrorCode::BadSetting, why.to_string());
    let _alone = node.changing_protection.lock();
    let mut protection = node.service.protection();
    for (key, value) in &change.settings {
        protection.set(key, value).map_err(invalid)?;
    }
    protection.check().map_err(invalid)?;
    let settings = protection.entries();
    if !dry_run {
        node.service.set_protection(protection).map_err(invalid)?;
        let settings = listed(change).join(",");
        info!(settings, "the limits of this node are changed until its restart");
    }
    Ok(settings)
}

fn listed(change: &ProtectionChange) -> Vec<String> {
    change.settings.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

fn report(service: &Service, settings: BTreeMap<String, String>) -> Protection {
    Protection { settings, limits: measurements::limits(&service.load()) }
}
