//! Permissions, and why a command is refused for reasons of authentication.

use serde::{Deserialize, Serialize};

use crate::key_range::KeyRange;

/// The lowest replicated format that has users and roles.
pub const AUTH_FORMAT: u64 = 3;

/// The longest name of a user or role in bytes.
pub const NAME_LEN_MAX: usize = 256;

/// The prefix of principals that are not users: the cluster itself proposes some entries.
pub const RESERVED_PREFIX: &str = "mainstay:";

/// A permission of a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// The keys.
    pub range: KeyRange,
    /// What is allowed with them.
    pub access: KeyAccess,
}

/// What a permission allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyAccess {
    /// Reading and watching.
    Read,
    /// Writing and deleting.
    Write,
    /// Both.
    ReadWrite,
}

impl KeyAccess {
    /// Whether it includes reading.
    #[must_use]
    pub const fn reads(self) -> bool {
        matches!(self, Self::Read | Self::ReadWrite)
    }

    /// Whether it includes writing.
    #[must_use]
    pub const fn writes(self) -> bool {
        matches!(self, Self::Write | Self::ReadWrite)
    }

    /// Whether it allows everything that `other` allows.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self == Self::ReadWrite || self == other
    }
}

/// Why a command was refused; it changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AuthRefusal {
    /// The permissions have changed since the request was checked.
    #[error("the permissions changed while the request was on its way; nothing was done: retry")]
    RevisionChanged,
    /// The entry is replayed under a format without users and roles.
    #[error(
        "users and roles need format {AUTH_FORMAT}, and this cluster follows format {in_force}"
    )]
    FormatTooOld {
        /// The present format.
        in_force: u64,
    },
    /// Authentication cannot be enabled without a root user.
    #[error("there is no user root, who could disable authentication again; add it first")]
    RootUserMissing,
    /// Authentication cannot be enabled while root has no rights.
    #[error("user root does not have role root; grant it first")]
    RootRoleMissing,
    /// Root and its role cannot be removed while authentication is enabled.
    #[error("user root and its role root are needed while authentication is enabled")]
    RootNeeded,
    /// A user without a name.
    #[error("the name of the user is empty")]
    UserNameEmpty,
    /// A role without a name.
    #[error("the name of the role is empty")]
    RoleNameEmpty,
    /// A name over the limit.
    #[error("the name has {len} bytes, more than the {NAME_LEN_MAX} allowed")]
    NameTooLong {
        /// Bytes of the name.
        len: u64,
    },
    /// A name that marks entries of the cluster itself.
    #[error("names that begin with {RESERVED_PREFIX} belong to the cluster itself")]
    NameReserved,
    /// The user exists.
    #[error("there is a user of that name already")]
    UserExists,
    /// The user does not exist.
    #[error("there is no user of that name")]
    UserNotFound,
    /// The role exists.
    #[error("there is a role of that name already")]
    RoleExists,
    /// The role does not exist.
    #[error("there is no role of that name")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("the user does not have that role")]
    RoleNotGranted,
    /// The role has no permission for exactly this range.
    #[error("the role has no permission for exactly these keys")]
    PermissionNotGranted,
    /// A permission for no keys.
    #[error("the range of the permission contains no keys")]
    RangeEmpty,
    /// A limit on users, roles or permissions.
    #[error("there are {limit} {what} already, which is the limit")]
    TooMany {
        /// What there are too many of.
        what: Box<str>,
        /// The limit.
        limit: u64,
    },
    /// Limits for the role `root`.
    #[error("the role root cannot have limits, because it must be able to remove them")]
    RootIsUnlimited,
    /// Limits under a format that cannot store them.
    #[error(
        "limits can be stored only when all members are upgraded; this cluster follows format {in_force}"
    )]
    LimitsNeedUpgrade {
        /// The present format.
        in_force: u64,
    },
}
