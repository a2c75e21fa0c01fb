//! Copies users and roles.
//!
//! No call of etcd returns the hash of a password, so they are read from a snapshot. They are
//! written through the Auth service in steps that can be repeated, so an interrupted import can
//! continue.

use std::path::Path;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use mainstay_etcd_protocol::{
    authpb::UserAddOptions,
    etcdserverpb::{
        AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
        AuthUserGrantRoleRequest,
    },
};

use super::{
    ImportError,
    etcd_client::{EtcdClient, EtcdError},
};
use crate::db_file::reader::users::{SnapshotRole, SnapshotUser, SnapshotUsersAndRoles};

/// Reads the users and roles of `source`, through an unnamed temporary file in `spool_dir`.
pub(super) async fn read(
    source: &mut EtcdClient,
    spool_dir: &Path,
) -> Result<SnapshotUsersAndRoles, ImportError> {
    let mut file = tempfile::tempfile_in(spool_dir).map_err(ImportError::during(format!(
        "create a file in {}; see --spool-dir",
        spool_dir.display()
    )))?;
    source.snapshot(&mut file).await?;
    let len = file.metadata().map_err(ImportError::during("read a snapshot of etcd"))?.len();
    SnapshotUsersAndRoles::read(&file, len).map_err(|error| {
        ImportError::Refused(format!(
            "the users in etcd's snapshot cannot be imported: {error}; nothing was done, and \
             --without-users leaves them out"
        ))
    })
}

/// Adds the roles and users. Returns the users that existed, which keep their passwords.
pub(super) async fn write(
    cluster: &mut EtcdClient,
    saved: &SnapshotUsersAndRoles,
) -> Result<Vec<String>, EtcdError> {
    for SnapshotRole { name, permissions } in &saved.roles {
        let added = cluster.call("add a role", |mut clients| async move {
            clients.auth.role_add(AuthRoleAddRequest { name: name.clone() }).await
        });
        existed(added.await)?;
        for permission in permissions {
            let granted = cluster.call("grant a permission", |mut clients| async move {
                let (name, perm) = (name.clone(), Some(permission.clone()));
                clients
                    .auth
                    .role_grant_permission(AuthRoleGrantPermissionRequest { name, perm })
                    .await
            });
            granted.await?;
        }
    }
    let mut existing = Vec::new();
    for SnapshotUser { name, password, roles } in &saved.users {
        let request = &AuthUserAddRequest {
            name: name.clone(),
            password: String::new(),
            options: Some(UserAddOptions { no_password: password.is_empty() }),
            hashed_password: BASE64_STANDARD.encode(password),
        };
        let added = cluster.call("add a user", |mut clients| async move {
            clients.auth.user_add(request.clone()).await
        });
        if existed(added.await)? {
            existing.push(name.clone());
        }
        for role in roles {
            let granted = cluster.call("grant a role", |mut clients| async move {
                let (user, role) = (name.clone(), role.clone());
                clients.auth.user_grant_role(AuthUserGrantRoleRequest { user, role }).await
            });
            granted.await?;
        }
    }
    Ok(existing)
}

fn existed<T>(added: Result<T, EtcdError>) -> Result<bool, EtcdError> {
    match added {
        Err(error) if error.says("name already exists") => Ok(true),
        added => added.map(|_response| false),
    }
}
