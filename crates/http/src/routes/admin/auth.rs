//! `/v1/auth...`: logins, users, roles and permissions.
//!
//! Changes are one route with one object per change, as with imports: each is one log entry.

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{
    AuthChange, AuthChanged, AuthStatus, LoggedIn, LoginRequest, Password, Role, Roles, User, Users,
};
use mainstay_kv::{
    AuthCommand,
    auth::{Permission, Secret, User as StoredUser},
};
use mainstay_service::{Access, RequestContext, Service, ServiceError, WriteResult};
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery, Path, StoreResult},
    problem::Problem,
    response::ResponseRevision,
    state::SharedState,
};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct NamePath {
    /// The name of the user or role.
    name: String,
}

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
) -> StoreResult<AuthChanged> {
    let written = run(&state.service, &context, change).await?;
    let content = AuthChanged { auth_revision: written.outcome };
    Ok((ResponseRevision::of_write(&written), Json(content)))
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
        None => Err(missing("user_not_found", "No such user", &name)),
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
        None => Err(missing("role_not_found", "No such role", &name)),
    }
}

async fn run(
    service: &Service,
    context: &RequestContext,
    change: AuthChange,
) -> Result<WriteResult<u64>, ServiceError> {
    let command = match change {
        AuthChange::Enable {} => return service.enable_auth(context).await,
        AuthChange::AddUser { name, password } => {
            return service.add_user(context, name, password.map(secret)).await;
        }
        AuthChange::ChangePassword { name, password } => {
            return service.change_password(context, name, secret(password)).await;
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
    };
    service.change_auth(context, command).await
}

fn secret(password: Password) -> Secret {
    Secret::new(password.into_inner().into())
}

fn user(name: &str, stored: &StoredUser) -> User {
    User {
        name: name.to_owned(),
        roles: stored.roles().map(str::to_owned).collect(),
        has_password: stored.password().is_some(),
    }
}

fn role(name: &str, permissions: &[Permission]) -> Role {
    Role { name: name.to_owned(), permissions: permissions.to_vec() }
}

fn missing(code: &'static str, title: &'static str, name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, code, title, format!("there is no {name:?}"))
}
