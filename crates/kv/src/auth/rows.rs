//! Users and roles as rows, for snapshots and for the hash of the state.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    auth::{Permission, Secret},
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
}

impl AuthRow {
    /// Its hash and the length of its encoded form; `scratch` is overwritten.
    pub(crate) fn digest(&self, scratch: &mut Vec<u8>) -> (StateHash, u64) {
        scratch.clear();
        mainstay_codec::encode_into(self, scratch)
            .expect("the store's types have no sequences of unknown length");
        (RowHasher::new(HashedRowKind::Auth).bytes(scratch).finish(), scratch.len() as u64)
    }
}
