//! The versions of TLS and the cipher suites that connections may use.
//!
//! Suites have the names of IANA, which Go and so etcd use. Lists that were written for etcd contain
//! suites that rustls does not have; those are left out, which only makes the policy stricter.

use std::sync::Arc;

use rustls::{
    CipherSuite, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::CryptoProvider,
    version::{TLS12, TLS13},
};

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl TlsVersion {
    const fn of(suite: SupportedCipherSuite) -> Self {
        match suite {
            SupportedCipherSuite::Tls12(_) => Self::Tls12,
            SupportedCipherSuite::Tls13(_) => Self::Tls13,
        }
    }
}

/// Why versions and suites make no policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PolicyError {
    /// The lowest version is above the highest.
    NoVersion,
    /// No cipher suite has this name.
    UnknownSuite(String),
    /// None of the named suites is supported with the versions.
    NoSuite,
}

/// The versions and suites that connections may use; by default all that are supported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsPolicy {
    /// A version is forbidden by forbidding all of its suites.
    forbidden: Vec<CipherSuite>,
}

impl TlsPolicy {
    /// The policy of the versions from `min` to `max` and of the suites in `names`, and the names
    /// that are left out because they are not supported.
    ///
    /// No names allow every suite. As in Go, a list without a suite of TLS 1.3 does not restrict
    /// that version.
    ///
    /// # Errors
    /// [`PolicyError`].
    pub fn new(
        min: TlsVersion,
        max: TlsVersion,
        names: &[String],
    ) -> Result<(Self, Vec<String>), PolicyError> {
        if min > max {
            return Err(PolicyError::NoVersion);
        }
        let supported = crate::cryptography().cipher_suites.clone();
        let (mut named, mut unsupported) = (Vec::new(), Vec::new());
        for name in names {
            let id = suite_named(name).ok_or_else(|| PolicyError::UnknownSuite(name.clone()))?;
            match supported.iter().find(|suite| suite.suite() == id) {
                Some(suite) => named.push(*suite),
                None => unsupported.push(name.clone()),
            }
        }
        let has_version =
            |suite: &SupportedCipherSuite| (min..=max).contains(&TlsVersion::of(*suite));
        if !names.is_empty() && !named.iter().any(has_version) {
            return Err(PolicyError::NoSuite);
        }
        let is_tls13 = |suite: &SupportedCipherSuite| TlsVersion::of(*suite) == TlsVersion::Tls13;
        let is_listed = |suite: &SupportedCipherSuite| {
            names.is_empty()
                || named.contains(suite)
                || (is_tls13(suite) && !named.iter().any(is_tls13))
        };
        let forbidden = supported.iter().filter(|suite| !has_version(suite) || !is_listed(suite));
        Ok((Self { forbidden: forbidden.map(SupportedCipherSuite::suite).collect() }, unsupported))
    }

    /// The cryptography with the allowed suites, and the versions that have one.
    pub(crate) fn cryptography(
        &self,
    ) -> (Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>) {
        let mut provider = Arc::unwrap_or_clone(crate::cryptography());
        provider.cipher_suites.retain(|suite| !self.forbidden.contains(&suite.suite()));
        let mut versions = vec![&TLS13, &TLS12];
        versions.retain(|version| provider.cipher_suites.iter().any(|it| it.version() == *version));
        (Arc::new(provider), versions)
    }
}

/// The registered suite with this name, supported or not.
fn suite_named(name: &str) -> Option<CipherSuite> {
    let mut name = name.to_ascii_uppercase();
    // Go's earlier names of two suites.
    if name.ends_with("_WITH_CHACHA20_POLY1305") {
        name.push_str("_SHA256");
    }
    // rustls has a prefix of its own for the suites of TLS 1.3.
    if !name.contains("_WITH_") {
        name = name.replacen("TLS_", "TLS13_", 1);
    }
    // The first bytes that IANA has assigned to suites that Go or rustls have.
    let mut ids = [0x00, 0x13, 0xc0, 0xcc].into_iter().flat_map(|first: u8| {
        (0..=u8::MAX).map(move |second| CipherSuite::from(u16::from_be_bytes([first, second])))
    });
    ids.find(|id| id.as_str() == Some(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::{
        TlsVersion::{Tls12, Tls13},
        *,
    };

    /// The number of allowed suites of TLS 1.2 and 1.3, and of unsupported names.
    fn counts(min: TlsVersion, max: TlsVersion, names: &str) -> Result<[usize; 3], PolicyError> {
        let names: Vec<_> = names.split_whitespace().map(str::to_owned).collect();
        let (policy, unsupported) = TlsPolicy::new(min, max, &names)?;
        let (provider, versions) = policy.cryptography();
        let of = |version| {
            provider.cipher_suites.iter().filter(|it| TlsVersion::of(**it) == version).count()
        };
        assert_eq!(versions.contains(&&TLS12), of(Tls12) > 0);
        assert_eq!(versions.contains(&&TLS13), of(Tls13) > 0);
        Ok([of(Tls12), of(Tls13), unsupported.len()])
    }

    #[test]
    fn every_suite_of_go_is_known_and_those_of_rustls_are_used() {
        let mut names =
            "TLS_AES_128_GCM_SHA256 TLS_AES_256_GCM_SHA384 TLS_CHACHA20_POLY1305_SHA256 \
            TLS_RSA_WITH_3DES_EDE_CBC_SHA TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA \
            TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305 TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"
                .to_owned();
        for exchange in ["RSA", "ECDHE_RSA", "ECDHE_ECDSA"] {
            for cipher in [
                "RC4_128_SHA",
                "AES_128_CBC_SHA",
                "AES_256_CBC_SHA",
                "AES_128_CBC_SHA256",
                "AES_128_GCM_SHA256",
                "AES_256_GCM_SHA384",
            ] {
                names.extend([" TLS_", exchange, "_WITH_", cipher]);
            }
        }
        assert_eq!(counts(Tls12, Tls13, &names), Ok([6, 3, 16]));
    }

    #[test]
    fn versions_and_names_restrict_together() {
        let (old, new) = ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_AES_128_GCM_SHA256");
        let unknown = PolicyError::UnknownSuite("AES128-SHA".to_owned());
        for (min, max, names, expected) in [
            (Tls12, Tls13, "", Ok([6, 3, 0])),
            (Tls13, Tls13, "", Ok([0, 3, 0])),
            (Tls12, Tls12, "", Ok([6, 0, 0])),
            (Tls12, Tls13, old, Ok([1, 3, 0])),
            (Tls12, Tls13, new, Ok([0, 1, 0])),
            (Tls13, Tls13, old, Err(PolicyError::NoSuite)),
            (Tls12, Tls12, new, Err(PolicyError::NoSuite)),
            (Tls12, Tls13, "TLS_RSA_WITH_AES_128_CBC_SHA", Err(PolicyError::NoSuite)),
            (Tls12, Tls13, "AES128-SHA", Err(unknown)),
            (Tls13, Tls12, "", Err(PolicyError::NoVersion)),
        ] {
            assert_eq!(counts(min, max, names), expected, "{min:?} {max:?} {names}");
        }
    }
}
