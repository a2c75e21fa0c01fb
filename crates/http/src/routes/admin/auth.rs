//! `/v1/auth...`: logins, users, roles and permissions.
//!
//! Changes are one route with one object per change, as with imports: each is one log entry.

use std::sync::Arc;

use http::StatusCode;
use mainstay_api::{
    AuthChange, AuthChanged, AuthStatus, LoggedIn, LoginRequest, Password, Role, Roles, User, Users,
};
use mainstay_kv::{
    AuthCommand,
    auth::{Permission, Secret, User as StoredUser},
};
use mainstay_service::{Access, Door, DoorError, RequestContext, Written};
use percent_encoding::percent_decode_str;

use crate::{
    answer, context,
    front::SMALL_BODY_BYTES_MAX,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

/// `GET /v1/auth`.
pub(crate) async fn status(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    Query::parse(request.uri().query(), &[])?;
    let (enabled, auth_revision) = node.door.auth_status(&context).await?;
    Ok(answer::json(node.front.stamp.now(), &AuthStatus { enabled, auth_revision }))
}

/// `POST /v1/auth`.
pub(crate) async fn change(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    let written = run(&node.door, &context, json::parse(&body)?).await?;
    let answer = AuthChanged { auth_revision: written.outcome };
    let response = answer::json(node.front.stamp.at(written.revision), &answer);
    Ok(answer::repeated(response, written.repeated))
}

/// `POST /v1/auth/login`.
pub(crate) async fn log_in(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    let body = node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    let LoginRequest { name, password } = json::parse(&body)?;
    let token = node.door.log_in(&context, &name, &secret(password)).await?;
    let token = String::from_utf8_lossy(&token).into_owned();
    Ok(answer::json(node.front.stamp.now(), &LoggedIn { token }))
}

/// `GET /v1/auth/users`.
pub(crate) async fn users(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    Query::parse(request.uri().query(), &[])?;
    let auth = node.door.auth(&context, Access::Administer).await?;
    let users = auth.users().map(|(name, stored)| user(name, stored)).collect();
    Ok(answer::json(node.front.stamp.now(), &Users { users }))
}

/// `GET /v1/auth/users/{name}`.
pub(crate) async fn get_user(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    Query::parse(request.uri().query(), &[])?;
    let name = name(request.uri().path())?;
    let auth = node.door.auth(&context, Access::User(&name)).await?;
    match auth.user(&name) {
        Some(stored) => Ok(answer::json(node.front.stamp.now(), &user(&name, stored))),
        None => Err(missing("user_not_found", "No such user", &name)),
    }
}

/// `GET /v1/auth/roles`.
pub(crate) async fn roles(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    Query::parse(request.uri().query(), &[])?;
    let auth = node.door.auth(&context, Access::Administer).await?;
    let roles = auth.roles().map(|(name, permissions)| role(name, permissions)).collect();
    Ok(answer::json(node.front.stamp.now(), &Roles { roles }))
}

/// `GET /v1/auth/roles/{name}`.
pub(crate) async fn get_role(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    Query::parse(request.uri().query(), &[])?;
    let name = name(request.uri().path())?;
    let auth = node.door.auth(&context, Access::Role(&name)).await?;
    match auth.role(&name) {
        Some(permissions) => Ok(answer::json(node.front.stamp.now(), &role(&name, permissions))),
        None => Err(missing("role_not_found", "No such role", &name)),
    }
}

async fn run(
    door: &Door,
    context: &RequestContext,
    change: AuthChange,
) -> Result<Written<u64>, DoorError> {
    let command = match change {
        AuthChange::Enable {} => return door.enable_auth(context).await,
        AuthChange::AddUser { name, password } => {
            return door.add_user(context, name, password.map(secret)).await;
        }
        AuthChange::ChangePassword { name, password } => {
            return door.change_password(context, name, secret(password)).await;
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
    door.change_auth(context, command).await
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

/// The last part of the path.
fn name(path: &str) -> Result<String, Problem> {
    let word = path.rsplit('/').next().unwrap_or_default();
    let name = percent_decode_str(word).decode_utf8();
    let name = name.map_err(|_no_text| Problem::bad_request("bad_request", "a name is text"))?;
    Ok(name.into_owned())
}

fn missing(code: &'static str, title: &'static str, name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, code, title, format!("there is no {name:?}"))
}
