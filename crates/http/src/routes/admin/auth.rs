//! `/v1/auth...`: logins, users, roles and permissions.
//!
//! Each change is one log entry. `POST /v1/auth` takes any of them as an object, and each also has a
//! route at the path where its subject is read.

mod limits;

use futures_util::{FutureExt as _, future::BoxFuture};
use http::StatusCode;
use mainstay_admin::{Call, Problem, usage::role_limits};
use mainstay_api::{
    AuthChange, AuthChanged, AuthStatus, Encoding as _, ErrorCode, Keys, LoggedIn, LoginRequest,
    Password, PermissionRequest, Role, Roles, Understood, User, Users,
};
use mainstay_kv::{
    AuthCommand, KeyRange, Origin,
    auth::{Permission, Secret, User as StoredUser},
    text,
};
use mainstay_service::{Access, Authorized, Freshness, RequestContext, Service};
use serde::Deserialize;

use self::limits::RoleLimitsChange;
use crate::{
    request::{
        Admin, Json, JsonResult, NoQuery, Path, StoreResult,
        conditions::Honours::{Repetition, RetryAtNode},
    },
    response::{ResponseRevision, key_text::OF_KEYS},
    router::{ApiRouter, RouteOperation, delete, get, post, put},
    routes::handlers::{plain, with_body},
};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct NamePath {
    /// The name of the user or role.
    name: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct UserRolePath {
    /// The name of the user.
    name: String,
    /// The name of the role.
    role: String,
}

/// A new user, or a new password.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
struct UserRequest {
    /// It is not empty. Without one, a new user can log in only by certificate.
    password: Option<Password>,
}

/// A request to remove the permission for exactly these keys.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct RevocationRequest {
    #[serde(deserialize_with = "Keys::decode")]
    #[cfg_attr(test, schemars(with = "Keys"))]
    keys: KeyRange,
}

/// The result of a change of users, roles or permissions.
type ChangeResult = StoreResult<Understood<AuthChanged>>;

/// The routes below `/v1/auth`.
pub(super) fn routes() -> ApiRouter {
    let auth = [
        get(plain(status), "authStatus", "Says whether authentication is enabled"),
        post(change, "changeAuth", "Changes users, roles or permissions")
            .with_force()
            .honours(Repetition)
            .or(&[404]),
    ];
    let log_in = post(with_body(log_in), "logIn", "Exchanges a name and a password for a token");
    let delete_user = of_path(|NamePath { name }| AuthChange::DeleteUser { name });
    let user = [
        get(get_user, "getUser", "Describes a user"),
        put(put_user, "putUser", "Adds a user, or changes its password")
            .honours(RetryAtNode)
            .or(&[409]),
        delete(delete_user, "deleteUser", "Deletes a user").honours(Repetition),
    ];
    let grant_role =
        of_path(|UserRolePath { name, role }| AuthChange::GrantRole { user: name, role });
    let revoke_role =
        of_path(|UserRolePath { name, role }| AuthChange::RevokeRole { user: name, role });
    let role_of_user = [
        put(grant_role, "grantRole", "Grants a role to a user"),
        delete(revoke_role, "revokeRole", "Revokes a role from a user"),
    ];
    let add_role = of_path(|NamePath { name }| AuthChange::AddRole { name });
    let delete_role = of_path(|NamePath { name }| AuthChange::DeleteRole { name });
    let role = [
        get(get_role, "getRole", "Describes a role").with_text(OF_KEYS),
        put(add_role, "addRole", "Adds a role, unless it exists").honours(Repetition),
        delete(delete_role, "deleteRole", "Deletes a role").honours(Repetition),
    ];
    let permissions = [
        post(grant_permission, "grantPermission", "Adds a permission to a role"),
        delete(revoke_permission, "revokePermission", "Removes a permission from a role"),
    ];
    let enable = post(enable, "enableAuth", "Enables authentication");
    let disable = post(disable, "disableAuth", "Disables authentication");
    let repeatable = |operation: RouteOperation| operation.honours(Repetition);
    ApiRouter::default()
        .route("/", auth)
        .route("/enable", [repeatable(enable)])
        .route("/disable", [repeatable(disable)])
        .route("/login", [log_in.honours(Repetition).or(&[409, 429])])
        .route("/users", [get(plain(users), "listUsers", "Lists all users")])
        .route("/users/{name}", user)
        .route("/users/{name}/roles/{role}", role_of_user.map(repeatable))
        .route("/roles", [get(plain(roles), "listRoles", "Lists all roles").with_text(OF_KEYS)])
        .route("/roles/{name}", role)
        .route(
            "/roles/{name}/limits",
            [repeatable(
                put(
                    limit_role,
                    "limitRole",
                    "Changes a role's limits on space, requests, watches and leases",
                )
                .or(&[409]),
            )],
        )
        .route("/roles/{name}/permissions", permissions.map(|it| repeatable(it.with_force())))
}

/// `GET /v1/auth`.
async fn status(Call { node, context }: Call) -> Result<AuthStatus, Problem> {
    let (enabled, auth_revision) = node.service.auth_status(&context).await?;
    Ok(AuthStatus { enabled, auth_revision })
}

/// `POST /v1/auth`.
async fn change(Admin(call): Admin, _: NoQuery, Json(change): Json<AuthChange>) -> ChangeResult {
    apply(call, change).await
}

/// `POST /v1/auth/login`.
async fn log_in(Call { node, context }: Call, login: LoginRequest) -> Result<LoggedIn, Problem> {
    let token = node.service.log_in(&context, &login.name, &secret(login.password)).await?;
    let token = String::from_utf8_lossy(&token).into_owned();
    Ok(LoggedIn { token })
}

/// `GET /v1/auth/users`.
async fn users(Call { node, context }: Call) -> Result<Users, Problem> {
    let auth = node.service.auth(&context, Access::Administer).await?;
    let users = auth.users().map(|(name, stored)| user(name, stored)).collect();
    Ok(Users { users })
}

/// `GET /v1/auth/users/{name}`.
async fn get_user(
    Admin(call): Admin,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
) -> JsonResult<User> {
    let auth = call.node.service.auth(&call.context, Access::User(&name)).await?;
    match auth.user(&name) {
        Some(stored) => Ok(Json(user(&name, stored))),
        None => Err(missing(ErrorCode::UserNotFound, "No such user", &name).into()),
    }
}

/// `GET /v1/auth/roles`.
async fn roles(Call { node, context }: Call) -> Result<Roles, Problem> {
    let auth = node.service.auth(&context, Access::Administer).await?;
    let authorized = node.service.authorize(&context, "auth", Access::Status).await?;
    let roles =
        auth.roles().map(|(name, permissions)| role(&authorized, name, permissions)).collect();
    Ok(Roles { roles })
}

/// `GET /v1/auth/roles/{name}`.
async fn get_role(
    Admin(call): Admin,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
) -> JsonResult<Role> {
    let auth = call.node.service.auth(&call.context, Access::Role(&name)).await?;
    let authorized = call.node.service.authorize(&call.context, "auth", Access::Status).await?;
    match auth.role(&name) {
        Some(permissions) => Ok(Json(role(&authorized, &name, permissions))),
        None => Err(missing(ErrorCode::RoleNotFound, "No such role", &name).into()),
    }
}

/// `PUT /v1/auth/users/{name}`: adds the user, or changes its password.
async fn put_user(
    Admin(mut call): Admin,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
    Json(UserRequest { password }): Json<UserRequest>,
) -> ChangeResult {
    let (service, context) = (&call.node.service, &call.context);
    // Setting the same password again would end the tokens and watches of the user.
    if service.has_user(context, &name, password.clone().map(secret).as_ref()).await? {
        return unchanged(service, context, "user", &name).await;
    }
    let exists = service.auth(context, Access::Administer).await?.user(&name).is_some();
    let change = match password {
        Some(password) if exists => AuthChange::ChangePassword { name, password },
        password => AuthChange::AddUser { name, password },
    };
    // A retry finds the user, and would be another change with the same idempotency key.
    call.context.origin = Origin::Unnumbered;
    apply(call, change).await
}

/// `POST /v1/auth/roles/{name}/permissions`.
async fn grant_permission(
    Admin(call): Admin,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
    Json(PermissionRequest(permission)): Json<PermissionRequest>,
) -> ChangeResult {
    apply(call, AuthChange::GrantPermission { role: name, permission }).await
}

/// `DELETE /v1/auth/roles/{name}/permissions`.
async fn revoke_permission(
    Admin(call): Admin,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
    Json(RevocationRequest { keys }): Json<RevocationRequest>,
) -> ChangeResult {
    apply(call, AuthChange::RevokePermission { role: name, keys }).await
}

/// `PUT /v1/auth/roles/{name}/limits`.
async fn limit_role(
    Admin(call): Admin,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
    Json(change): Json<RoleLimitsChange>,
) -> ChangeResult {
    let command = AuthCommand::LimitRole { role: name, limits: change.parse()? };
    let understood = text::auth_change(&command);
    let written = call.node.service.change_auth(&call.context, command).await?;
    let content =
        Understood::new(AuthChanged { auth_revision: written.outcome }, Some(understood), None);
    Ok((ResponseRevision::of_write(&written), Json(content)))
}

/// `POST /v1/auth/enable`.
async fn enable(Admin(call): Admin, _: NoQuery) -> ChangeResult {
    apply(call, AuthChange::Enable {}).await
}

/// `POST /v1/auth/disable`.
async fn disable(Admin(call): Admin, _: NoQuery) -> ChangeResult {
    apply(call, AuthChange::Disable {}).await
}

/// The handler of a change that follows from the path alone.
fn of_path<P>(
    change: fn(P) -> AuthChange,
) -> impl Fn(Admin, NoQuery, Path<P>) -> BoxFuture<'static, ChangeResult> + Copy {
    move |Admin(call), _query, Path(path)| apply(call, change(path)).boxed()
}

/// Makes a change, and describes it in the response. Adding a user or a role that exists as it is asked
/// for is no error, so that a script can be run twice.
async fn apply(call: Call, change: AuthChange) -> ChangeResult {
    let (service, context) = (&call.node.service, &call.context);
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

fn role(authorized: &Authorized<'_>, name: &str, permissions: &[Permission]) -> Role {
    let limits = authorized.store(|store| role_limits(store, name));
    Role { name: name.to_owned(), permissions: permissions.to_vec(), limits }
}

fn missing(code: ErrorCode, title: &'static str, name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, code, title, format!("there is no {name:?}"))
}
