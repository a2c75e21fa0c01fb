//! Users, roles and permissions, with etcd's rules.
//!
//! A user has roles, a role has permissions, and a permission allows reading or writing a range of
//! keys. Role `root` allows everything; authentication can only be enabled while user `root` has
//! it. All of this is replicated state, and so is the key that signs the tokens of logins, so that
//! a token is valid on every node and after a change of leader.
//!
//! The store does not check permissions itself. Its owner checks a request against the permissions
//! of some *auth revision* and proposes it with that number; [`Store::apply`](crate::Store::apply)
//! refuses the entry if its user has lost a right since. So a revocation holds for every entry after
//! it, and the owner checks again.
//!
//! Commands of this module need format [`AUTH_FORMAT`].

mod command;
mod grants;
mod rows;
mod state;
mod table;

pub(crate) use self::state::changes::TokenKeyChange;
pub use command::AuthCommand;
pub use grants::Grants;
use std::fmt;

use bytes::Bytes;
use mainstay_kv_types::auth::RESERVED_PREFIX;
use serde::{Deserialize, Serialize};

pub use mainstay_kv_types::auth::{AUTH_FORMAT, AuthRefusal, KeyAccess, NAME_LEN_MAX, Permission};
pub(crate) use rows::AuthRow;
pub use state::{Auth, User};
pub(crate) use table::AuthTable;

/// The replicated format from which the store records who has lost a right, and who has granted a
/// lease. Before it, any change of users or roles invalidates the checks of all users.
pub const REVOCATIONS_FORMAT: u64 = 7;

/// The first format in which the state has only the public keys that verify tokens.
pub const TOKEN_VERIFIERS_FORMAT: u64 = 8;

/// A public Ed25519 key that verifies tokens.
pub type TokenVerifier = [u8; 32];

/// The principal of an entry that combines the requests of several users. No user has this name.
pub const SEVERAL_USERS: &str = "mainstay:users";

/// The user that must exist while authentication is enabled, and the role that allows everything.
pub const ROOT: &str = "root";

/// The most users and the most roles of a store.
const NAMES_MAX: usize = 10_000;

/// The most permissions of a role, and the most roles of a user.
const GRANTS_MAX: usize = 1_000;

/// A secret, such as the hash of a password. Its `Debug` form does not contain it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(Bytes);

impl Secret {
    /// Wraps the bytes of a secret.
    #[must_use]
    pub const fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Whether it has no bytes, or only zeros, which bcrypt does not tell from none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.expose().iter().all(|byte| *byte == 0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret")
    }
}
