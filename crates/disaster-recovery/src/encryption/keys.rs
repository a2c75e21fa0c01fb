//! The content of a key file. Reading and writing the file is the caller's concern.
//!
//! Each line has one entry: a key of 64 hexadecimal digits, or the word `clear`, which stands for
//! no encryption. The first entry writes, and all entries read. `#` begins a comment.
//!
//! No error and no `Debug` output contains a key.

use std::{fmt, sync::Arc};

pub use mainstay_kv::CLEAR_ENTRY;
use ring::hmac;

const SECRET_LEN: usize = 32;

/// Identifies a key without revealing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("{_0:016x}")]
pub struct KeyId(pub(super) u64);

/// A key, from which the key of each object is derived.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct MasterKey {
    pub(super) id: KeyId,
    pub(super) secret: [u8; SECRET_LEN],
}

impl MasterKey {
    fn new(secret: [u8; SECRET_LEN]) -> Self {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), b"mainstay key id");
        let id = tag.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        Self { id: KeyId(u64::from_be_bytes(*id)), secret }
    }

    fn parse(text: &str) -> Option<Self> {
        if text.len() != 2 * SECRET_LEN || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let mut secret = [0; SECRET_LEN];
        for (at, byte) in secret.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()?;
        }
        Some(Self::new(secret))
    }
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Key({})", self.id)
    }
}

/// The entries of a key file; cheap to clone. The default stands for no key file: it writes and
/// reads in the clear.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptionKeys {
    /// `None` for [`CLEAR_ENTRY`].
    entries: Arc<[Option<MasterKey>]>,
}

/// A text that is not a key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyParseError {
    /// A line that is no entry. It is not repeated, because it may be most of a key.
    #[error("line {0} is neither a key of 64 hexadecimal digits nor the word `{CLEAR_ENTRY}`")]
    Line(usize),
    /// There is no key.
    #[error("it has no key; `mainstay backup key new FILE` makes a key file")]
    NoKey,
}

impl Default for EncryptionKeys {
    fn default() -> Self {
        Self { entries: Arc::new([None]) }
    }
}

impl EncryptionKeys {
    /// Parses the text of a key file.
    ///
    /// # Errors
    /// [`KeyParseError`].
    pub fn parse(text: &str) -> Result<Self, KeyParseError> {
        let mut entries = Vec::new();
        for (line, number) in text.lines().zip(1..) {
            match line.split('#').next().unwrap_or_default().trim() {
                "" => {}
                CLEAR_ENTRY => entries.push(None),
                key => {
                    entries.push(Some(MasterKey::parse(key).ok_or(KeyParseError::Line(number))?))
                }
            }
        }
        let keys = Self { entries: entries.into() };
        if keys.first_key().is_some() { Ok(keys) } else { Err(KeyParseError::NoKey) }
    }

    /// A line of a key file with a new random key.
    #[must_use]
    pub fn generate_line() -> String {
        let mut secret = [0; SECRET_LEN];
        mainstay_world::secret_bytes(&mut secret);
        let digits: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{digits}  # id {}\n", MasterKey::new(secret).id)
    }

    /// The entries in their order: the id of each key, and [`CLEAR_ENTRY`].
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let name = |entry: &Option<MasterKey>| match entry {
            None => CLEAR_ENTRY.to_owned(),
            Some(key) => key.id.to_string(),
        };
        self.entries.iter().map(name).collect()
    }

    /// Whether data that is not encrypted, and thus not authenticated, may be read.
    #[must_use]
    pub fn accepts_clear(&self) -> bool {
        self.entries.contains(&None)
    }

    /// The key for new objects; `None` if they are written in the clear.
    pub(super) fn writing_key(&self) -> Option<&MasterKey> {
        self.entries.first()?.as_ref()
    }

    pub(super) fn first_key(&self) -> Option<&MasterKey> {
        self.keys().next()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &MasterKey> {
        self.entries.iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

    #[test]
    fn the_first_entry_writes_and_comments_and_line_ends_do_not_matter() {
        let keys = EncryptionKeys::parse(&format!("# keys\r\n\r\n {KEY} # old\r\nclear")).unwrap();
        assert_eq!(keys.names(), ["def4f45b9cd456f8", "clear"]);
        assert!(keys.writing_key().is_some() && keys.accepts_clear());
        assert!(EncryptionKeys::parse(&format!("clear\n{KEY}")).unwrap().writing_key().is_none());
        assert!(!EncryptionKeys::parse(&KEY.to_uppercase()).unwrap().accepts_clear());
    }

    #[test]
    fn a_generated_line_has_a_new_key_and_names_its_id() {
        let line = EncryptionKeys::generate_line();
        assert!(line.trim_end().ends_with(&EncryptionKeys::parse(&line).unwrap().names()[0]));
        assert_ne!(line, EncryptionKeys::generate_line());
    }

    #[test]
    fn a_file_without_a_valid_key_is_refused_and_no_key_is_ever_shown() {
        assert_eq!(EncryptionKeys::parse(""), Err(KeyParseError::NoKey));
        assert_eq!(EncryptionKeys::parse("clear"), Err(KeyParseError::NoKey));
        for line in [&KEY[1..], &format!("+{}", &KEY[1..]), &format!("{KEY} clear")] {
            assert_eq!(
                EncryptionKeys::parse(&format!("{KEY}\n{line}")),
                Err(KeyParseError::Line(2))
            );
        }
        assert_eq!(
            format!("{:?}", EncryptionKeys::parse(KEY).unwrap()),
            "EncryptionKeys { entries: [Some(Key(def4f45b9cd456f8))] }"
        );
    }

    proptest! {
        #[test]
        fn any_text_is_parsed_without_a_panic(text in "([0-9a-fé]{60,66}|clear|#|\n|.){0,6}") {
            let _refused = EncryptionKeys::parse(&text);
        }
    }
}
