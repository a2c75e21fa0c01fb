//! Users, roles and permissions.

use std::fmt;

use bytes::Bytes;
use mainstay_kv_types::{
    KeyRange, RangeEnd,
    auth::{KeyAccess, Permission},
};
use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Base64 as KeyEncoding, Decimal, encoding_of_remote},
    store::text_fields::{MalformedTxn, object_with_range},
    usage::RoleUsage,
};

/// A password. Its `Debug` form does not contain it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Password(String);

impl Password {
    /// Wraps a password.
    #[must_use]
    pub const fn new(password: String) -> Self {
        Self(password)
    }

    /// The password itself.
    #[must_use]
    pub fn into_inner(self) -> String {
        self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Password")
    }
}

/// Whether permissions are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuthStatus {
    /// Whether authentication is enabled.
    pub enabled: bool,
    /// The number of changes of users, roles and permissions, plus 1.
    #[serde(with = "As::<Decimal>")]
    pub auth_revision: u64,
}

/// A request to log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    /// The user.
    pub name: String,
    /// Its password.
    pub password: Password,
}

/// The result of a login.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoggedIn {
    /// The token for the header `Authorization: Bearer`.
    pub token: String,
}

/// Without the token, which is a secret.
impl fmt::Debug for LoggedIn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("LoggedIn")
    }
}

/// A change of users, roles or permissions: an object with one of these members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum AuthChange {
    /// Enables authentication; user `root` must have role `root`.
    Enable {},
    /// Disables authentication: everybody may do everything.
    Disable {},
    /// Adds a user. It is no error if the user exists with the same password.
    AddUser {
        /// Its name.
        name: String,
        /// Its password; without one the user can only log in by certificate.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        password: Option<Password>,
    },
    /// Deletes a user.
    DeleteUser {
        /// Its name.
        name: String,
    },
    /// Changes a password, which ends all tokens of the user.
    ChangePassword {
        /// The user.
        name: String,
        /// The new password.
        password: Password,
    },
    /// Gives a role to a user.
    GrantRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Takes a role from a user.
    RevokeRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Adds a role, unless it exists.
    AddRole {
        /// Its name.
        name: String,
    },
    /// Deletes a role.
    DeleteRole {
        /// Its name.
        name: String,
    },
    /// Adds a permission to a role, or replaces the one for the same keys.
    GrantPermission {
        /// The role.
        role: String,
        /// The permission.
        #[serde(with = "PermissionJson")]
        permission: Permission,
    },
    /// Removes the permission for exactly these keys from a role.
    RevokePermission {
        /// The role.
        role: String,
        /// The keys.
        #[serde(with = "As::<Keys>")]
        keys: KeyRange,
    },
}

/// The result of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuthChanged {
    /// The auth revision from now on.
    #[serde(with = "As::<Decimal>")]
    pub auth_revision: u64,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct User {
    /// Its name.
    pub name: String,
    /// Its roles.
    pub roles: Vec<String>,
    /// Whether it can log in with a password.
    pub has_password: bool,
}

/// All users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Users {
    /// By name.
    pub users: Vec<User>,
}

/// A role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Role {
    /// Its name.
    pub name: String,
    /// What it allows; role `root` allows everything.
    #[serde(with = "As::<Vec<PermissionJson>>")]
    pub permissions: Vec<Permission>,
    /// The limits that its users share.
    #[serde(default)]
    pub limits: Vec<RoleUsage>,
}

/// All roles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Roles {
    /// By name.
    pub roles: Vec<Role>,
}

/// A permission.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Permission"))]
#[serde(remote = "Permission", deny_unknown_fields)]
struct PermissionJson {
    #[serde(rename = "keys", with = "As::<Keys>")]
    range: KeyRange,
    #[serde(with = "KeyAccessJson")]
    access: KeyAccess,
}

encoding_of_remote!(PermissionJson for Permission);

/// A request to add a permission to a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(transparent)]
pub struct PermissionRequest(#[serde(with = "PermissionJson")] pub Permission);

/// `read` includes watching, `write` includes deleting.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "KeyAccess"))]
#[serde(remote = "KeyAccess", rename_all = "snake_case")]
enum KeyAccessJson {
    Read,
    Write,
    ReadWrite,
}

object_with_range! {
    /// `key` alone, `key` and `range_end`, `key` and `from_key`, or `prefix` alone.
    #[derive(Debug, Default, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct Keys {}
}

impl crate::encoding::Encoding<KeyRange> for Keys {
    fn encode<S: serde::Serializer>(keys: &KeyRange, to: S) -> Result<S::Ok, S::Error> {
        Self::with_range(keys).serialize(to)
    }

    fn decode<'de, D: serde::Deserializer<'de>>(from: D) -> Result<KeyRange, D::Error> {
        let keys = Self::deserialize(from)?.take_range();
        let mut keys = keys.map_err(|MalformedTxn(why)| serde::de::Error::custom(why))?;
        if keys.start.is_empty() && keys.end != RangeEnd::Single {
            // The smallest key; with an empty start, as of the empty prefix, there is none.
            keys.start = Bytes::from_static(b"\0");
        }
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_read_and_written_as_documented() {
        for text in [
            r#"{"enable":{}}"#,
            r#"{"disable":{}}"#,
            r#"{"add_user":{"name":"ann","password":"secret"}}"#,
            r#"{"add_user":{"name":"ann"}}"#,
            r#"{"delete_user":{"name":"ann"}}"#,
            r#"{"change_password":{"name":"ann","password":"secret"}}"#,
            r#"{"grant_role":{"user":"ann","role":"r"}}"#,
            r#"{"revoke_role":{"user":"ann","role":"r"}}"#,
            r#"{"add_role":{"name":"r"}}"#,
            r#"{"delete_role":{"name":"r"}}"#,
            r#"{"grant_permission":{"role":"r","permission":{"keys":{"key":"YQ==","range_end":"Yg=="},"access":"read_write"}}}"#,
            r#"{"revoke_permission":{"role":"r","keys":{"key":"YQ==","from_key":true}}}"#,
        ] {
            let change: AuthChange = serde_json::from_str(text).expect("reads");
            assert_eq!(serde_json::to_string(&change).expect("writes"), text);
            assert!(!format!("{change:?}").contains("secret"), "{change:?}");
        }
    }

    #[test]
    fn the_empty_prefix_is_all_keys() {
        let text = r#"{"revoke_permission":{"role":"r","keys":{"prefix":""}}}"#;
        let AuthChange::RevokePermission { keys, .. } = serde_json::from_str(text).expect("reads")
        else {
            panic!("another change")
        };
        let all = KeyRange { start: Bytes::from_static(b"\0"), end: RangeEnd::Unbounded };
        assert_eq!(keys, all);
        let wrong = text.replace("prefix", "prefx");
        assert!(serde_json::from_str::<AuthChange>(&wrong).is_err());
    }
}
