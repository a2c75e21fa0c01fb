//! `/v1/auth...`: logins, users, roles and permissions.
//!
//! Each change is one log entry. `POST /v1/auth` takes any of them as an object, and `resources` has
//! a route for each.

pub(super) mod resources;

use axum::extract::State;
use http::StatusCode;
use mainstay_admin::Problem;
use mainstay_api::{
    AuthChange, AuthChanged, AuthStatus, ErrorCode, LoggedIn, LoginRequest, Password, Role, Roles,
    Understood, User, Users,
};
use mainstay_kv::{
    AuthCommand,
    auth::{Permission, Secret, User as StoredUser},
    text,
};
use mainstay_service::{Access, Freshness, RequestContext, Service};
use serde::Deserialize;

use crate::{
    request::{Context, Json, JsonResult, NoQuery, Path, StoreResult},
    response::ResponseRevision,
    state::SharedState,
};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct NamePath {
    /// The name of the user or role.
    name: String,
}

/// The result of a change of users, roles or permissions.
type ChangeResult = StoreResult<Understood<AuthChanged>>;

/// `GET /v1/auth`.
pub(super) async fn status(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<AuthStatus> {
    let (enabled, auth_revision) = state.service.auth_status(&context).await?;
    Ok(Json(AuthStatus { enabled, auth_revision }))
}

/// `POST /v1/auth`.
pub(super) async fn change(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(change): Json<AuthChange>,
) -> ChangeResult {
    apply(&state.service, &context, change).await
}

/// `POST /v1/auth/login`.
pub(super) async fn log_in(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(LoginRequest { name, password }): Json<LoginRequest>,
) -> JsonResult<LoggedIn> {
    let token = state.service.log_in(&context, &name, &secret(password)).await?;
    let token = String::from_utf8_lossy(&token).into_owned();
    Ok(Json(LoggedIn { token }))
}

/// `GET /v1/auth/users`.
pub(super) async fn users(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Users> {
    let auth = state.service.auth(&context, Access::Administer).await?;
    let users = auth.users().map(|(name, stored)| user(name, stored)).collect();
    Ok(Json(Users { users }))
}

/// `GET /v1/auth/users/{name}`.
pub(super) async fn get_user(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
) -> JsonResult<User> {
    let auth = state.service.auth(&context, Access::User(&name)).await?;
    match auth.user(&name) {
        Some(stored) => Ok(Json(user(&name, stored))),
        None => Err(missing(ErrorCode::UserNotFound, "No such user", &name).into()),
    }
}

/// `GET /v1/auth/roles`.
pub(super) async fn roles(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Roles> {
    let auth = state.service.auth(&context, Access::Administer).await?;
    let roles = auth.roles().map(|(name, permissions)| role(name, permissions)).collect();
    Ok(Json(Roles { roles }))
}

/// `GET /v1/auth/roles/{name}`.
pub(super) async fn get_role(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
) -> JsonResult<Role> {
    let auth = state.service.auth(&context, Access::Role(&name)).await?;
    match auth.role(&name) {
        Some(permissions) => Ok(Json(role(&name, permissions))),
        None => Err(missing(ErrorCode::RoleNotFound, "No such role", &name).into()),
    }
}

/// Makes a change, and describes it in the response. Adding a user or a role that exists as it is asked
/// for is no error, so that a script can be run twice.
async fn apply(service: &Service, context: &RequestContext, change: AuthChange) -> ChangeResult {
    let command = command(change);
    check_password(service, context, &command).await?;
    let understood = text::auth_change(&command);
    let first_key = match &command {
        AuthCommand::GrantPermission { permission: Permission { range, .. }, .. }
        | AuthCommand::RevokePermission { range, .. } => Some(range.start.clone()),
        _ => None,
    };
    let written = match command.clone() {
        AuthCommand::Enable { .. } => service.enable_auth(context).await,
        AuthCommand::AddUser { name, password } => service.add_user(context, name, password).await,
        AuthCommand::ChangePassword { name, password } => {
            service.change_password(context, name, password).await
        }
        other => service.change_auth(context, other).await,
    };
    let written = match (written.map_err(Problem::from), &command) {
        (Err(problem), AuthCommand::AddRole { name })
            if problem.code() == ErrorCode::RoleExists =>
        {
            return unchanged(service, context, "role", name).await;
        }
        (Err(problem), AuthCommand::AddUser { name, password })
            if problem.code() == ErrorCode::UserExists
                && service.has_user(context, name, password.as_ref()).await? =>
        {
            return unchanged(service, context, "user", name).await;
        }
        (written, _command) => written?,
    };
    let changed = AuthChanged { auth_revision: written.outcome };
    let content = Understood::new(changed, Some(understood), first_key.as_deref());
    Ok((ResponseRevision::of_write(&written), Json(content)))
}

/// The response for a user or role that already is as the request wants it.
async fn unchanged(
    service: &Service,
    context: &RequestContext,
    kind: &str,
    name: &str,
) -> ChangeResult {
    let (_is_enabled, auth_revision) = service.auth_status(context).await?;
    let understood = format!("keep the {kind} {}, which exists", text::quoted(name.as_bytes()));
    let content = Understood::new(AuthChanged { auth_revision }, Some(understood), None);
    Ok((ResponseRevision::new(service.revision(), Freshness::Linearizable), Json(content)))
}

/// Rejects a new password with which nobody could log in.
async fn check_password(
    service: &Service,
    context: &RequestContext,
    command: &AuthCommand,
) -> Result<(), Problem> {
    let why = match command {
        AuthCommand::AddUser { password: Some(password), .. }
        | AuthCommand::ChangePassword { password, .. }
            if password.is_empty() =>
        {
            "the password is empty; give one, or leave \"password\" out for a new user who logs in \
             only by certificate"
        }
        AuthCommand::ChangePassword { name, .. }
            if service.has_user(context, name, None).await? =>
        {
            "the user was added without a password and cannot get one; add another user, or delete \
             this one and add it again"
        }
        _ => return Ok(()),
    };
    Err(Problem::bad_request(ErrorCode::BadRequest, format!("{why}; nothing was done")))
}

/// The command for `change`, in which the service still has to hash a password or draw the token key.
fn command(change: AuthChange) -> AuthCommand {
    match change {
        AuthChange::Enable {} => AuthCommand::Enable { token_key: Secret::new(Vec::new().into()) },
        AuthChange::AddUser { name, password } => {
            AuthCommand::AddUser { name, password: password.map(secret) }
        }
        AuthChange::ChangePassword { name, password } => {
            AuthCommand::ChangePassword { name, password: secret(password) }
        }
        AuthChange::Disable {} => AuthCommand::Disable,
        AuthChange::DeleteUser { name } => AuthCommand::DeleteUser { name },
        AuthChange::GrantRole { user, role } => AuthCommand::GrantRole { user, role },
        AuthChange::RevokeRole { user, role } => AuthCommand::RevokeRole { user, role },
        AuthChange::AddRole { name } => AuthCommand::AddRole { name },
        AuthChange::DeleteRole { name } => AuthCommand::DeleteRole { name },
        AuthChange::GrantPermission { role, permission } => {
            AuthCommand::GrantPermission { role, permission }
        }
        AuthChange::RevokePermission { role, keys } => {
            AuthCommand::RevokePermission { role, range: keys }
        }
    }
}

fn secret(password: Password) -> Secret {
    Secret::new(password.into_inner().into())
}

fn user(name: &str, stored: &StoredUser) -> User {
    User {
        name: name.to_owned(),
        roles: stored.roles().map(str::to_owned).collect(),
        has_password: stored.password().is_some_and(|hash| !hash.is_empty()),
    }
}

fn role(name: &str, permissions: &[Permission]) -> Role {
    Role { name: name.to_owned(), permissions: permissions.to_vec() }
}

fn missing(code: ErrorCode, title: &'static str, name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, code, title, format!("there is no {name:?}"))
}
