//! The tokens that clients get for a login.
//!
//! A token names its user, the credentials of the login and its expiry, and is signed with a key
//! that is part of the replicated state. So no node keeps a list of tokens, and each accepts the
//! tokens of all, also after a change of leader or a restart. A token becomes invalid when the
//! password changes, when its user is deleted, and when authentication is disabled.
//!
//! The simple token of a login is [renewed](renewals) by its use; other tokens are not.

mod jwt;
mod renewals;

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use hmac::{Hmac, Mac as _};
use mainstay_kv::Auth;
use sha2::Sha256;

pub use self::jwt::JwtKey;
pub(crate) use self::renewals::{TokenId, TokenRenewals};

/// Makes tokens recognisable, for people and for tools that search for secrets.
const PREFIX: &[u8] = b"mainstay.";

/// The first byte of the claims.
const VERSION: u8 = 1;

/// The length of version, login revision and expiry.
const HEAD_LEN: usize = 17;

const SIGNATURE_LEN: usize = 32;

/// The longest token; the name of a user is shorter.
const TOKEN_LEN_MAX: usize = 1_024;

/// The tokens that a node issues.
#[derive(Debug, Clone)]
pub struct TokenPolicy {
    /// How long a token is valid: a JWT after the login, a simple token after its last use.
    pub ttl: Duration,
    /// With a key, the node issues and accepts JSON Web Tokens. Simple tokens are always accepted.
    pub jwt: Option<Arc<dyn JwtKey>>,
}

impl TokenPolicy {
    /// Simple tokens that are valid for a day.
    pub const DEFAULT: Self = Self { ttl: Duration::from_secs(24 * 60 * 60), jwt: None };

    /// Reads a token of either form; `None` if this cluster did not issue it with its present key.
    pub(crate) fn verify(&self, auth: &Auth, token: &[u8]) -> Option<TokenClaims> {
        match &self.jwt {
            Some(key) if !token.starts_with(PREFIX) => TokenClaims::verify_jwt(auth, &**key, token),
            _ => TokenClaims::verify(auth, token),
        }
    }
}

/// What a token states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TokenClaims {
    pub(crate) user: String,
    /// Identifies the credentials, see [`mainstay_kv::auth::User::login_revision`].
    pub(crate) login_revision: u64,
    /// When the token expires, in milliseconds since 1970.
    pub(crate) ends_ms: u64,
}

impl TokenClaims {
    /// Marks the token as one that its use renews, or as one whose expiry is fixed.
    ///
    /// A fixed expiry is a whole second, as in a JWT. A field of its own would make the token
    /// invalid on nodes of an earlier version.
    pub(crate) fn renewable(self, is_renewable: bool) -> Self {
        let whole_second = self.ends_ms.div_ceil(1_000).saturating_mul(1_000);
        let ends_ms = if is_renewable { self.ends_ms | 1 } else { whole_second };
        Self { ends_ms, ..self }
    }

    pub(crate) const fn is_renewable(&self) -> bool {
        !self.ends_ms.is_multiple_of(1_000)
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut claims = vec![VERSION];
        claims.extend(self.login_revision.to_le_bytes());
        claims.extend(self.ends_ms.to_le_bytes());
        claims.extend(self.user.as_bytes());
        claims
    }

    /// The signed simple token.
    pub(crate) fn sign(&self, auth: &Auth) -> Bytes {
        let mut claims = self.to_bytes();
        let signature = signing(auth, &claims).finalize().into_bytes();
        claims.extend(signature);
        Bytes::from([PREFIX, BASE64_URL_SAFE_NO_PAD.encode(claims).as_bytes()].concat())
    }

    /// Reads a simple token that was signed with the present key; `None` if it is not one.
    fn verify(auth: &Auth, token: &[u8]) -> Option<Self> {
        if token.len() > TOKEN_LEN_MAX {
            return None;
        }
        let signed = BASE64_URL_SAFE_NO_PAD.decode(token.strip_prefix(PREFIX)?).ok()?;
        let (claims, signature) =
            signed.split_at_checked(signed.len().checked_sub(SIGNATURE_LEN)?)?;
        signing(auth, claims).verify_slice(signature).ok()?;
        let (head, user) = claims.split_first_chunk::<HEAD_LEN>()?;
        let number = |at: usize| {
            let mut number = [0; 8];
            number.copy_from_slice(&head[at..at + 8]);
            u64::from_le_bytes(number)
        };
        let user = String::from_utf8(user.to_vec()).ok().filter(|_user| head[0] == VERSION)?;
        Some(Self { user, login_revision: number(1), ends_ms: number(9) })
    }
}

fn signing(auth: &Auth, claims: &[u8]) -> Hmac<Sha256> {
    let mut signing = Hmac::<Sha256>::new_from_slice(auth.token_key().expose())
        .expect("HMAC takes keys of any length");
    signing.update(claims);
    signing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_renewable_only_if_it_was_issued_so() {
        for ends_ms in 5_000..7_000 {
            for is_renewable in [false, true] {
                let claims = TokenClaims { user: String::new(), login_revision: 7, ends_ms };
                assert_eq!(claims.renewable(is_renewable).is_renewable(), is_renewable);
            }
        }
    }

    #[test]
    fn a_signed_token_verifies_and_a_modified_one_does_not() {
        let auth = Auth::default();
        let claims = TokenClaims { user: "ann".to_owned(), login_revision: 7, ends_ms: 8 };
        let token = claims.sign(&auth);
        assert_eq!(TokenClaims::verify(&auth, &token), Some(claims));
        for at in 0..token.len() {
            let mut changed = token.to_vec();
            changed[at] ^= 1;
            assert_eq!(TokenClaims::verify(&auth, &changed), None, "byte {at}");
            assert_eq!(TokenClaims::verify(&auth, &token[..at]), None, "{at} bytes");
        }
    }
}
