//! Users, roles and their permissions at one auth revision, and their rows.
//!
//! The maps are persistent: a clone shares all their nodes, and a change copies only the path to
//! the changed entry. A change therefore costs about the same however many users there are.

pub(super) mod changes;

use std::collections::BTreeSet;

use mainstay_kv_types::limits::RoleLimits;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::{
    TokenVerifier,
    auth::{
        AuthRow, Grants, Permission, ROOT, Secret,
        rows::{RowId, Subject},
    },
};

/// The auth revision of a new store, as in etcd.
const FIRST_REVISION: u64 = 1;

/// Users, roles and permissions at one auth revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    token_key: Secret,
    verifiers: Option<Vec<TokenVerifier>>,
    users: RedBlackTreeMapSync<String, User>,
    roles: RedBlackTreeMapSync<String, Vec<Permission>>,
    /// The auth revision at which each subject last lost a right.
    revocations: RedBlackTreeMapSync<Subject, u64>,
    /// The limits of the roles that have any.
    limits: RedBlackTreeMapSync<String, RoleLimits>,
    protection: RedBlackTreeMapSync<String, String>,
    /// Each role with each user that has it. It is derived from `users`.
    holders: RedBlackTreeSetSync<(String, String)>,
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
            verifiers: None,
            users: RedBlackTreeMapSync::new_sync(),
            roles: RedBlackTreeMapSync::new_sync(),
            revocations: RedBlackTreeMapSync::new_sync(),
            limits: RedBlackTreeMapSync::new_sync(),
            protection: RedBlackTreeMapSync::new_sync(),
            holders: RedBlackTreeSetSync::new_sync(),
        }
    }
}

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

    /// The public keys that verify tokens, oldest first. `None` before format 8, when
    /// [`Self::token_key`] itself signs them.
    #[must_use]
    pub fn token_verifiers(&self) -> Option<&[TokenVerifier]> {
        self.verifiers.as_deref()
    }

    /// Random bytes that every token is bound to. They are drawn anew when authentication is enabled and
    /// when a cluster is restored, which ends all tokens. With verifiers, they are no secret.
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

    /// The roles that have limits, by name.
    pub fn limited_roles(&self) -> impl Iterator<Item = (&str, &RoleLimits)> {
        self.limits.iter().map(|(role, limits)| (role.as_str(), limits))
    }

    /// The limits of a role; `None` if it has none.
    #[must_use]
    pub fn role_limits(&self, role: &str) -> Option<&RoleLimits> {
        self.limits.get(role)
    }

    /// The limits that apply to `user`, each with its role. None applies to root, or while
    /// authentication is disabled.
    pub fn limits_of(&self, user: &str) -> impl Iterator<Item = (&str, &RoleLimits)> + use<'_> {
        let user =
            (self.enabled && !self.limits.is_empty()).then(|| self.users.get(user)).flatten();
        let roles = user.filter(|user| !user.has_role(ROOT)).into_iter().flat_map(User::roles);
        roles.filter_map(|role| Some((role, self.limits.get(role)?)))
    }

    /// The users that have `role`, by name.
    pub fn holders<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a str> {
        let from_role = self.holders.range((role.to_owned(), String::new())..);
        from_role.take_while(move |(held, _user)| held == role).map(|(_role, user)| user.as_str())
    }

    /// Whether `user` has the role `root`.
    #[must_use]
    pub fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.has_role(ROOT))
    }

    /// The stored settings by which nodes limit their clients.
    pub fn protection(&self) -> impl Iterator<Item = (&str, &str)> {
        self.protection.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Whether any limits are stored, which an older snapshot format cannot express.
    pub(crate) fn has_limits(&self) -> bool {
        !self.limits.is_empty() || !self.protection.is_empty()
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

    /// Whether a user, role or permission was ever changed. If not, there are no rows, so that
    /// snapshots and the hash are as before format 3.
    pub(crate) const fn is_used(&self) -> bool {
        self.revision > FIRST_REVISION
    }

    /// The rows of a snapshot, without the first `skipped` ones.
    pub(crate) fn rows(&self, skipped: usize) -> impl Iterator<Item = AuthRow> {
        // Each part is skipped before its names are cloned.
        let in_users = skipped.saturating_sub(1);
        let in_roles = in_users.saturating_sub(self.users.size());
        let in_revocations = in_roles.saturating_sub(self.roles.size());
        let in_verifiers = in_revocations.saturating_sub(self.revocations.size());
        let in_limits = in_verifiers.saturating_sub(self.verifiers.is_some().into());
        let in_protection = in_limits.saturating_sub(self.limits.size());
        let state = (skipped == 0).then_some(RowId::State);
        let users = self.users.keys().skip(in_users).cloned().map(RowId::User);
        let roles = self.roles.keys().skip(in_roles).cloned().map(RowId::Role);
        let revocations =
            self.revocations.keys().skip(in_revocations).cloned().map(RowId::Revocation);
        state
            .into_iter()
            .chain(users)
            .chain(roles)
            .chain(revocations)
            .chain((in_verifiers == 0).then_some(RowId::Verifiers))
            .chain(self.limits.keys().skip(in_limits).cloned().map(RowId::Limits))
            .chain(self.protection.keys().skip(in_protection).cloned().map(RowId::Protection))
            .filter_map(|id| self.row(&id))
    }

    /// The row `id`, if it exists.
    pub(super) fn row(&self, id: &RowId) -> Option<AuthRow> {
        match id {
            RowId::State => self.is_used().then(|| AuthRow::State {
                enabled: self.enabled,
                revision: self.revision,
                token_key: self.token_key.clone(),
            }),
            RowId::Verifiers => self.verifiers.clone().map(AuthRow::Verifiers),
            RowId::Limits(role) => {
                Some(AuthRow::Limits { role: role.clone(), limits: self.limits.get(role)?.clone() })
            }
            RowId::Protection(key) => Some(AuthRow::Protection {
                key: key.clone(),
                value: self.protection.get(key)?.clone(),
            }),
            RowId::User(name) => {
                let User { password, login_revision, roles } = self.users.get(name)?.clone();
                Some(AuthRow::User { name: name.clone(), password, login_revision, roles })
            }
            RowId::Role(name) => {
                let permissions = self.roles.get(name)?.clone();
                Some(AuthRow::Role { name: name.clone(), permissions })
            }
            RowId::Revocation(subject) => {
                let revision = *self.revocations.get(subject)?;
                Some(AuthRow::Revocation { subject: subject.clone(), revision })
            }
        }
    }

    /// Adds a row of a snapshot.
    pub(super) fn restore(&mut self, row: AuthRow) -> Result<(), &'static str> {
        if self.row(&row.id()).is_some() {
            return Err("a user, role or revocation comes twice");
        }
        match row {
            AuthRow::State { revision, .. } if revision <= FIRST_REVISION => {
                return Err("users and roles are listed, but they never changed");
            }
            AuthRow::State { enabled, revision, token_key } => {
                (self.enabled, self.revision, self.token_key) = (enabled, revision, token_key);
            }
            _ if !self.is_used() => return Err("a user or role precedes the auth revision"),
            AuthRow::User { name, password, login_revision, roles } => {
                for role in &roles {
                    self.holders.insert_mut((role.clone(), name.clone()));
                }
                self.users.insert_mut(name, User { password, login_revision, roles });
            }
            AuthRow::Role { name, permissions } => self.roles.insert_mut(name, permissions),
            AuthRow::Verifiers(keys) => self.verifiers = Some(keys),
            AuthRow::Limits { role, limits } => self.limits.insert_mut(role, limits),
            AuthRow::Protection { key, value } => self.protection.insert_mut(key, value),
            AuthRow::Revocation { subject, revision } => {
                self.revocations.insert_mut(subject, revision);
            }
        }
        Ok(())
    }

    /// Changes the revision, as a memory error would.
    #[cfg(test)]
    pub(super) const fn damage(&mut self) {
        self.revision ^= 4;
    }
}

impl Auth {
    /// Whether `principal` still has every right that it had at the auth revision `checked_at`.
    ///
    /// Every change that takes a right away is recorded with its auth revision, under the user or
    /// role that it concerns.
    ///
    /// Nothing is recorded before [`REVOCATIONS_FORMAT`](crate::REVOCATIONS_FORMAT). Until the first
    /// change under that format, a check holds only at the revision at which it was made.
    ///
    /// A principal that is not a user may stand for any users, such as
    /// [`SEVERAL_USERS`](crate::auth::SEVERAL_USERS), or be a deleted one. For it, every revocation
    /// counts.
    #[must_use]
    pub fn has_kept_rights(&self, principal: &str, checked_at: u64) -> bool {
        checked_at == self.revision
            || (self.last_revocation(principal)..self.revision).contains(&checked_at)
    }

    /// Whether revocations are recorded, which an older snapshot format cannot express.
    pub(crate) fn has_revocations(&self) -> bool {
        !self.revocations.is_empty()
    }

    /// The auth revision at which `principal` last lost a right, or may have.
    fn last_revocation(&self, principal: &str) -> u64 {
        let Some(&of_everybody) = self.revocations.get(&Subject::Everybody) else {
            return self.revision;
        };
        let revision_of = |subject| self.revocations.get(&subject).copied().unwrap_or(0);
        let Some(user) = self.users.get(principal) else {
            return of_everybody.max(revision_of(Subject::Somebody));
        };
        let of_user = revision_of(Subject::User(principal.to_owned()));
        let of_roles = user.roles.iter().map(|role| revision_of(Subject::Role(role.clone())));
        // The login revision covers a new password, and an earlier user of the same name.
        of_roles.chain([of_everybody, of_user, user.login_revision]).max().unwrap_or(0)
    }
}
