//! The option `auth_token`, in the syntax of etcd's flag: a kind, then `NAME=VALUE` pairs.

use std::{sync::Arc, time::Duration};

use mainstay_service::{JwtKey, TokenPolicy};
use mainstay_tls::{SignMethod, SigningKey};
use tracing::warn;

use crate::config::{ConfigError, choices::normalize, option_group::list, parse_duration};

/// The longest time to live, in seconds: a year.
const TTL_MAX: u64 = 365 * 24 * 3_600;

/// The tokens that a node issues, with the key that was read for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AuthToken {
    ttl: Duration,
    key: Option<Arc<JwtSigningKey>>,
    /// What etcd accepts and has no effect here. The log does not exist yet when options are read.
    warnings: Vec<String>,
}

impl Default for AuthToken {
    fn default() -> Self {
        Self { ttl: TokenPolicy::DEFAULT.ttl, key: None, warnings: Vec::new() }
    }
}

impl AuthToken {
    pub(super) fn resolve(text: &str) -> Result<Self, ConfigError> {
        let invalid = |why| ConfigError::invalid("auth_token", text, why);
        let parts = list(text);
        let Some((kind, pairs)) = parts.split_first() else { return Ok(Self::default()) };
        let is_jwt = match normalize(kind).as_str() {
            "simple" => false,
            "jwt" => true,
            _ => return Err(invalid("it begins with simple or jwt")),
        };
        let (mut ttl, mut file, mut method) = (TokenPolicy::DEFAULT.ttl, None, None);
        let (mut has_public_key, mut warnings) = (false, Vec::new());
        for pair in pairs {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            match (normalize(name).as_str(), value.trim()) {
                ("ttl", value) => {
                    let why = "ttl is between 1s and a year, written as 90s, 10m, 1.5h or 1h30m";
                    let allowed = Duration::from_secs(1)..=Duration::from_secs(TTL_MAX);
                    let parsed = parse_duration(value).filter(|ttl| allowed.contains(ttl));
                    ttl = parsed.ok_or_else(|| invalid(why))?;
                }
                ("sign_method", value) if is_jwt => {
                    let why = "sign-method is one of EdDSA, ES256, ES384, RS256, RS384, RS512, \
                        PS256, PS384 and PS512";
                    method = Some(SignMethod::named(value).ok_or_else(|| invalid(why))?);
                }
                ("priv_key", value) if is_jwt => file = Some(value),
                // Ignored: the public key is derived from the private key.
                ("pub_key", _value) if is_jwt => has_public_key = true,
                (name, _value) if strsim::damerau_levenshtein(name, "ttl") == 1 => {
                    return Err(invalid("the lifetime of tokens is written ttl=TIME"));
                }
                _ => warnings.push(format!(
                    "auth_token ignores {name:?}; it takes ttl, and for jwt priv-key, pub-key and \
                     sign-method"
                )),
            }
        }
        let file = match file {
            Some(file) => file,
            None if has_public_key => {
                warnings.push(
                    "auth_token has no priv-key, so this node issues simple tokens, and clients \
                     with a JWT log in again; give it the priv-key of the other nodes"
                        .to_owned(),
                );
                return Ok(Self { ttl, key: None, warnings });
            }
            None if is_jwt => return Err(invalid("jwt needs priv-key=FILE")),
            None => return Ok(Self { ttl, key: None, warnings }),
        };
        let pem = std::fs::read(file)
            .map_err(|source| ConfigError::Unreadable { path: file.into(), source })?;
        let why = "priv-key is a private key in PEM without a passphrase that fits sign-method: \
            Ed25519, P-256, P-384, or RSA of 2048 to 4096 bits";
        let key = SigningKey::from_pem(&pem, method).ok_or_else(|| invalid(why))?;
        Ok(Self { ttl, key: Some(Arc::new(JwtSigningKey(key))), warnings })
    }

    /// The kind of tokens and their key, without anything secret.
    pub(crate) fn fingerprint(&self) -> String {
        let jwt = |key: &Arc<JwtSigningKey>| format!("jwt with the key {}", key.0.fingerprint());
        self.key.as_ref().map_or("simple".to_owned(), jwt)
    }

    /// The policy for a node that starts; logs what was ignored.
    pub(crate) fn policy(&self) -> TokenPolicy {
        for warning in &self.warnings {
            warn!("{warning}");
        }
        TokenPolicy { ttl: self.ttl, jwt: self.key.clone().map(|key| key as Arc<dyn JwtKey>) }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct JwtSigningKey(SigningKey);

impl JwtKey for JwtSigningKey {
    fn algorithm(&self) -> &'static str {
        self.0.method().name()
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.0.sign(message)
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        self.0.verify(message, signature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_to_live_is_read_as_it_is_written() {
        let ttl = |text: &str| AuthToken::resolve(text).expect(text).policy().ttl.as_secs();
        assert_eq!([ttl(""), ttl("simple"), ttl(" Simple, ttl = 10m,")], [86_400, 86_400, 600]);
        for seconds in (1..=TTL_MAX).step_by(99_991) {
            let (hours, minutes) = (seconds / 3_600, seconds / 60 % 60);
            assert_eq!(ttl(&format!("simple,ttl={hours}h{minutes}m{}s", seconds % 60)), seconds);
        }
    }

    #[test]
    fn what_etcd_accepts_and_has_no_effect_here_is_a_warning() {
        for (text, expected) in [
            ("simple,colour=red", "\"colour\""),
            ("simple,priv-key=a", "for jwt"),
            ("jwt,pub-key=a,sign-method=RS256", "simple tokens"),
        ] {
            let AuthToken { key, warnings, .. } = AuthToken::resolve(text).expect(text);
            assert!(key.is_none() && warnings.concat().contains(expected), "{text}: {warnings:?}");
        }
    }

    #[test]
    fn an_invalid_value_is_refused_with_a_hint() {
        for (text, expected) in [
            ("oauth", "simple or jwt"),
            ("simple,ttl=300", "10m"),
            ("simple,ttl=5ms", "10m"),
            ("simple,ttl=0s", "between 1s"),
            ("simple,ttl=4294967295h", "a year"),
            ("simple,ttl=-1h", "10m"),
            ("simple,ttl=1.2.3h", "10m"),
            ("simple,ttl=1e3s", "10m"),
            ("simple,ttl=h", "10m"),
            ("jwt", "priv-key=FILE"),
            ("jwt,sign-method=none", "one of EdDSA"),
            ("jwt,priv-key=missing.key", "missing.key cannot be read"),
            ("jwt,priv-key=/dev/null", "in PEM"),
        ] {
            let message = AuthToken::resolve(text).expect_err(text).to_string();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}
