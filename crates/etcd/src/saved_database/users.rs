//! The users and roles in a database file of etcd.
//!
//! Password hashes are copied unchanged, since both use bcrypt.

use std::io;

use bytes::Bytes;
use mainstay_bbolt::{FileReader, Source};
use mainstay_etcd_protocol::authpb;
use mainstay_kv::{AuthCommand, auth::Secret};
use mainstay_world::secret_bytes;
use prost::Message;

use crate::{
    auth::stored_permission,
    saved_database::{Filling, SavedDatabaseError, open, value},
};

/// The length of the key that signs tokens.
const TOKEN_KEY_LEN: usize = 32;

/// A role as etcd stores it: `authpb.Role`, which no call uses.
#[derive(Clone, PartialEq, Message)]
pub struct SavedRole {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// What it allows.
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<authpb::Permission>,
}

/// A user as etcd stores it: `authpb.User`. Its `Debug` form lacks the hash.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct SavedUser {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The hash of its password; empty if it has none.
    #[prost(bytes = "bytes", tag = "2")]
    pub password: Bytes,
    /// The names of its roles.
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
}

impl std::fmt::Debug for SavedUser {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SavedUser").field("name", &self.name).finish_non_exhaustive()
    }
}

/// All users and roles of a database file.
#[derive(Debug, Clone, Default)]
pub struct SavedUsers {
    /// The roles.
    pub roles: Vec<SavedRole>,
    /// The users.
    pub users: Vec<SavedUser>,
    /// Whether authentication was enabled.
    pub is_enabled: bool,
}

impl SavedUsers {
    /// Reads the users and roles from a file of `len` bytes, skipping its keys, and checks that a
    /// store accepts them.
    ///
    /// # Errors
    /// [`SavedDatabaseError`].
    pub fn read(
        source: impl Source<Error = io::Error>,
        len: u64,
    ) -> Result<Self, SavedDatabaseError> {
        let (mut file, _had_hash) = open(source, len)?;
        let users = Self::of(&mut file)?;
        Filling::begin(len)?.users(users.clone())?;
        Ok(users)
    }

    pub(crate) fn of<S: Source<Error = io::Error>>(
        file: &mut FileReader<S>,
    ) -> Result<Self, SavedDatabaseError> {
        Ok(Self {
            roles: rows(file, "authRoles")?,
            users: rows(file, "authUsers")?,
            is_enabled: value(file, "auth", b"authEnabled")?.is_some_and(|enabled| enabled == [1]),
        })
    }

    /// The commands that add all roles and users, and enable authentication if it was.
    pub(crate) fn commands(self) -> Vec<AuthCommand> {
        let mut commands = Vec::new();
        for SavedRole { name, permissions } in self.roles {
            commands.push(AuthCommand::AddRole { name: name.clone() });
            commands.extend(permissions.iter().map(|permission| AuthCommand::GrantPermission {
                role: name.clone(),
                permission: stored_permission(permission),
            }));
        }
        for SavedUser { name, password, roles } in self.users {
            let password = (!password.is_empty()).then(|| Secret::new(password));
            commands.push(AuthCommand::AddUser { name: name.clone(), password });
            let grant = |role| AuthCommand::GrantRole { user: name.clone(), role };
            commands.extend(roles.into_iter().map(grant));
        }
        if self.is_enabled {
            let mut token_key = [0; TOKEN_KEY_LEN];
            secret_bytes(&mut token_key);
            let token_key = Secret::new(Bytes::copy_from_slice(&token_key));
            commands.push(AuthCommand::Enable { token_key });
        }
        commands
    }
}

/// The messages in the rows of a bucket; none if it is missing.
fn rows<M: Message + Default, S: Source<Error = io::Error>>(
    file: &mut FileReader<S>,
    bucket: &'static str,
) -> Result<Vec<M>, SavedDatabaseError> {
    let mut rows = Vec::new();
    let Some(mut entries) = file.bucket(bucket).map_err(SavedDatabaseError::File)? else {
        return Ok(rows);
    };
    while let Some(entry) = entries.next().map_err(SavedDatabaseError::File)? {
        let row = M::decode(entry.value).map_err(|_damaged| SavedDatabaseError::Row { bucket })?;
        rows.push(row);
    }
    Ok(rows)
}
