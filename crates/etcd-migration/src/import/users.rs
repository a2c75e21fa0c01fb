//! Keeps the users and roles of the destination equal to those of the source, from before the first
//! key until the end of the import.
//!
//! No call of etcd returns the hash of a password, so the source is read from a snapshot. The
//! difference (`changes`) is written through the Auth service in steps that can be repeated, so an
//! interrupted import can continue.

mod changes;

use std::{collections::BTreeMap, path::Path};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use mainstay_client::{AuthChange, Client, ErrorCode};
use mainstay_etcd_protocol::{
    authpb::UserAddOptions,
    convert::permission_of,
    etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
        AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
        AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
        AuthUserRevokeRoleRequest,
    },
};
use tonic::{Response, Status};

use self::changes::{MARK, Step, UserChanges, stays_administrator};
use super::{
    ImportError,
    destination::ImportDestination,
    etcd_client::{AuthState, AuthVersion, EtcdClient, GrpcServiceClients},
};
use crate::db_file::reader::users::{SnapshotRole, SnapshotUser, SnapshotUsersAndRoles};

/// The users and roles of an import.
#[derive(Default)]
pub struct ImportedUsers {
    /// Those of the source, as they were last read; none if they are left out.
    pub source: SnapshotUsersAndRoles,
    /// The users that were here already, and keep their passwords.
    pub kept_passwords: Vec<String>,
    /// `None` if users are left out; otherwise whether this command ends the import.
    ends_import: Option<bool>,
    /// The state of the source for which `pending` was found.
    seen: Option<AuthState>,
    pending: Vec<Step>,
    /// The hashes that this command has written. The others are not known, and are written again.
    written: BTreeMap<String, Bytes>,
}

impl ImportedUsers {
    /// For an import that copies users.
    pub(super) fn wanted(ends_import: bool) -> Self {
        Self { ends_import: Some(ends_import), ..Self::default() }
    }

    /// Has the users read once more if the source does not show changes of passwords.
    pub(super) fn distrust_old_source(&mut self) {
        self.seen.take_if(|seen| matches!(seen.version, AuthVersion::Listing(_)));
    }

    /// Finds the difference, if the users of the source have changed. Writes nothing.
    pub(super) async fn read(
        &mut self,
        source: &mut EtcdClient,
        destination: &ImportDestination,
        spool_dir: &Path,
    ) -> Result<(), ImportError> {
        let Some(ends_import) = self.ends_import else { return Ok(()) };
        let state = source.auth_state().await?;
        if self.seen == Some(state) {
            return Ok(());
        }
        let wanted = read(source, spool_dir).await.map_err(ImportError::of_source)?;
        let here = self.read_destination(destination.client()).await?;
        let mut logins = destination.logins().iter().flatten();
        if wanted.is_enabled
            && !here.is_enabled
            && !logins.any(|login| stays_administrator(login, &here, &wanted))
        {
            let why = "etcd requires a user, so this cluster must too before it gets keys, but the \
                import could then not log in here; nothing was done. Give --from-user the password \
                of a user with the role root that does not exist here yet. Or run `mainstay auth \
                enable` first, and give --user or --cert. --without-users makes a copy that \
                everybody can read";
            return Err(ImportError::Refused(why.to_owned()));
        }
        let UserChanges { steps, kept_passwords } =
            UserChanges::between(&here, &wanted, ends_import);
        (self.pending, self.kept_passwords) = (steps, kept_passwords);
        (self.source, self.seen) = (wanted, Some(state));
        Ok(())
    }

    async fn read_destination(
        &self,
        client: &Client,
    ) -> Result<SnapshotUsersAndRoles, ImportError> {
        let users = client.users().await?.value.into_iter().map(|user| {
            let unknown = Bytes::from_static(b"?");
            let hash =
                user.has_password.then(|| self.written.get(&user.name).cloned().unwrap_or(unknown));
            SnapshotUser { name: user.name, password: hash.unwrap_or_default(), roles: user.roles }
        });
        let roles = client.roles().await?.value.into_iter().map(|role| SnapshotRole {
            name: role.name,
            permissions: role.permissions.iter().map(permission_of).collect(),
        });
        let is_enabled = client.auth_status().await?.value.enabled;
        Ok(SnapshotUsersAndRoles {
            users: users.collect(),
            roles: roles.collect(),
            is_enabled,
            omitted: Vec::new(),
        })
    }

    /// Writes the difference, and enables authentication if the source has it.
    pub(super) async fn write(
        &mut self,
        destination: &mut ImportDestination,
    ) -> Result<(), ImportError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        // After a failure, the difference is found anew.
        let (steps, seen) = (std::mem::take(&mut self.pending), self.seen.take());
        // Another command may have ended the import while the snapshot was read.
        destination.refresh().await?;
        for step in &steps {
            let done = destination.etcd().call("change its users", |clients| run(step, clients));
            // An earlier attempt, or a second command, may have done the step.
            let is_done = ["name already exists", "name not found", "is not granted"];
            match done.await {
                Err(error) if !is_done.iter().any(|text| error.says(text)) => {
                    return Err(error.into());
                }
                Err(_error) => continue,
                Ok(()) => {}
            }
            if let Step::AddUser(name, hash) | Step::SetPassword(name, hash) = step {
                self.written.insert(name.clone(), hash.clone());
            }
            let is_own =
                |name: &String| destination.logins().iter().flatten().any(|it| it.name == *name);
            if matches!(step, Step::Enable)
                || matches!(step, Step::SetPassword(name, _) if is_own(name))
            {
                destination.log_in().await?;
            }
        }
        self.seen = seen;
        Ok(())
    }
}

/// Makes the copied users ordinary ones, after the end of an import.
///
/// # Errors
/// The call failed.
pub async fn unmark_users(client: &Client) -> Result<(), ImportError> {
    match client.change_auth(&AuthChange::DeleteRole { name: MARK.to_owned() }).await {
        Err(error) if !error.has_code(ErrorCode::RoleNotFound) => {
            Err(ImportError::during(format!(
                "the import has ended, but its role may be left: run `mainstay role delete {MARK}`"
            ))(error))
        }
        _ => Ok(()),
    }
}

/// Reads the users and roles of `server`, through an unnamed temporary file in `spool_dir`.
async fn read(
    server: &mut EtcdClient,
    spool_dir: &Path,
) -> Result<SnapshotUsersAndRoles, ImportError> {
    if !server.status().await?.has_users {
        return Ok(SnapshotUsersAndRoles::default());
    }
    let mut file = tempfile::tempfile_in(spool_dir).map_err(ImportError::during(format!(
        "create a file in {}; see --spool-dir",
        spool_dir.display()
    )))?;
    server.snapshot(&mut file).await?;
    let len = file.metadata().map_err(ImportError::during("read a snapshot of etcd"))?.len();
    SnapshotUsersAndRoles::read(&file, len).map_err(|error| {
        ImportError::Refused(format!(
            "the users in etcd's snapshot cannot be imported: {error}; nothing was done, and \
             --without-users leaves them out"
        ))
    })
}

async fn run(step: &Step, clients: GrpcServiceClients) -> Result<Response<()>, Status> {
    let mut auth = clients.auth;
    match step.clone() {
        Step::AddRole(name) => drop(auth.role_add(AuthRoleAddRequest { name }).await?),
        Step::DeleteRole(role) => drop(auth.role_delete(AuthRoleDeleteRequest { role }).await?),
        Step::GrantPermission(name, permission) => {
            let request = AuthRoleGrantPermissionRequest { name, perm: Some(permission) };
            auth.role_grant_permission(request).await?;
        }
        Step::RevokePermission(role, permission) => {
            let (key, range_end) = (permission.key, permission.range_end);
            auth.role_revoke_permission(AuthRoleRevokePermissionRequest { role, key, range_end })
                .await?;
        }
        Step::AddUser(name, hash) => {
            let options = Some(UserAddOptions { no_password: hash.is_empty() });
            let (password, hashed_password) = (String::new(), BASE64_STANDARD.encode(hash));
            auth.user_add(AuthUserAddRequest { name, password, options, hashed_password }).await?;
        }
        Step::DeleteUser(name) => drop(auth.user_delete(AuthUserDeleteRequest { name }).await?),
        Step::SetPassword(name, hash) => {
            let (password, hashed_password) = (String::new(), BASE64_STANDARD.encode(hash));
            auth.user_change_password(AuthUserChangePasswordRequest {
                name,
                password,
                hashed_password,
            })
            .await?;
        }
        Step::GrantRole { user, role } => {
            auth.user_grant_role(AuthUserGrantRoleRequest { user, role }).await?;
        }
        Step::RevokeRole { user, role } => {
            auth.user_revoke_role(AuthUserRevokeRoleRequest { name: user, role }).await?;
        }
        Step::Enable => drop(auth.auth_enable(AuthEnableRequest {}).await?),
    }
    Ok(Response::new(()))
}
