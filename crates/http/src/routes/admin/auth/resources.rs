//! A route for each change of users, roles and permissions, at the path where its subject is read.

use axum::extract::State;
use mainstay_api::{AuthChange, Encoding as _, Keys, Password, PermissionRequest};
use mainstay_kv::{KeyRange, Origin};
use mainstay_service::Access;
use serde::Deserialize;

use super::{ChangeResult, NamePath, apply, secret, unchanged};
use crate::{
    request::{Context, Json, NoQuery, Path},
    state::SharedState,
};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct UserRolePath {
    /// The name of the user.
    name: String,
    /// The name of the role.
    role: String,
}

/// A new user, or a new password.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(crate) struct UserRequest {
    /// It is not empty. Without one, a new user can log in only by certificate.
    password: Option<Password>,
}

/// A request to remove the permission for exactly these keys.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct RevocationRequest {
    #[serde(deserialize_with = "Keys::decode")]
    #[cfg_attr(test, schemars(with = "Keys"))]
    keys: KeyRange,
}

/// `PUT /v1/auth/users/{name}`: adds the user, or changes its password.
pub(crate) async fn put_user(
    State(state): State<SharedState>,
    Context(mut context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
    Json(UserRequest { password }): Json<UserRequest>,
) -> ChangeResult {
    // Setting the same password again would end the tokens and watches of the user.
    if state.service.has_user(&context, &name, password.clone().map(secret).as_ref()).await? {
        return unchanged(&state.service, &context, "user", &name).await;
    }
    let exists = state.service.auth(&context, Access::Administer).await?.user(&name).is_some();
    let change = match password {
        Some(password) if exists => AuthChange::ChangePassword { name, password },
        password => AuthChange::AddUser { name, password },
    };
    // A retry finds the user, and would be another change with the same idempotency key.
    context.origin = Origin::Unnumbered;
    apply(&state.service, &context, change).await
}

/// `DELETE /v1/auth/users/{name}`.
pub(crate) async fn delete_user(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::DeleteUser { name }).await
}

/// `PUT /v1/auth/users/{name}/roles/{role}`.
pub(crate) async fn grant_role(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(UserRolePath { name, role }): Path<UserRolePath>,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::GrantRole { user: name, role }).await
}

/// `DELETE /v1/auth/users/{name}/roles/{role}`.
pub(crate) async fn revoke_role(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(UserRolePath { name, role }): Path<UserRolePath>,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::RevokeRole { user: name, role }).await
}

/// `PUT /v1/auth/roles/{name}`.
pub(crate) async fn add_role(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::AddRole { name }).await
}

/// `DELETE /v1/auth/roles/{name}`.
pub(crate) async fn delete_role(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::DeleteRole { name }).await
}

/// `POST /v1/auth/roles/{name}/permissions`.
pub(crate) async fn grant_permission(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
    Json(PermissionRequest(permission)): Json<PermissionRequest>,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::GrantPermission { role: name, permission }).await
}

/// `DELETE /v1/auth/roles/{name}/permissions`.
pub(crate) async fn revoke_permission(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(NamePath { name }): Path<NamePath>,
    Json(RevocationRequest { keys }): Json<RevocationRequest>,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::RevokePermission { role: name, keys }).await
}

/// `POST /v1/auth/enable`.
pub(crate) async fn enable(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::Enable {}).await
}

/// `POST /v1/auth/disable`.
pub(crate) async fn disable(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> ChangeResult {
    apply(&state.service, &context, AuthChange::Disable {}).await
}
