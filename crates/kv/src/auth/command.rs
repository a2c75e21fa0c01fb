//! The commands that change users, roles and permissions, as they are stored in the log.

use std::collections::BTreeMap;

use mainstay_kv_types::limits::{LIMITS_FORMAT, RoleLimit};
use serde::{Deserialize, Serialize};

use crate::{
    KeyRange, RangeEnd,
    auth::{AUTH_FORMAT, AuthRefusal, NAME_LEN_MAX, Permission, RESERVED_PREFIX, ROOT, Secret},
};

/// A change of users, roles or permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthCommand {
    /// Enables authentication; no effect if it is enabled.
    Enable {
        /// The new key that signs tokens, so that tokens from before a `Disable` stay invalid.
        token_key: Secret,
    },
    /// Disables authentication: everybody may do everything.
    Disable,
    /// Adds a user without roles.
    AddUser {
        /// Its name.
        name: String,
        /// The bcrypt hash of its password; `None` for a user that only logs in by certificate.
        password: Option<Secret>,
    },
    /// Deletes a user.
    DeleteUser {
        /// Its name.
        name: String,
    },
    /// Changes a password and invalidates all tokens of the user. A user without a password stays
    /// without one.
    ChangePassword {
        /// The user.
        name: String,
        /// The bcrypt hash of the new password.
        password: Secret,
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
    /// Adds a role without permissions.
    AddRole {
        /// Its name.
        name: String,
    },
    /// Deletes a role, also from the users that have it.
    DeleteRole {
        /// Its name.
        name: String,
    },
    /// Adds a permission to a role; replaces the one for the same range.
    GrantPermission {
        /// The role.
        role: String,
        /// The permission.
        permission: Permission,
    },
    /// Removes the permission for exactly this range from a role.
    RevokePermission {
        /// The role.
        role: String,
        /// The range.
        range: KeyRange,
    },
    /// Changes some limits of a role, and leaves the others; needs format 8.
    LimitRole {
        /// The role.
        role: String,
        /// The new values; `None` removes a limit.
        limits: BTreeMap<RoleLimit, Option<u64>>,
    },
    /// Changes some settings by which all nodes limit their clients; `None` removes one. Nodes
    /// interpret them, and the store only keeps them. Needs format 8.
    SetProtection(BTreeMap<String, Option<String>>),
}

impl AuthCommand {
    /// Validates the command against the replicated format, independent of users and roles.
    pub(crate) fn check(&self, format: u64) -> Result<(), AuthRefusal> {
        if format < AUTH_FORMAT {
            return Err(AuthRefusal::FormatTooOld { in_force: format });
        }
        match self {
            Self::LimitRole { .. } | Self::SetProtection(_) if format < LIMITS_FORMAT => {
                Err(AuthRefusal::LimitsNeedUpgrade { in_force: format })
            }
            Self::LimitRole { role, .. } if role == ROOT => Err(AuthRefusal::RootIsUnlimited),
            Self::AddUser { name, .. } if name.is_empty() => Err(AuthRefusal::UserNameEmpty),
            Self::AddRole { name } if name.is_empty() => Err(AuthRefusal::RoleNameEmpty),
            Self::AddUser { name, .. } | Self::AddRole { name } if name.len() > NAME_LEN_MAX => {
                Err(AuthRefusal::NameTooLong { len: name.len() as u64 })
            }
            Self::AddUser { name, .. } if name.starts_with(RESERVED_PREFIX) => {
                Err(AuthRefusal::NameReserved)
            }
            Self::GrantPermission { permission, .. } if !has_keys(&permission.range) => {
                Err(AuthRefusal::RangeEmpty)
            }
            _ => Ok(()),
        }
    }
}

/// Whether the range of a permission can contain a key.
fn has_keys(KeyRange { start, end }: &KeyRange) -> bool {
    !start.is_empty() && !matches!(end, RangeEnd::Before(end) if end <= start)
}
