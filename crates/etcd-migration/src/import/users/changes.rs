//! Decides which steps give the destination the users and roles of the source.
//!
//! The users that an import has added have the role [`MARK`] until it ends, so that a later command
//! can tell them from those that the cluster had before. Only they are changed and deleted with
//! their originals.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mainstay_etcd_protocol::authpb::Permission;
use mainstay_kv::auth::ROOT;

use crate::{
    db_file::reader::users::{SnapshotRole, SnapshotUser, SnapshotUsersAndRoles},
    import::destination::Login,
};

/// The role of copied users. It allows nothing.
pub(super) const MARK: &str = "imported-from-etcd";

/// A change of the destination. Passwords are hashes, and empty for none.
#[derive(Clone, PartialEq)]
#[cfg_attr(test, derive(Debug))]
pub(super) enum Step {
    AddRole(String),
    DeleteRole(String),
    GrantPermission(String, Permission),
    RevokePermission(String, Permission),
    AddUser(String, Bytes),
    DeleteUser(String),
    SetPassword(String, Bytes),
    GrantRole { user: String, role: String },
    RevokeRole { user: String, role: String },
    Enable,
}

/// The difference between two sides.
#[derive(Default)]
pub(super) struct UserChanges {
    pub(super) steps: Vec<Step>,
    /// The users that keep their passwords.
    pub(super) kept_passwords: Vec<String>,
}

impl UserChanges {
    /// The cluster's own users gain roles only if this command `ends_import`, because nothing would
    /// take them away again.
    pub(super) fn between(
        here: &SnapshotUsersAndRoles,
        wanted: &SnapshotUsersAndRoles,
        ends_import: bool,
    ) -> Self {
        let mut changes = Self::default();
        let (users_here, users_wanted) = (users_by_name(here), users_by_name(wanted));
        let roles_here: BTreeMap<_, _> =
            here.roles.iter().map(|role| (&*role.name, role)).collect();
        let is_gone =
            |user: &&SnapshotUser| is_copy(user) && !users_wanted.contains_key(&*user.name);
        let gone = here
            .users
            .iter()
            .filter(is_gone)
            .filter(|user| !(here.is_enabled && user.name == ROOT));
        changes.steps.extend(gone.map(|user| Step::DeleteUser(user.name.clone())));
        if !wanted.users.is_empty() && !roles_here.contains_key(MARK) {
            changes.steps.push(Step::AddRole(MARK.to_owned()));
        }
        for role in &wanted.roles {
            changes.copy_role(roles_here.get(&*role.name).copied(), role);
        }
        for user in &wanted.users {
            changes.copy_user(users_here.get(&*user.name).copied(), user, ends_import);
        }
        let held_by = |copies: bool| -> BTreeSet<&str> {
            let users = here.users.iter().filter(|user| is_copy(user) == copies);
            users.flat_map(|user| &user.roles).map(String::as_str).collect()
        };
        let mut needed = held_by(false);
        needed.extend(wanted.roles.iter().map(|role| &*role.name).chain([MARK, ROOT]));
        let unused = &held_by(true) - &needed;
        changes.steps.extend(unused.into_iter().map(|role| Step::DeleteRole(role.to_owned())));
        changes.steps.extend((wanted.is_enabled && !here.is_enabled).then_some(Step::Enable));
        changes
    }

    fn copy_role(&mut self, here: Option<&SnapshotRole>, wanted: &SnapshotRole) {
        let name = || wanted.name.clone();
        self.steps.extend(here.is_none().then(|| Step::AddRole(name())));
        let present = here.map_or(&[][..], |role| &role.permissions);
        let extra = present.iter().filter(|it| !wanted.permissions.contains(it));
        self.steps.extend(extra.map(|it| Step::RevokePermission(name(), it.clone())));
        let missing = wanted.permissions.iter().filter(|it| !present.contains(it));
        self.steps.extend(missing.map(|it| Step::GrantPermission(name(), it.clone())));
    }

    fn copy_user(
        &mut self,
        mut here: Option<&SnapshotUser>,
        wanted: &SnapshotUser,
        ends_import: bool,
    ) {
        let name = || wanted.name.clone();
        let is_own = here.is_some_and(|user| !is_copy(user));
        if let Some(user) = here.filter(|user| user.password != wanted.password) {
            // Whether a user has a password is fixed, and root cannot be deleted.
            let is_same_kind = user.password.is_empty() == wanted.password.is_empty();
            if is_own || (!is_same_kind && user.name == ROOT) {
                self.kept_passwords.push(name());
            } else if is_same_kind {
                self.steps.push(Step::SetPassword(name(), wanted.password.clone()));
            } else {
                self.steps.push(Step::DeleteUser(name()));
                here = None;
            }
        }
        if here.is_none() {
            self.steps.push(Step::AddUser(name(), wanted.password.clone()));
            self.steps.push(Step::GrantRole { user: name(), role: MARK.to_owned() });
        }
        let present = here.map_or(&[][..], |user| &user.roles);
        let is_root = |role: &str| wanted.name == ROOT && role == ROOT;
        for role in present.iter().filter(|role| !wanted.roles.contains(role)) {
            if !is_own && role != MARK && !is_root(role) {
                self.steps.push(Step::RevokeRole { user: name(), role: role.clone() });
            }
        }
        for role in wanted.roles.iter().filter(|role| !present.contains(role)) {
            if !is_own || ends_import || is_root(role) {
                self.steps.push(Step::GrantRole { user: name(), role: role.clone() });
            }
        }
    }
}

/// Whether `login` is certainly that of an administrator of the destination once that has the users.
pub(super) fn stays_administrator(
    login: &Login,
    here: &SnapshotUsersAndRoles,
    wanted: &SnapshotUsersAndRoles,
) -> bool {
    // The hashes of the cluster's own users are not known, so their passwords cannot be checked.
    let is_own = here.users.iter().any(|user| user.name == login.name && !is_copy(user));
    !is_own
        && wanted.users.iter().find(|user| user.name == login.name).is_some_and(|user| {
            let hash = String::from_utf8_lossy(&user.password);
            (user.name == ROOT || user.roles.iter().any(|role| role == ROOT))
                && bcrypt::verify(&login.password, &hash).unwrap_or(false)
        })
}

fn is_copy(user: &SnapshotUser) -> bool {
    user.roles.iter().any(|role| role == MARK)
}

fn users_by_name(side: &SnapshotUsersAndRoles) -> BTreeMap<&str, &SnapshotUser> {
    side.users.iter().map(|user| (&*user.name, user)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(users: &[(&str, &'static str, &[&str])], roles: &[&str]) -> SnapshotUsersAndRoles {
        let user = |(name, hash, roles): &(&str, &'static str, &[&str])| SnapshotUser {
            name: (*name).to_owned(),
            password: Bytes::from(*hash),
            roles: roles.iter().map(ToString::to_string).collect(),
        };
        let role = |name: &&str| SnapshotRole { name: (*name).to_owned(), permissions: Vec::new() };
        let (users, roles) = (users.iter().map(user).collect(), roles.iter().map(role).collect());
        SnapshotUsersAndRoles { users, roles, is_enabled: true, omitted: Vec::new() }
    }

    #[test]
    fn copies_follow_their_originals_and_the_clusters_own_users_only_gain_roles_at_the_end() {
        let here = side(
            &[
                ("ann", "1", &[MARK, "old"]),
                ("bob", "1", &[MARK]),
                ("eve", "1", &["own"]),
                ("own", "1", &[]),
            ],
            &[MARK, "app", "old", "own"],
        );
        let wanted = side(&[("ann", "2", &[]), ("eve", "2", &["app"])], &["app"]);
        let mut steps = vec![
            Step::DeleteUser("bob".into()),
            Step::SetPassword("ann".into(), "2".into()),
            Step::RevokeRole { user: "ann".into(), role: "old".into() },
            Step::DeleteRole("old".into()),
        ];
        let following = UserChanges::between(&here, &wanted, false);
        assert_eq!((&following.steps, following.kept_passwords), (&steps, vec!["eve".to_owned()]));
        steps.insert(3, Step::GrantRole { user: "eve".into(), role: "app".into() });
        assert_eq!(UserChanges::between(&here, &wanted, true).steps, steps);
    }
}
