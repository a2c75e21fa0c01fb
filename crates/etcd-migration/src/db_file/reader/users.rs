//! The users and roles in a database file of etcd.
//!
//! Password hashes are copied unchanged, since both use bcrypt.
//!
//! etcd stores names and permissions that a cluster refuses. Each of them is left out and reported,
//! which never gives anybody a right that they did not have.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use mainstay_etcd_protocol::{
    authpb::{self, permission::Type},
    convert::stored_permission,
};
use mainstay_kv::{AuthCommand, Command, auth::Secret};
use mainstay_world::secret_bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::{
    bbolt::{FileBytes, FileReader},
    db_file::{
        RoleRow, UserRow,
        reader::{SavedDatabaseError, StoreBuilder, entries, number, open, value},
    },
};

/// The key that signs tokens.
pub(crate) type TokenKey = [u8; 32];

pub(crate) fn new_token_key() -> TokenKey {
    let mut key = TokenKey::default();
    secret_bytes(&mut key);
    key
}

/// The rows of users and roles, as they are stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AuthRows {
    pub(super) is_enabled: bool,
    /// Counts their changes.
    pub(super) revision: u64,
    pub(super) roles: Vec<Bytes>,
    pub(super) users: Vec<Bytes>,
}

impl AuthRows {
    pub(super) fn read<S: FileBytes<Error = io::Error>>(
        file: &mut FileReader<S>,
    ) -> Result<Self, SavedDatabaseError> {
        let row = |_name: &[u8], row: &[u8]| Some(Bytes::copy_from_slice(row));
        Ok(Self {
            is_enabled: value(file, "auth", b"authEnabled")?.is_some_and(|enabled| enabled == [1]),
            revision: number(value(file, "auth", b"authRevision")?),
            roles: entries(file, "authRoles", row)?,
            users: entries(file, "authUsers", row)?,
        })
    }
}

/// A role of a database file.
#[derive(Debug, Clone, PartialEq)]
pub struct SnapshotRole {
    /// Its name.
    pub name: String,
    /// What it allows.
    pub permissions: Vec<authpb::Permission>,
}

/// A user of a database file. Its `Debug` form lacks the hash.
#[derive(Clone, PartialEq, Eq)]
pub struct SnapshotUser {
    /// Its name.
    pub name: String,
    /// The hash of its password; empty if it has none.
    pub password: Bytes,
    /// The names of its roles.
    pub roles: Vec<String>,
}

impl std::fmt::Debug for SnapshotUser {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SavedUser").field("name", &self.name).finish_non_exhaustive()
    }
}

/// All users and roles of a database file.
#[derive(Debug, Clone, Default)]
pub struct SnapshotUsersAndRoles {
    /// The roles.
    pub roles: Vec<SnapshotRole>,
    /// The users.
    pub users: Vec<SnapshotUser>,
    /// Whether authentication was enabled.
    pub is_enabled: bool,
    /// What the file has besides, and why it was left out: a phrase for each.
    pub omitted: Vec<String>,
}

impl SnapshotUsersAndRoles {
    /// Reads the users and roles from a file of `len` bytes, skipping its keys. A store accepts
    /// all that are returned.
    ///
    /// # Errors
    /// [`SavedDatabaseError`].
    pub fn read(
        source: impl FileBytes<Error = io::Error>,
        len: u64,
    ) -> Result<Self, SavedDatabaseError> {
        let (mut file, _had_hash) = open(source, len)?;
        Self::add(&AuthRows::read(&mut file)?, &new_token_key(), &mut StoreBuilder::begin(len)?)
    }

    /// Adds the roles and users of a file to a store, and enables authentication if it was.
    pub(super) fn add(
        rows: &AuthRows,
        token_key: &TokenKey,
        store: &mut StoreBuilder,
    ) -> Result<Self, SavedDatabaseError> {
        let mut saved = Self { is_enabled: rows.is_enabled, ..Self::default() };
        for role in &rows.roles {
            saved.add_role(decoded(role, "authRoles")?, store);
        }
        for user in &rows.users {
            saved.add_user(decoded(user, "authUsers")?, store);
        }
        if rows.is_enabled {
            let token_key = Secret::new(Bytes::copy_from_slice(token_key));
            store.apply(Command::Auth(AuthCommand::Enable { token_key }))?;
        }
        Ok(saved)
    }

    fn add_role(&mut self, row: RoleRow, store: &mut StoreBuilder) {
        let what = format!("the role {}", quoted(&row.name));
        let added = named(&row.name, store, |name| AuthCommand::AddRole { name });
        let Some(name) = self.kept(added, || what.clone()) else { return };
        let mut permissions = joined(row.permissions);
        permissions.retain(|permission| {
            let granted = if Type::try_from(permission.perm_type).is_ok() {
                let (role, permission) = (name.clone(), stored_permission(permission));
                run(store, AuthCommand::GrantPermission { role, permission })
            } else {
                Err("its type is unknown".to_owned())
            };
            let (from, to) = (quoted(&permission.key), quoted(&permission.range_end));
            self.kept(granted, || format!("the permission of {what} from {from} to {to}")).is_some()
        });
        self.roles.push(SnapshotRole { name, permissions });
    }

    fn add_user(&mut self, row: UserRow, store: &mut StoreBuilder) {
        let what = format!("the user {}", quoted(&row.name));
        // etcd may store a hash for a user without a password, and never accepts it.
        let has_none = row.options.is_some_and(|options| options.no_password);
        let password = if has_none { Bytes::new() } else { row.password };
        let added = named(&row.name, store, |name| {
            let password = (!password.is_empty()).then(|| Secret::new(password.clone()));
            AuthCommand::AddUser { name, password }
        });
        let Some(name) = self.kept(added, || what.clone()) else { return };
        let roles = row.roles.iter().filter_map(|role| {
            let grant = |role| AuthCommand::GrantRole { user: name.clone(), role };
            self.kept(named(role, store, grant), || format!("the role {} of {what}", quoted(role)))
        });
        let roles = roles.collect();
        self.users.push(SnapshotUser { name, password, roles });
    }

    /// Notes `what` as omitted if it was refused.
    fn kept<T>(&mut self, added: Result<T, String>, what: impl FnOnce() -> String) -> Option<T> {
        added.map_err(|why| self.omitted.push(format!("{}: {why}", what()))).ok()
    }
}

/// Permissions with the same effect in a store as in etcd, where a range may begin with the empty
/// key, and may have one permission to read and another to write.
fn joined(stored: Vec<authpb::Permission>) -> Vec<authpb::Permission> {
    let mut permissions: Vec<authpb::Permission> = Vec::new();
    let mut indexes = BTreeMap::new();
    for mut permission in stored {
        if permission.key.is_empty() && !permission.range_end.is_empty() {
            // No key is empty, so this is the lowest one.
            permission.key = Bytes::from_static(b"\0");
        }
        if Type::try_from(permission.perm_type).is_ok() {
            let range = (permission.key.clone(), permission.range_end.clone());
            let at = *indexes.entry(range).or_insert(permissions.len());
            if let Some(same) = permissions.get_mut(at) {
                if same.perm_type != permission.perm_type {
                    same.set_perm_type(Type::Readwrite);
                }
                continue;
            }
        }
        permissions.push(permission);
    }
    permissions
}

/// Runs the command for a name; returns the name, or why it is refused.
fn named(
    name: &[u8],
    store: &mut StoreBuilder,
    command: impl FnOnce(String) -> AuthCommand,
) -> Result<String, String> {
    let name = str::from_utf8(name).map_err(|_other| "its name is not UTF-8".to_owned())?;
    run(store, command(name.to_owned())).map(|()| name.to_owned())
}

fn run(store: &mut StoreBuilder, command: AuthCommand) -> Result<(), String> {
    store.apply(Command::Auth(command)).map_err(|error| match error {
        SavedDatabaseError::Refused { refusal, .. } => refusal.to_string(),
        other => other.to_string(),
    })
}

fn quoted(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => format!("{text:?}"),
        Err(_other) => format!("\"{}\"", bytes.escape_ascii()),
    }
}

pub(super) fn decoded<M: Message + Default>(
    row: &[u8],
    bucket: &'static str,
) -> Result<M, SavedDatabaseError> {
    M::decode(row).map_err(|_damaged| SavedDatabaseError::Row { bucket })
}

#[cfg(test)]
mod tests {
    use mainstay_kv::auth::KeyAccess;

    use super::*;

    fn permission(perm_type: i32, key: &'static str, end: &'static str) -> authpb::Permission {
        authpb::Permission { perm_type, key: key.into(), range_end: end.into() }
    }

    #[test]
    fn odd_permissions_keep_their_effect_or_are_reported_with_their_role() {
        let (mut saved, mut store) =
            (SnapshotUsersAndRoles::default(), StoreBuilder::begin(0).expect("begins"));
        let (read, write) = (Type::Read.into(), Type::Write.into());
        let permissions = vec![
            permission(read, "", "b"),
            permission(read, "k", "l"),
            permission(write, "k", "l"),
            permission(write, "z", "a"),
            permission(read, "", ""),
            permission(7, "secret", ""),
        ];
        saved.add_role(RoleRow { name: "odd".into(), permissions }, &mut store);
        let kept = store.store.auth().role("odd").expect("is kept");
        let kept: Vec<_> = kept.iter().map(|one| (&one.range.start[..], one.access)).collect();
        assert_eq!(kept, [(&b"\0"[..], KeyAccess::Read), (b"k", KeyAccess::ReadWrite)]);
        assert_eq!((saved.roles[0].permissions.len(), saved.omitted.len()), (2, 3));
        let message = &saved.omitted[0];
        assert!(
            message.starts_with(r#"the permission of the role "odd" from "z" to "a": "#),
            "{message}"
        );
    }

    #[test]
    fn names_that_a_store_refuses_are_reported_and_the_other_users_are_kept() {
        let (mut saved, mut store) =
            (SnapshotUsersAndRoles::default(), StoreBuilder::begin(0).expect("begins"));
        saved.add_role(RoleRow::default(), &mut store);
        let user = |name: &[u8], no_password| UserRow {
            name: Bytes::copy_from_slice(name),
            password: "hash".into(),
            roles: vec!["gone".into(), "root".into()],
            options: Some(authpb::UserAddOptions { no_password }),
        };
        for name in [&b"\xff"[..], b"mainstay:system", &[b'n'; 300], b"ann"] {
            saved.add_user(user(name, false), &mut store);
        }
        saved.add_user(user(b"bob", true), &mut store);
        let kept = |name: &str, password: &'static str| SnapshotUser {
            name: name.to_owned(),
            password: password.into(),
            roles: vec!["root".to_owned()],
        };
        assert_eq!(saved.users, [kept("ann", "hash"), kept("bob", "")]);
        assert_eq!(saved.omitted.len(), 6, "{:#?}", saved.omitted);
        assert!(saved.omitted[4].starts_with(r#"the role "gone" of the user "ann": "#));
    }
}
