//! The Auth service: users, roles and permissions, with etcd's rules and texts.
//!
//! Passwords arrive in plain text, as in etcd. They are hashed by `mainstay_service` and appear in
//! no log, error or response. An import sends the hash instead.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use mainstay_etcd_protocol::{
    authpb::{self, permission::Type},
    convert::{copied_range, permission_of, stored_permission},
    etcdserverpb::{
        AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
        AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
        AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
        AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
        AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
        AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
        AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
        AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest,
        AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse,
        AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthenticateRequest,
        AuthenticateResponse, ResponseHeader,
    },
};
use mainstay_kv::{
    AuthCommand,
    auth::{ROOT, Secret},
};
use mainstay_service::{Access, RequestContext, ServiceError, WriteResult};
use tonic::{Code, Status};

use crate::{error, state::ApiState};

/// The length of a bcrypt hash as text.
const BCRYPT_LEN: usize = 60;

/// The header of the response to a change, or its error.
fn header_after(
    api: &ApiState,
    changed: Result<WriteResult<u64>, ServiceError>,
) -> Result<Option<ResponseHeader>, Status> {
    Ok(Some(api.header_at(changed.map_err(error::from_service)?.revision)))
}

/// Declares the handlers of the calls that are one command and respond with only a header.
macro_rules! commands {
    ($($name:ident($request:ident $fields:tt) -> $response:ident: $command:expr;)*) => {$(
        pub(crate) async fn $name(
            api: &ApiState,
            context: &RequestContext,
            $request $fields: $request,
        ) -> Result<$response, Status> {
            let changed = api.service.change_auth(context, $command).await;
            Ok($response { header: header_after(api, changed)? })
        }
    )*};
}

commands! {
    disable(AuthDisableRequest {}) -> AuthDisableResponse: AuthCommand::Disable;
    user_delete(AuthUserDeleteRequest { name }) -> AuthUserDeleteResponse:
        AuthCommand::DeleteUser { name };
    user_grant_role(AuthUserGrantRoleRequest { user, role }) -> AuthUserGrantRoleResponse:
        AuthCommand::GrantRole { user, role };
    user_revoke_role(AuthUserRevokeRoleRequest { name, role }) -> AuthUserRevokeRoleResponse:
        AuthCommand::RevokeRole { user: name, role };
    role_add(AuthRoleAddRequest { name }) -> AuthRoleAddResponse: AuthCommand::AddRole { name };
    role_delete(AuthRoleDeleteRequest { role }) -> AuthRoleDeleteResponse:
        AuthCommand::DeleteRole { name: role };
    role_grant_permission(AuthRoleGrantPermissionRequest { name, perm })
        -> AuthRoleGrantPermissionResponse:
        AuthCommand::GrantPermission {
            role: name,
            permission: stored_permission(&perm.ok_or_else(error::permission_not_given)?),
        };
    role_revoke_permission(AuthRoleRevokePermissionRequest { role, key, range_end })
        -> AuthRoleRevokePermissionResponse:
        AuthCommand::RevokePermission { role, range: copied_range(&key, &range_end) };
}

pub(crate) async fn enable(
    api: &ApiState,
    context: &RequestContext,
    _request: AuthEnableRequest,
) -> Result<AuthEnableResponse, Status> {
    Ok(AuthEnableResponse { header: header_after(api, api.service.enable_auth(context).await)? })
}

pub(crate) async fn status(
    api: &ApiState,
    context: &RequestContext,
    _request: AuthStatusRequest,
) -> Result<AuthStatusResponse, Status> {
    let status = api.service.auth_status(context).await;
    let (enabled, auth_revision) = status.map_err(error::from_service)?;
    let header = Some(api.header());
    Ok(AuthStatusResponse { header, enabled, auth_revision })
}

pub(crate) async fn authenticate(
    api: &ApiState,
    context: &RequestContext,
    AuthenticateRequest { name, password }: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    let token = api.service.log_in(context, &name, &secret(password)).await;
    let token = token.map_err(|error| login_status(error::from_service(error)))?;
    let token = String::from_utf8(token.to_vec())
        .map_err(|_no_text| Status::internal("a token is text"))?;
    Ok(AuthenticateResponse { header: Some(api.header()), token })
}

pub(crate) async fn user_add(
    api: &ApiState,
    context: &RequestContext,
    AuthUserAddRequest { name, password, options, hashed_password }: AuthUserAddRequest,
) -> Result<AuthUserAddResponse, Status> {
    let has_password = !options.is_some_and(|options| options.no_password);
    let added = if has_password && let Some(hash) = given_hash(&password, &hashed_password)? {
        api.service.change_auth(context, AuthCommand::AddUser { name, password: Some(hash) }).await
    } else {
        api.service.add_user(context, name, has_password.then(|| secret(password))).await
    };
    Ok(AuthUserAddResponse { header: header_after(api, added)? })
}

pub(crate) async fn user_get(
    api: &ApiState,
    context: &RequestContext,
    AuthUserGetRequest { name }: AuthUserGetRequest,
) -> Result<AuthUserGetResponse, Status> {
    let auth = api.service.auth(context, Access::User(&name)).await.map_err(error::from_service)?;
    let user = auth.user(&name).ok_or_else(error::user_not_found)?;
    let roles = user.roles().map(str::to_owned).collect();
    Ok(AuthUserGetResponse { header: Some(api.header()), roles })
}

pub(crate) async fn user_list(
    api: &ApiState,
    context: &RequestContext,
    _request: AuthUserListRequest,
) -> Result<AuthUserListResponse, Status> {
    let auth = api.service.auth(context, Access::Administer).await.map_err(error::from_service)?;
    let users = auth.users().map(|(name, _user)| name.to_owned()).collect();
    Ok(AuthUserListResponse { header: Some(api.header()), users })
}

pub(crate) async fn user_change_password(
    api: &ApiState,
    context: &RequestContext,
    request: AuthUserChangePasswordRequest,
) -> Result<AuthUserChangePasswordResponse, Status> {
    let AuthUserChangePasswordRequest { name, password, hashed_password } = request;
    let changed = if let Some(password) = given_hash(&password, &hashed_password)? {
        api.service.change_auth(context, AuthCommand::ChangePassword { name, password }).await
    } else {
        api.service.change_password(context, name, secret(password)).await
    };
    Ok(AuthUserChangePasswordResponse { header: header_after(api, changed)? })
}

pub(crate) async fn role_get(
    api: &ApiState,
    context: &RequestContext,
    AuthRoleGetRequest { role }: AuthRoleGetRequest,
) -> Result<AuthRoleGetResponse, Status> {
    let auth = api.service.auth(context, Access::Role(&role)).await.map_err(error::from_service)?;
    let permissions = auth.role(&role).ok_or_else(error::role_not_found)?;
    let perm = if role == ROOT {
        vec![all_keys()]
    } else {
        permissions.iter().map(permission_of).collect()
    };
    Ok(AuthRoleGetResponse { header: Some(api.header()), perm })
}

pub(crate) async fn role_list(
    api: &ApiState,
    context: &RequestContext,
    _request: AuthRoleListRequest,
) -> Result<AuthRoleListResponse, Status> {
    let auth = api.service.auth(context, Access::Administer).await.map_err(error::from_service)?;
    let roles = auth.roles().map(|(name, _permissions)| name.to_owned()).collect();
    Ok(AuthRoleListResponse { header: Some(api.header()), roles })
}

/// The path of a login over gRPC.
pub(crate) const LOGIN: &str = "/etcdserverpb.Auth/Authenticate";

/// The status for a login that failed.
///
/// etcd's Go client logs in before it resumes a watch. It replaces a status with one of etcd's
/// texts by an error without a code, and then cancels the watch. With another text it sees
/// `Unavailable`, and tries again.
pub(crate) fn login_status(status: Status) -> Status {
    match status.code() {
        Code::Unavailable => Status::unavailable(format!("{}; log in again", status.message())),
        _ => status,
    }
}

/// Ends a stream of watches that was opened while authentication was disabled, once it is enabled.
///
/// etcd's Go client could get no token for such a stream. On `Unavailable` it logs in and resumes
/// its watches on a new one, whereas a cancelled watch ends for good. The new stream of a client
/// without credentials is refused.
pub(crate) fn until_enabled<T>(
    api: &ApiState,
) -> impl FnMut(Result<T, Status>) -> Result<T, Status> + use<T> {
    let service = api.service.clone();
    let was_disabled = !service.is_auth_enabled();
    // Enabling wakes every watch, so there is a response to replace.
    move |response| {
        if was_disabled && service.is_auth_enabled() {
            return Err(Status::unavailable("authentication was enabled; log in and watch again"));
        }
        response
    }
}

fn secret(password: String) -> Secret {
    Secret::new(Bytes::from(password))
}

/// The bcrypt hash that a request has in base64 instead of a password.
fn given_hash(password: &str, hashed: &str) -> Result<Option<Secret>, Status> {
    if !password.is_empty() || hashed.is_empty() {
        return Ok(None);
    }
    match BASE64_STANDARD.decode(hashed) {
        Ok(hash) if hash.len() == BCRYPT_LEN && hash.starts_with(b"$2") => {
            Ok(Some(Secret::new(hash.into())))
        }
        _ => Err(Status::invalid_argument(
            "hashedPassword is no bcrypt hash in base64; nothing was done",
        )),
    }
}

/// The permission of role `root`.
fn all_keys() -> authpb::Permission {
    let range_end = Bytes::from_static(b"\0");
    authpb::Permission { perm_type: Type::Readwrite.into(), key: Bytes::new(), range_end }
}
