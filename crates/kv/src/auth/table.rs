//! The state of authentication: users, roles and their permissions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    auth::{
        AuthCommand, AuthRefusal, AuthRow, GRANTS_MAX, Grants, NAMES_MAX, Permission, ROOT, Secret,
    },
    key_range::KeyRange,
    state_hash::StateHash,
    version_log::version::ROW_OVERHEAD_BYTES,
};

/// Users, roles and permissions at one auth revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    token_key: Secret,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
}

/// A user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    password: Option<Secret>,
    login_revision: u64,
    roles: BTreeSet<String>,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            token_key: Secret::default(),
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

/// The auth revision of a new store, as in etcd.
const FIRST_REVISION: u64 = 1;

impl User {
    /// The bcrypt hash of the password; `None` if the user logs in by certificate only.
    #[must_use]
    pub const fn password(&self) -> Option<&Secret> {
        self.password.as_ref()
    }

    /// The auth revision at which the user was added or last got a password. It identifies these
    /// credentials, and tokens of earlier ones are invalid.
    #[must_use]
    pub const fn login_revision(&self) -> u64 {
        self.login_revision
    }

    /// Its roles, in order.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(String::as_str)
    }

    /// Whether it has a role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.contains(role)
    }
}

impl Auth {
    /// Whether authentication is enabled.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The number of this state: every change of users, roles or permissions raises it.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The key that signs tokens.
    #[must_use]
    pub const fn token_key(&self) -> &Secret {
        &self.token_key
    }

    /// The user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// All users by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), user))
    }

    /// The permissions of a role, ordered by their first key.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&[Permission]> {
        self.roles.get(name).map(Vec::as_slice)
    }

    /// All roles by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &[Permission])> {
        self.roles.iter().map(|(name, permissions)| (name.as_str(), permissions.as_slice()))
    }

    /// What a user may do; `None` if it does not exist.
    #[must_use]
    pub fn grants(&self, user: &str) -> Option<Grants> {
        let user = self.users.get(user)?;
        if user.has_role(ROOT) {
            return Some(Grants::of_root());
        }
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        Some(Grants::of(roles.flatten()))
    }

    /// Runs a command that passed [`AuthCommand::check`]; returns whether it changed anything.
    fn run(&mut self, command: AuthCommand) -> Result<bool, AuthRefusal> {
        match command {
            AuthCommand::Enable { .. } if self.enabled => return Ok(false),
            AuthCommand::Enable { token_key } => {
                let root = self.users.get(ROOT).ok_or(AuthRefusal::RootUserMissing)?;
                if !root.has_role(ROOT) {
                    return Err(AuthRefusal::RootRoleMissing);
                }
                self.enabled = true;
                self.token_key = token_key;
                // As in etcd, the revision stays: users, roles and permissions are the same.
                return Ok(true);
            }
            AuthCommand::Disable if !self.enabled => return Ok(false),
            AuthCommand::Disable => self.enabled = false,
            AuthCommand::AddUser { name, password } => {
                if self.users.contains_key(&name) {
                    return Err(AuthRefusal::UserExists);
                }
                check_count("users", self.users.len(), NAMES_MAX)?;
                let login_revision = self.revision + 1;
                self.users.insert(name, User { password, login_revision, roles: BTreeSet::new() });
            }
            AuthCommand::DeleteUser { name } => {
                self.protect_root(name == ROOT)?;
                self.users.remove(&name).ok_or(AuthRefusal::UserNotFound)?;
            }
            AuthCommand::ChangePassword { name, password } => {
                let login_revision = self.revision + 1;
                let user = self.users.get_mut(&name).ok_or(AuthRefusal::UserNotFound)?;
                user.password = user.password.as_ref().map(|_old| password);
                user.login_revision = login_revision;
            }
            AuthCommand::GrantRole { user, role } => {
                let user = self.users.get_mut(&user).ok_or(AuthRefusal::UserNotFound)?;
                if role != ROOT && !self.roles.contains_key(&role) {
                    return Err(AuthRefusal::RoleNotFound);
                }
                check_count("roles of the user", user.roles.len(), GRANTS_MAX)?;
                if !user.roles.insert(role) {
                    return Ok(false);
                }
            }
            AuthCommand::RevokeRole { user, role } => {
                self.protect_root(user == ROOT && role == ROOT)?;
                let user = self.users.get_mut(&user).ok_or(AuthRefusal::UserNotFound)?;
                if !user.roles.remove(&role) {
                    return Err(AuthRefusal::RoleNotGranted);
                }
            }
            AuthCommand::AddRole { name } => {
                if self.roles.contains_key(&name) {
                    return Err(AuthRefusal::RoleExists);
                }
                check_count("roles", self.roles.len(), NAMES_MAX)?;
                self.roles.insert(name, Vec::new());
            }
            AuthCommand::DeleteRole { name } => {
                self.protect_root(name == ROOT)?;
                self.roles.remove(&name).ok_or(AuthRefusal::RoleNotFound)?;
                for user in self.users.values_mut() {
                    user.roles.remove(&name);
                }
            }
            AuthCommand::GrantPermission { role, permission } => {
                let permissions = self.roles.get_mut(&role).ok_or(AuthRefusal::RoleNotFound)?;
                match permissions.iter_mut().find(|one| one.range == permission.range) {
                    Some(present) => *present = permission,
                    None => {
                        check_count("permissions of the role", permissions.len(), GRANTS_MAX)?;
                        let after = |one: &Permission| one.range.start <= permission.range.start;
                        let at = permissions.partition_point(after);
                        permissions.insert(at, permission);
                    }
                }
            }
            AuthCommand::RevokePermission { role, range } => self.revoke(&role, &range)?,
        }
        self.revision += 1;
        Ok(true)
    }

    fn revoke(&mut self, role: &str, range: &KeyRange) -> Result<(), AuthRefusal> {
        let permissions = self.roles.get_mut(role).ok_or(AuthRefusal::RoleNotFound)?;
        let at = permissions.iter().position(|permission| permission.range == *range);
        permissions.remove(at.ok_or(AuthRefusal::PermissionNotGranted)?);
        Ok(())
    }

    /// Refuses to remove user `root` or its role while authentication is enabled.
    const fn protect_root(&self, is_root: bool) -> Result<(), AuthRefusal> {
        if self.enabled && is_root { Err(AuthRefusal::RootNeeded) } else { Ok(()) }
    }

    /// Everything as rows.
    fn rows(&self) -> impl Iterator<Item = AuthRow> {
        let state = AuthRow::State {
            enabled: self.enabled,
            revision: self.revision,
            token_key: self.token_key.clone(),
        };
        let users = self.users.iter().map(|(name, user)| AuthRow::User {
            name: name.clone(),
            password: user.password.clone(),
            login_revision: user.login_revision,
            roles: user.roles.clone(),
        });
        let roles = self.roles.iter().map(|(name, permissions)| AuthRow::Role {
            name: name.clone(),
            permissions: permissions.clone(),
        });
        std::iter::once(state).chain(users).chain(roles)
    }
}

fn check_count(what: &str, count: usize, limit: usize) -> Result<(), AuthRefusal> {
    if count < limit {
        return Ok(());
    }
    Err(AuthRefusal::TooMany { what: what.into(), limit: limit as u64 })
}

/// The store's part: the state with its hash and size.
#[derive(Debug, Default)]
pub(crate) struct AuthTable {
    /// Shared with readers and with a running snapshot walk: copied before it changes.
    auth: Arc<Auth>,
    hash: StateHash,
    bytes: u64,
}

impl AuthTable {
    pub(crate) const fn shared(&self) -> &Arc<Auth> {
        &self.auth
    }

    /// Whether a user, role or permission was ever changed. If not, the table is in no snapshot and
    /// contributes nothing to the hash, as before format 3.
    pub(crate) fn is_used(&self) -> bool {
        self.auth.revision > FIRST_REVISION
    }

    /// Whether an entry may run that was checked at `auth_revision`: 0 for entries that no client
    /// has requested. A client without a name has no rights while authentication is enabled.
    pub(crate) fn admit(&self, principal: &str, auth_revision: u64) -> Result<(), AuthRefusal> {
        let is_checked = !principal.is_empty() && auth_revision == self.auth.revision;
        if !self.auth.enabled || auth_revision == 0 || is_checked {
            return Ok(());
        }
        Err(AuthRefusal::RevisionChanged)
    }

    /// Runs a command; returns the auth revision after it.
    pub(crate) fn run(&mut self, command: AuthCommand) -> Result<u64, AuthRefusal> {
        // On a copy: a refused command may have been carried out in part.
        let mut next = Auth::clone(&self.auth);
        if next.run(command)? {
            self.auth = Arc::new(next);
            (self.hash, self.bytes) = self.sums();
        }
        Ok(self.auth.revision)
    }

    /// Checks a command by running it on a copy.
    pub(crate) fn check(&self, command: AuthCommand) -> Result<(), AuthRefusal> {
        Auth::clone(&self.auth).run(command).map(drop)
    }

    /// The rows for a snapshot.
    pub(crate) fn rows(auth: &Auth) -> impl Iterator<Item = AuthRow> {
        let is_used = auth.revision > FIRST_REVISION;
        is_used.then(|| auth.rows()).into_iter().flatten()
    }

    /// Adds a row of a snapshot; [`Self::restored`] follows the last one.
    pub(crate) fn restore(&mut self, row: AuthRow) -> Result<(), &'static str> {
        let auth = Arc::make_mut(&mut self.auth);
        let is_new = match row {
            AuthRow::State { revision, .. } if revision <= FIRST_REVISION => false,
            AuthRow::State { enabled, revision, token_key } => {
                let is_first = auth.revision == FIRST_REVISION;
                (auth.enabled, auth.revision, auth.token_key) = (enabled, revision, token_key);
                is_first
            }
            AuthRow::User { name, password, login_revision, roles } => {
                auth.users.insert(name, User { password, login_revision, roles }).is_none()
            }
            AuthRow::Role { name, permissions } => auth.roles.insert(name, permissions).is_none(),
        };
        if is_new { Ok(()) } else { Err("a user or role comes twice, or there was no change") }
    }

    /// Computes hash and size after the last row was restored.
    pub(crate) fn restored(&mut self) {
        (self.hash, self.bytes) = self.sums();
    }

    pub(crate) const fn hash(&self) -> StateHash {
        self.hash
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The hash, computed from the rows.
    pub(crate) fn computed_hash(&self) -> StateHash {
        self.sums().0
    }

    fn sums(&self) -> (StateHash, u64) {
        let (mut hash, mut bytes, mut scratch) = (StateHash::default(), 0, Vec::new());
        for row in Self::rows(&self.auth) {
            let (row_hash, row_bytes) = row.digest(&mut scratch);
            hash += row_hash;
            bytes += row_bytes + ROW_OVERHEAD_BYTES;
        }
        (hash, bytes)
    }

    /// Changes a user without updating the hash, as a memory error would.
    #[cfg(test)]
    pub(crate) fn damage(&mut self) {
        Arc::make_mut(&mut self.auth).revision ^= 4;
    }
}
