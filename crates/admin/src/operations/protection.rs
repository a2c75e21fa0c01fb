//! The limits by which nodes protect themselves, and the circuit breakers of their dependencies.
//!
//! The cluster stores the settings that concern clients. Each node can also be changed by itself,
//! so that works while the cluster cannot commit.

use std::{collections::BTreeMap, net::IpAddr};

use http::{Method, StatusCode};
use mainstay_api::{
    CircuitBreaker, ErrorCode, MemberResults, Protection, ProtectionChange, TookEffect,
};
use mainstay_kv::{AuthCommand, Origin};
use mainstay_monitoring::{BreakerCommand, Dependency};
use mainstay_service::{Protection as Settings, ProtectionError, RequestContext, Service};
use mainstay_world::Instant;
use tracing::info;

use crate::{
    members,
    node::{Call, Node},
    problem::Problem,
    report::measurements,
};

/// Whether the setting `key` describes a machine, and so is never stored in the cluster.
#[must_use]
pub fn is_of_node(key: &str) -> bool {
    Settings::is_of_node(key)
}

/// The limits of this node.
///
/// # Errors
/// The user is no administrator: the settings name users and prefixes.
pub async fn of_node(call: Call) -> Result<Protection, Problem> {
    call.admit_root("protection").await?;
    Ok(report(&call.node.service, call.node.service.protection()))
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

/// Changes limits of this node until its restart. If they `are_stored` in the cluster already, the
/// node only gives up the values that it has of its own.
///
/// # Errors
/// The user is no administrator, or a setting is invalid.
pub async fn change_node(
    call: Call,
    change: ProtectionChange,
    are_stored: bool,
) -> Result<Protection, Problem> {
    let changing = async {
        if are_stored {
            call.node.service.catch_up(&call.context).await?;
        }
        check_users(&call, &change).await?;
        let settings = apply(&call.node, &change, are_stored, call.context.dry_run)?;
        if !call.context.dry_run {
            info!(
                settings = listed(&change).join(","),
                are_stored, "the limits of this node are changed"
            );
        }
        Ok(settings)
    };
    let settings = call.audited("change_protection", listed(&change).join(" "), changing).await?;
    Ok(report(&call.node.service, settings))
}

/// Stores the settings of `change` that concern clients; returns whether there were any.
async fn store(call: &Call, change: &ProtectionChange) -> Result<bool, Problem> {
    check_users(call, change).await?;
    apply(&call.node, change, false, true)?;
    let of_clients = change.settings.iter().filter(|(key, _value)| !is_of_node(key));
    let settings: BTreeMap<_, _> = of_clients
        .map(|(key, value)| (key.clone(), Some(value.clone()).filter(|it| it != "default")))
        .collect();
    if settings.is_empty() {
        return Ok(false);
    }
    // The rest of the time is for changing the running nodes instead.
    let deadline = Instant::now() + members::patience(&call.context);
    let context = RequestContext { deadline, origin: Origin::Unnumbered, ..call.context.clone() };
    call.node.service.change_auth(&context, AuthCommand::SetProtection(settings)).await?;
    Ok(true)
}

/// Stores the settings of `change` that concern clients, and changes no node by itself. Returns the
/// limits of this node afterwards.
///
/// # Errors
/// As [`change_node`], or the cluster cannot store them now.
pub async fn store_only(call: Call, mut change: ProtectionChange) -> Result<Protection, Problem> {
    call.audited("store_protection", listed(&change).join(" "), store(&call, &change)).await?;
    call.node.service.catch_up(&call.context).await?;
    change.settings.retain(|key, _value| call.context.dry_run && !is_of_node(key));
    Ok(report(&call.node.service, apply(&call.node, &change, false, true)?))
}

/// Stores limits in the cluster if it can, and changes them on all running members. Each records
/// the change in its own audit log.
///
/// # Errors
/// As [`change_node`], or a member has not confirmed the change.
pub async fn change_cluster(
    call: Call,
    change: ProtectionChange,
) -> Result<MemberResults<Protection>, Problem> {
    let (Call { node, context }, authorized) = (&call, call.admit_root("change_protection").await?);
    let are_stored = match store(&call, &change).await {
        Err(problem) if problem.code() == ErrorCode::BadSetting => return Err(problem),
        stored => stored.unwrap_or(false),
    };
    let body = serde_json::to_vec(&change).expect("its keys are strings");
    let path = format!(
        "/v1/protection?dry_run={}{}",
        context.dry_run,
        if are_stored { "&follow=true" } else { "" }
    );
    let all = members::all(node, &authorized, members::patience(context))?;
    let results = members::forward_to_all(&all, Method::PUT, &path, &body).await;
    // A member that is down reads stored settings from the log.
    if results.errors.is_empty()
        || (are_stored && !change.settings.keys().any(|key| is_of_node(key)))
    {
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

/// Rejects a rate for a name that is neither a user nor an address, because it would limit nobody.
async fn check_users(call: &Call, change: &ProtectionChange) -> Result<(), Problem> {
    let authorized = call.admit_root("change_protection").await?;
    let rates = change.settings.iter().filter(|(_key, value)| *value != "default");
    let mut names = rates.filter_map(|(key, _value)| key.strip_prefix("user_rate."));
    let is_address =
        |name: &str| name.parse::<IpAddr>().is_ok_and(|it| it.to_canonical().to_string() == name);
    let is_unknown = |name: &&str| {
        !name.is_empty()
            && !is_address(name)
            && authorized.store(|store| store.auth().user(name).is_none())
    };
    let Some(name) = names.find(is_unknown) else { return Ok(()) };
    let detail = format!(
        "there is no user {name:?}, and it is not an IP address, so nothing was changed; \
         mainstay top shows the clients"
    );
    Err(Problem::bad_request(ErrorCode::BadSetting, detail))
}

/// Returns all settings after the change, and the keys of the stored ones.
fn apply(
    node: &Node,
    change: &ProtectionChange,
    are_stored: bool,
    dry_run: bool,
) -> Result<(Settings, Vec<String>), Problem> {
    let invalid =
        |why: ProtectionError| Problem::bad_request(ErrorCode::BadSetting, why.to_string());
    node.service.change_protection(&change.settings, are_stored, dry_run).map_err(invalid)
}

fn listed(change: &ProtectionChange) -> Vec<String> {
    change.settings.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

fn report(service: &Service, (settings, stored): (Settings, Vec<String>)) -> Protection {
    Protection {
        settings: settings.entries(),
        stored,
        limits: measurements::limits(&service.load()),
    }
}
