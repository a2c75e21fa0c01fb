//! The effect of each command on users and roles.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_kv_types::limits::RoleLimit;

use super::{Auth, User};
use crate::{
    KeyRange, TOKEN_VERIFIERS_FORMAT, TokenVerifier,
    auth::{
        AuthCommand, AuthRefusal, GRANTS_MAX, NAMES_MAX, Permission, REVOCATIONS_FORMAT, ROOT,
        Secret,
        rows::{RowId, Subject},
    },
};

/// The state after a command.
pub(in crate::auth) struct Change {
    pub(in crate::auth) after: Auth,
    /// The rows that may differ from those before the command.
    pub(in crate::auth) rows: BTreeSet<RowId>,
    records_revocations: bool,
}

/// What a command does to the auth revision.
enum Revision {
    Stays,
    Rises,
}

impl Auth {
    /// Runs a command that passed [`AuthCommand::check`] on a copy, under the replicated `format`.
    pub(in crate::auth) fn changed_by(
        &self,
        command: AuthCommand,
        format: u64,
    ) -> Result<Change, AuthRefusal> {
        let mut change = Change {
            after: self.clone(),
            rows: BTreeSet::from([RowId::State]),
            records_revocations: format >= REVOCATIONS_FORMAT,
        };
        let enables = matches!(command, AuthCommand::Enable { .. });
        if let Revision::Rises = change.run(command)? {
            change.after.revision += 1;
            if !change.after.revocations.contains_key(&Subject::Everybody) {
                // Earlier changes were not recorded, so any of them may have taken rights away.
                change.record(Subject::Everybody, self.revision);
            }
        }
        if enables && format >= TOKEN_VERIFIERS_FORMAT {
            change.after.verifiers.get_or_insert_default();
            change.rows.insert(RowId::Verifiers);
        }
        Ok(change)
    }

    /// Makes a change of the keys of tokens on a copy. The auth revision stays, because no right changes.
    pub(in crate::auth) fn with_token_keys(&self, keys: TokenKeyChange) -> Change {
        let mut after = self.clone();
        if after.enabled {
            let verifiers = after.verifiers.get_or_insert_default();
            match keys {
                TokenKeyChange::RetireSharedKey => {}
                TokenKeyChange::Add(key) if verifiers.contains(&key) => {}
                TokenKeyChange::Add(key) => {
                    verifiers.push(key);
                    verifiers.drain(..verifiers.len().saturating_sub(TOKEN_VERIFIERS_MAX));
                }
                TokenKeyChange::EndAllTokens(token_key) => {
                    verifiers.clear();
                    after.token_key = token_key;
                }
            }
        } else if let TokenKeyChange::EndAllTokens(_unused) = keys {
            after.verifiers = None;
        }
        let rows = BTreeSet::from([RowId::State, RowId::Verifiers]);
        Change { after, rows, records_revocations: false }
    }
}

/// The most verifiers that are kept; each site of a pair and each rebuilt site adds one.
const TOKEN_VERIFIERS_MAX: usize = 32;

/// A change of the keys of tokens, which has an effect only while authentication is enabled.
pub(crate) enum TokenKeyChange {
    /// Tokens that the replicated key has signed end, and it signs none any more.
    RetireSharedKey,
    /// Tokens of this key are accepted from now on.
    Add(TokenVerifier),
    /// No earlier token or key counts any more. New tokens are bound to these random bytes.
    EndAllTokens(Secret),
}

impl Change {
    fn run(&mut self, command: AuthCommand) -> Result<Revision, AuthRefusal> {
        match command {
            // As in etcd, the revision stays: users, roles and permissions are the same.
            AuthCommand::Enable { token_key } => {
                self.enable(token_key)?;
                return Ok(Revision::Stays);
            }
            AuthCommand::Disable if !self.after.enabled => return Ok(Revision::Stays),
            AuthCommand::Disable => {
                self.after.enabled = false;
                self.revoke(Subject::Everybody);
            }
            AuthCommand::AddUser { name, password } => self.add_user(name, password)?,
            AuthCommand::DeleteUser { name } => self.delete_user(&name)?,
            AuthCommand::ChangePassword { name, password } => {
                let login_revision = self.next_revision();
                let user = self.user_mut(&name)?;
                user.password = user.password.as_ref().map(|_old| password);
                user.login_revision = login_revision;
                self.revoke(Subject::Somebody);
            }
            AuthCommand::GrantRole { user, role } => return self.grant_role(user, role),
            AuthCommand::RevokeRole { user, role } => {
                self.protect_root(user == ROOT && role == ROOT)?;
                self.revoke_role(user, role)?;
            }
            AuthCommand::AddRole { name } => self.add_role(name)?,
            AuthCommand::DeleteRole { name } => self.delete_role(&name)?,
            AuthCommand::GrantPermission { role, permission } => {
                self.grant_permission(role, permission)?;
            }
            AuthCommand::RevokePermission { role, range } => {
                self.revoke_permission(role, &range)?
            }
            AuthCommand::LimitRole { role, limits } => self.limit_role(role, limits)?,
            AuthCommand::SetProtection(settings) => self.set_protection(settings)?,
        }
        Ok(Revision::Rises)
    }

    fn enable(&mut self, token_key: Secret) -> Result<(), AuthRefusal> {
        if self.after.enabled {
            return Ok(());
        }
        let root = self.after.users.get(ROOT).ok_or(AuthRefusal::RootUserMissing)?;
        if !root.has_role(ROOT) {
            return Err(AuthRefusal::RootRoleMissing);
        }
        (self.after.enabled, self.after.token_key) = (true, token_key);
        Ok(())
    }

    fn add_user(&mut self, name: String, password: Option<Secret>) -> Result<(), AuthRefusal> {
        if self.after.users.contains_key(&name) {
            return Err(AuthRefusal::UserExists);
        }
        check_count("users", self.after.users.size(), NAMES_MAX)?;
        let user = User { password, login_revision: self.next_revision(), roles: BTreeSet::new() };
        self.rows.insert(RowId::User(name.clone()));
        self.after.users.insert_mut(name, user);
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), AuthRefusal> {
        self.protect_root(name == ROOT)?;
        for role in std::mem::take(&mut self.user_mut(name)?.roles) {
            self.after.holders.remove_mut(&(role, name.to_owned()));
        }
        self.after.users.remove_mut(name);
        self.forget(Subject::User(name.to_owned()));
        self.revoke(Subject::Somebody);
        Ok(())
    }

    fn grant_role(&mut self, name: String, role: String) -> Result<Revision, AuthRefusal> {
        let role_exists = role == ROOT || self.after.roles.contains_key(&role);
        let user = self.user_mut(&name)?;
        if !role_exists {
            return Err(AuthRefusal::RoleNotFound);
        }
        check_count("roles of the user", user.roles.len(), GRANTS_MAX)?;
        if !user.roles.insert(role.clone()) {
            return Ok(Revision::Stays);
        }
        self.after.holders.insert_mut((role, name));
        Ok(Revision::Rises)
    }

    fn revoke_role(&mut self, name: String, role: String) -> Result<(), AuthRefusal> {
        if !self.user_mut(&name)?.roles.remove(&role) {
            return Err(AuthRefusal::RoleNotGranted);
        }
        self.after.holders.remove_mut(&(role, name.clone()));
        self.revoke(Subject::User(name));
        Ok(())
    }

    fn add_role(&mut self, name: String) -> Result<(), AuthRefusal> {
        if self.after.roles.contains_key(&name) {
            return Err(AuthRefusal::RoleExists);
        }
        check_count("roles", self.after.roles.size(), NAMES_MAX)?;
        self.rows.insert(RowId::Role(name.clone()));
        self.after.roles.insert_mut(name, Vec::new());
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), AuthRefusal> {
        self.protect_root(name == ROOT)?;
        if !self.after.roles.remove_mut(name) {
            return Err(AuthRefusal::RoleNotFound);
        }
        self.rows.insert(RowId::Role(name.to_owned()));
        self.forget(Subject::Role(name.to_owned()));
        self.after.limits.remove_mut(name);
        self.rows.insert(RowId::Limits(name.to_owned()));
        let holders = self.after.holders.clone();
        let from_role = holders.range((name.to_owned(), String::new())..);
        for (role, user) in from_role.take_while(|(role, _user)| role == name) {
            self.revoke_role(user.clone(), role.clone())?;
        }
        Ok(())
    }

    fn grant_permission(&mut self, role: String, new: Permission) -> Result<(), AuthRefusal> {
        let permissions = self.role_mut(&role)?;
        let Some(present) = permissions.iter_mut().find(|one| one.range == new.range) else {
            check_count("permissions of the role", permissions.len(), GRANTS_MAX)?;
            let at = permissions.partition_point(|one| one.range.start <= new.range.start);
            permissions.insert(at, new);
            return Ok(());
        };
        let is_narrower = !new.access.includes(present.access);
        *present = new;
        if is_narrower {
            self.revoke(Subject::Role(role));
        }
        Ok(())
    }

    fn revoke_permission(&mut self, role: String, range: &KeyRange) -> Result<(), AuthRefusal> {
        let permissions = self.role_mut(&role)?;
        let at = permissions.iter().position(|permission| permission.range == *range);
        permissions.remove(at.ok_or(AuthRefusal::PermissionNotGranted)?);
        self.revoke(Subject::Role(role));
        Ok(())
    }

    fn limit_role(
        &mut self,
        role: String,
        changes: BTreeMap<RoleLimit, Option<u64>>,
    ) -> Result<(), AuthRefusal> {
        self.after.roles.get(&role).ok_or(AuthRefusal::RoleNotFound)?;
        let mut limits = self.after.limits.get(&role).cloned().unwrap_or_default();
        for (limit, value) in changes {
            match value {
                Some(value) => limits.insert(limit, value),
                None => limits.remove(&limit),
            };
        }
        self.rows.insert(RowId::Limits(role.clone()));
        if limits.is_empty() {
            self.after.limits.remove_mut(&role);
        } else {
            self.after.limits.insert_mut(role, limits);
        }
        Ok(())
    }

    fn set_protection(
        &mut self,
        changes: BTreeMap<String, Option<String>>,
    ) -> Result<(), AuthRefusal> {
        for (key, value) in changes {
            self.rows.insert(RowId::Protection(key.clone()));
            self.after.protection.remove_mut(&key);
            if let Some(value) = value {
                check_count("stored settings", self.after.protection.size(), NAMES_MAX)?;
                self.after.protection.insert_mut(key, value);
            }
        }
        Ok(())
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, AuthRefusal> {
        self.rows.insert(RowId::User(name.to_owned()));
        self.after.users.get_mut(name).ok_or(AuthRefusal::UserNotFound)
    }

    fn role_mut(&mut self, name: &str) -> Result<&mut Vec<Permission>, AuthRefusal> {
        self.rows.insert(RowId::Role(name.to_owned()));
        self.after.roles.get_mut(name).ok_or(AuthRefusal::RoleNotFound)
    }

    /// Records that this change takes a right from `subject`.
    fn revoke(&mut self, subject: Subject) {
        self.record(Subject::Somebody, self.next_revision());
        self.record(subject, self.next_revision());
    }

    fn record(&mut self, subject: Subject, revision: u64) {
        if self.records_revocations {
            self.rows.insert(RowId::Revocation(subject.clone()));
            self.after.revocations.insert_mut(subject, revision);
        }
    }

    /// Drops the record of a user or role that is deleted.
    fn forget(&mut self, subject: Subject) {
        self.after.revocations.remove_mut(&subject);
        self.rows.insert(RowId::Revocation(subject));
    }

    const fn next_revision(&self) -> u64 {
        self.after.revision + 1
    }

    /// Refuses to remove user `root` or its role while authentication is enabled.
    const fn protect_root(&self, is_root: bool) -> Result<(), AuthRefusal> {
        if self.after.enabled && is_root { Err(AuthRefusal::RootNeeded) } else { Ok(()) }
    }
}

fn check_count(what: &str, count: usize, limit: usize) -> Result<(), AuthRefusal> {
    if count < limit {
        return Ok(());
    }
    Err(AuthRefusal::TooMany { what: what.into(), limit: limit as u64 })
}
