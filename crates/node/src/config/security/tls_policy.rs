//! Validates the options for versions of TLS and cipher suites.

use mainstay_tls::{PolicyError, TlsPolicy, TlsVersion};

use super::SecurityOptions;
use crate::config::{ConfigError, choices::normalize};

/// The policy of all TLS between this node and its clients, peers and witness.
pub(super) fn resolve(
    options: &SecurityOptions,
    warnings: &mut Vec<String>,
) -> Result<TlsPolicy, ConfigError> {
    let min = version("tls_min_version", options.tls_min_version.as_deref(), TlsVersion::Tls12)?;
    let max = version("tls_max_version", options.tls_max_version.as_deref(), TlsVersion::Tls13)?;
    let names = options.cipher_suites.as_deref().unwrap_or_default();
    let (policy, unsupported) = TlsPolicy::new(min, max, names).map_err(|error| match error {
        PolicyError::NoVersion => {
            ConfigError::invalid("tls_min_version", "TLS1.3", "it is above tls_max_version")
        }
        PolicyError::UnknownSuite(name) => ConfigError::invalid(
            "cipher_suites",
            &name,
            "no cipher suite has this name; write those of IANA, as \
             TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        ),
        PolicyError::NoSuite => ConfigError::invalid(
            "cipher_suites",
            &names.join(","),
            "none of them is supported with the allowed versions of TLS; TLS 1.2 needs one with \
             ECDHE and AES-GCM or ChaCha20, and TLS 1.3 needs no list",
        ),
    })?;
    if !unsupported.is_empty() {
        warnings.push(format!(
            "the option cipher_suites has suites that are not supported, so only the others are \
             used: {}",
            unsupported.join(", ")
        ));
    }
    Ok(policy)
}

fn version(
    option: &'static str,
    given: Option<&str>,
    default: TlsVersion,
) -> Result<TlsVersion, ConfigError> {
    let given = given.unwrap_or_default();
    match normalize(given).as_str() {
        "" => Ok(default),
        "tls1.2" | "1.2" => Ok(TlsVersion::Tls12),
        "tls1.3" | "1.3" => Ok(TlsVersion::Tls13),
        _ => Err(ConfigError::invalid(option, given, "it is TLS1.2 or TLS1.3")),
    }
}
