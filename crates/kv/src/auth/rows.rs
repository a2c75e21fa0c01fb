//! Users and roles as rows, for snapshots and for the hash of the state.

use std::collections::BTreeSet;

use mainstay_kv_types::limits::RoleLimits;
use serde::{Deserialize, Serialize};

use crate::{
    auth::{Permission, Secret, TokenVerifier},
    state_hash::{HashedRowKind, RowHasher, StateHash},
};

/// A row of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AuthRow {
    /// The first row.
    State {
        enabled: bool,
        revision: u64,
        token_key: Secret,
    },
    User {
        name: String,
        password: Option<Secret>,
        login_revision: u64,
        roles: BTreeSet<String>,
    },
    Role {
        name: String,
        permissions: Vec<Permission>,
    },
    /// The auth revision at which a subject last lost a right; from snapshot format 5 on.
    Revocation {
        subject: Subject,
        revision: u64,
    },
    /// Follows the revocations; from snapshot format 6 on.
    Verifiers(Vec<TokenVerifier>),
    /// The limits of a role that has any; from snapshot format 6 on.
    Limits {
        role: String,
        limits: RoleLimits,
    },
    /// A stored setting of the nodes' protection; from snapshot format 6 on.
    Protection {
        key: String,
        value: String,
    },
}

/// Who has lost a right.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Subject {
    /// All users: authentication was disabled, or nothing was recorded before.
    Everybody,
    /// At least one user or role, which may have been deleted since.
    Somebody,
    /// A user that has lost a role.
    User(String),
    /// A role that has lost a permission.
    Role(String),
}

/// Names a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RowId {
    State,
    User(String),
    Role(String),
    Revocation(Subject),
    Verifiers,
    Limits(String),
    Protection(String),
}

impl AuthRow {
    pub(crate) fn id(&self) -> RowId {
        match self {
            Self::State { .. } => RowId::State,
            Self::Verifiers(_) => RowId::Verifiers,
            Self::Limits { role, .. } => RowId::Limits(role.clone()),
            Self::Protection { key, .. } => RowId::Protection(key.clone()),
            Self::User { name, .. } => RowId::User(name.clone()),
            Self::Role { name, .. } => RowId::Role(name.clone()),
            Self::Revocation { subject, .. } => RowId::Revocation(subject.clone()),
        }
    }

    /// Its hash and the length of its encoded form; `scratch` is overwritten.
    pub(crate) fn digest(&self, scratch: &mut Vec<u8>) -> (StateHash, u64) {
        scratch.clear();
        mainstay_codec::encode_into(self, scratch)
            .expect("the store's types have no sequences of unknown length");
        (RowHasher::new(HashedRowKind::Auth).bytes(scratch).finish(), scratch.len() as u64)
    }
}
