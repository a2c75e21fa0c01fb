//! A private key that makes and verifies the signatures of JSON Web Tokens (RFC 7518 and 8037).
//!
//! These are the signatures of TLS, except that ECDSA's two numbers have a fixed width instead of
//! being encoded in DER.

use std::fmt;

use rustls::{
    SignatureScheme,
    pki_types::{PrivateKeyDer, SignatureVerificationAlgorithm, pem::PemObject as _},
    sign::Signer,
};
use x509_cert::{
    der::{Decode as _, Encode as _, asn1::UintRef},
    spki::SubjectPublicKeyInfoRef,
};

use crate::cryptography;

/// A signature algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignMethod(&'static str, SignatureScheme);

impl SignMethod {
    /// All methods; the first that fits a key is its default.
    const ALL: [Self; 9] = [
        Self("EdDSA", SignatureScheme::ED25519),
        Self("ES256", SignatureScheme::ECDSA_NISTP256_SHA256),
        Self("ES384", SignatureScheme::ECDSA_NISTP384_SHA384),
        Self("RS256", SignatureScheme::RSA_PKCS1_SHA256),
        Self("RS384", SignatureScheme::RSA_PKCS1_SHA384),
        Self("RS512", SignatureScheme::RSA_PKCS1_SHA512),
        Self("PS256", SignatureScheme::RSA_PSS_SHA256),
        Self("PS384", SignatureScheme::RSA_PSS_SHA384),
        Self("PS512", SignatureScheme::RSA_PSS_SHA512),
    ];

    /// The method of this name, in any case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.0.eq_ignore_ascii_case(name))
    }

    /// Its name in the header of a token.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.0
    }

    /// The bytes of each of ECDSA's two numbers; `None` for other algorithms.
    const fn width(self) -> Option<usize> {
        match self.1 {
            SignatureScheme::ECDSA_NISTP256_SHA256 => Some(32),
            SignatureScheme::ECDSA_NISTP384_SHA384 => Some(48),
            _ => None,
        }
    }
}

/// A private key with the method by which it signs.
pub struct SigningKey {
    method: SignMethod,
    signer: Box<dyn Signer>,
    verifier: &'static dyn SignatureVerificationAlgorithm,
    public: Vec<u8>,
}

impl SigningKey {
    /// Reads a key in PEM format; `None` if there is none, or it does not fit the `wanted` method.
    #[must_use]
    pub fn from_pem(pem: &[u8], wanted: Option<SignMethod>) -> Option<Self> {
        let provider = cryptography();
        let key = PrivateKeyDer::from_pem_slice(pem).ok()?;
        let key = provider.key_provider.load_private_key(key).ok()?;
        let (method, signer) = SignMethod::ALL
            .into_iter()
            .filter(|method| wanted.is_none_or(|wanted| wanted == *method))
            .find_map(|method| Some((method, key.choose_scheme(&[method.1])?)))?;
        let verifiers = provider.signature_verification_algorithms.mapping;
        // The first verifier of a scheme is that of TLS 1.3, which also fixes the curve.
        let verifier = *verifiers.iter().find(|(scheme, _)| *scheme == method.1)?.1.first()?;
        let info = key.public_key()?;
        let public = SubjectPublicKeyInfoRef::from_der(&info).ok()?.subject_public_key;
        Some(Self { method, signer, verifier, public: public.as_bytes()?.to_vec() })
    }

    /// The method by which it signs.
    #[must_use]
    pub const fn method(&self) -> SignMethod {
        self.method
    }

    /// A few digits of the public key, by which people can tell keys apart.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        // Both ends of an RSA key are the same in most keys.
        let middle = self.public.iter().skip(self.public.len() / 2);
        middle.take(4).map(|byte| format!("{byte:02x}")).collect()
    }

    /// The signature of `message`; `None` if the system provides no entropy.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let signature = self.signer.sign(message).ok()?;
        match self.method.width() {
            Some(width) => to_fixed(&signature, width),
            None => Some(signature),
        }
    }

    /// Whether this key made `signature` for `message`.
    #[must_use]
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        let verify = |signature: &[u8]| {
            self.verifier.verify_signature(&self.public, message, signature).is_ok()
        };
        match self.method.width() {
            Some(width) => to_der(signature, width).is_some_and(|der| verify(&der)),
            None => verify(signature),
        }
    }
}

fn to_fixed(der: &[u8], width: usize) -> Option<Vec<u8>> {
    let mut fixed = Vec::new();
    for number in Vec::<UintRef<'_>>::from_der(der).ok()? {
        fixed.resize(fixed.len() + width.checked_sub(number.as_bytes().len())?, 0);
        fixed.extend(number.as_bytes());
    }
    Some(fixed)
}

fn to_der(fixed: &[u8], width: usize) -> Option<Vec<u8>> {
    let (r, s) = fixed.split_at_checked(width).filter(|(_r, s)| s.len() == width)?;
    vec![UintRef::new(r).ok()?, UintRef::new(s).ok()?].to_der().ok()
}

impl PartialEq for SigningKey {
    fn eq(&self, other: &Self) -> bool {
        (self.method, &self.public) == (other.method, &other.public)
    }
}

impl Eq for SigningKey {}

impl fmt::Debug for SigningKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("SigningKey").field(&self.method.name()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_verifies_its_own_signatures_and_no_others() {
        for (kind, name, len) in [
            (&rcgen::PKCS_ED25519, "EdDSA", 64),
            (&rcgen::PKCS_ECDSA_P256_SHA256, "ES256", 64),
            (&rcgen::PKCS_ECDSA_P384_SHA384, "ES384", 96),
        ] {
            let new = |wanted| {
                let pem = rcgen::KeyPair::generate_for(kind).expect("a key").serialize_pem();
                SigningKey::from_pem(pem.as_bytes(), wanted)
            };
            let key = new(None).expect("is read");
            let signature = key.sign(b"message").expect("signs");
            assert_eq!((key.method().name(), signature.len()), (name, len));
            assert!(key.verify(b"message", &signature));
            assert!(!key.verify(b"another", &signature));
            assert!((0..len).all(|cut| !key.verify(b"message", &signature[..cut])));
            assert!(!new(SignMethod::named(name)).expect("fits").verify(b"message", &signature));
            assert_eq!(new(SignMethod::named("RS256")), None);
        }
    }

    #[test]
    fn numbers_with_leading_zeros_or_a_high_bit_keep_their_width() {
        let (fixed, der) = ([0, 1, 0x80, 2], [0x30, 8, 2, 1, 1, 2, 3, 0, 0x80, 2]);
        assert_eq!(to_der(&fixed, 2), Some(der.to_vec()));
        assert_eq!(to_fixed(&der, 2), Some(fixed.to_vec()));
    }
}
