//! The Auth service: users, roles and permissions, with etcd's rules and texts.
//!
//! Passwords arrive in plain text, as in etcd. They are hashed by `mainstay_service` and appear in
//! no log, error or answer. An import sends the hash instead.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use mainstay_etcd_protocol::{
    authpb::{self, permission::Type},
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
        AuthenticateResponse, ResponseHeader, auth_server::Auth,
    },
};
use mainstay_kv::{
    AuthCommand, KeyRange, RangeEnd,
    auth::{KeyAccess, Permission, ROOT, Secret},
};
use mainstay_service::{Access, RequestContext};
use tonic::{Code, Request, Response, Status};

use crate::{api::Shared, context::open, error, key_range::key_range};

/// The length of a bcrypt hash as text.
const BCRYPT_LEN: usize = 60;

/// The Auth service.
pub(crate) struct AuthService(pub(crate) Arc<Shared>);

impl AuthService {
    /// Runs a command; returns the header of its answer.
    async fn change(
        &self,
        context: RequestContext,
        command: AuthCommand,
    ) -> Result<Option<ResponseHeader>, Status> {
        let changed = self.0.door.change_auth(context, command).await.map_err(error::of_door)?;
        Ok(Some(self.0.header_at(changed.revision)))
    }
}

#[tonic::async_trait]
impl Auth for AuthService {
    async fn auth_enable(
        &self,
        request: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let (context, AuthEnableRequest {}) = open(request);
        let enabled = self.0.door.enable_auth(context).await.map_err(error::of_door)?;
        let header = Some(self.0.header_at(enabled.revision));
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        let (context, AuthDisableRequest {}) = open(request);
        let header = self.change(context, AuthCommand::Disable).await?;
        Ok(Response::new(AuthDisableResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let (context, AuthStatusRequest {}) = open(request);
        let status = self.0.door.auth_status(&context).await;
        let (enabled, auth_revision) = status.map_err(error::of_door)?;
        let header = Some(self.0.header());
        Ok(Response::new(AuthStatusResponse { header, enabled, auth_revision }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let (context, AuthenticateRequest { name, password }) = open(request);
        let token = self.0.door.log_in(&context, &name, &secret(password)).await;
        let token = token.map_err(|error| of_login(error::of_door(error)))?;
        let token = String::from_utf8(token.to_vec())
            .map_err(|_no_text| Status::internal("a token is text"))?;
        Ok(Response::new(AuthenticateResponse { header: Some(self.0.header()), token }))
    }

    async fn user_add(
        &self,
        request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let (context, AuthUserAddRequest { name, password, options, hashed_password }) =
            open(request);
        let has_password = !options.is_some_and(|options| options.no_password);
        if has_password && let Some(hash) = given_hash(&password, &hashed_password)? {
            let header =
                self.change(context, AuthCommand::AddUser { name, password: Some(hash) }).await?;
            return Ok(Response::new(AuthUserAddResponse { header }));
        }
        let password = has_password.then(|| secret(password));
        let added = self.0.door.add_user(context, name, password).await.map_err(error::of_door)?;
        let header = Some(self.0.header_at(added.revision));
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let (context, AuthUserGetRequest { name }) = open(request);
        let auth = self.0.door.auth(&context, Access::User(&name)).await.map_err(error::of_door)?;
        let user = auth.user(&name).ok_or_else(error::user_not_found)?;
        let roles = user.roles().map(str::to_owned).collect();
        Ok(Response::new(AuthUserGetResponse { header: Some(self.0.header()), roles }))
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let (context, AuthUserListRequest {}) = open(request);
        let auth = self.0.door.auth(&context, Access::Administer).await.map_err(error::of_door)?;
        let users = auth.users().map(|(name, _user)| name.to_owned()).collect();
        Ok(Response::new(AuthUserListResponse { header: Some(self.0.header()), users }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        let (context, AuthUserDeleteRequest { name }) = open(request);
        let header = self.change(context, AuthCommand::DeleteUser { name }).await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let (context, AuthUserChangePasswordRequest { name, password, hashed_password }) =
            open(request);
        if let Some(password) = given_hash(&password, &hashed_password)? {
            let header =
                self.change(context, AuthCommand::ChangePassword { name, password }).await?;
            return Ok(Response::new(AuthUserChangePasswordResponse { header }));
        }
        let changed = self.0.door.change_password(context, name, secret(password)).await;
        let header = Some(self.0.header_at(changed.map_err(error::of_door)?.revision));
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        let (context, AuthUserGrantRoleRequest { user, role }) = open(request);
        let header = self.change(context, AuthCommand::GrantRole { user, role }).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        let (context, AuthUserRevokeRoleRequest { name, role }) = open(request);
        let header = self.change(context, AuthCommand::RevokeRole { user: name, role }).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let (context, AuthRoleAddRequest { name }) = open(request);
        let header = self.change(context, AuthCommand::AddRole { name }).await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let (context, AuthRoleGetRequest { role }) = open(request);
        let auth = self.0.door.auth(&context, Access::Role(&role)).await.map_err(error::of_door)?;
        let permissions = auth.role(&role).ok_or_else(error::role_not_found)?;
        let perm = if role == ROOT {
            vec![all_keys()]
        } else {
            permissions.iter().map(permission_of).collect()
        };
        Ok(Response::new(AuthRoleGetResponse { header: Some(self.0.header()), perm }))
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let (context, AuthRoleListRequest {}) = open(request);
        let auth = self.0.door.auth(&context, Access::Administer).await.map_err(error::of_door)?;
        let roles = auth.roles().map(|(name, _permissions)| name.to_owned()).collect();
        Ok(Response::new(AuthRoleListResponse { header: Some(self.0.header()), roles }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        let (context, AuthRoleDeleteRequest { role }) = open(request);
        let header = self.change(context, AuthCommand::DeleteRole { name: role }).await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let (context, AuthRoleGrantPermissionRequest { name, perm }) = open(request);
        let perm = perm.ok_or_else(error::permission_not_given)?;
        let permission = stored_permission(&perm);
        let command = AuthCommand::GrantPermission { role: name, permission };
        let header = self.change(context, command).await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        let (context, AuthRoleRevokePermissionRequest { role, key, range_end }) = open(request);
        let range = copied_range(&key, &range_end);
        let header = self.change(context, AuthCommand::RevokePermission { role, range }).await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }
}

/// The path of a login over gRPC.
pub(crate) const LOGIN: &str = "/etcdserverpb.Auth/Authenticate";

/// The status for a login that failed.
///
/// etcd's Go client logs in before it resumes a watch. It replaces a status with one of etcd's texts
/// by an error without a code, and then cancels the watch. With another text it sees `Unavailable`,
/// and tries again.
pub(crate) fn of_login(status: Status) -> Status {
    match status.code() {
        Code::Unavailable => Status::unavailable(format!("{}; log in again", status.message())),
        _ => status,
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

/// The messages share the read buffer of the connection.
fn copied_range(key: &[u8], range_end: &[u8]) -> KeyRange {
    key_range(Bytes::copy_from_slice(key), Bytes::copy_from_slice(range_end))
}

/// The permission of role `root`.
fn all_keys() -> authpb::Permission {
    let range_end = Bytes::from_static(b"\0");
    authpb::Permission { perm_type: Type::Readwrite.into(), key: Bytes::new(), range_end }
}

pub(crate) fn stored_permission(permission: &authpb::Permission) -> Permission {
    let access = match permission.perm_type() {
        Type::Read => KeyAccess::Read,
        Type::Write => KeyAccess::Write,
        Type::Readwrite => KeyAccess::ReadWrite,
    };
    Permission { range: copied_range(&permission.key, &permission.range_end), access }
}

pub(crate) fn permission_of(permission: &Permission) -> authpb::Permission {
    let Permission { range: KeyRange { start, end }, access } = permission;
    let perm_type = match access {
        KeyAccess::Read => Type::Read,
        KeyAccess::Write => Type::Write,
        KeyAccess::ReadWrite => Type::Readwrite,
    };
    let range_end = match end {
        RangeEnd::Single => Bytes::new(),
        RangeEnd::Unbounded => Bytes::from_static(b"\0"),
        RangeEnd::Before(end) => end.clone(),
    };
    authpb::Permission { perm_type: perm_type.into(), key: start.clone(), range_end }
}
