//! The file with the keys that encrypt an archive and saved snapshots: reads it, creates it, and
//! adds a key. Its content is defined by [`EncryptionKeys`].

#![expect(
    clippy::disallowed_types,
    reason = "key files are read before a node starts, and never in a simulation"
)]

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use mainstay_world::decode_text_lossy;

use super::{CLEAR_ENTRY, EncryptionKeys, KeyParseError};
use crate::directory_sync::sync_parent;

/// Room for ten thousand keys.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

const FILE_COMMENT: &str = "\
# Keys of a Mainstay archive. The first entry writes, and all entries read.
# The entry `clear` stands for no encryption. Keep a copy of this file: a lost key loses the archive.
";

/// A key file, as it was when it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFile {
    /// Where it is.
    pub path: PathBuf,
    /// Its entries.
    pub keys: EncryptionKeys,
}

/// A key file cannot be used. No message contains a key.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// It cannot be read.
    #[error("the key file {} cannot be read", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// It is too large to be one.
    #[error("{} is no key file: it has more than {FILE_BYTES_MAX} bytes", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
    },
    /// Its content is invalid.
    #[error("the key file {} cannot be used", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: KeyParseError,
    },
    /// A new file would replace one.
    #[error(
        "{} exists already and was not changed; `mainstay backup key add` adds a key to a key file",
        path.display()
    )]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// It cannot be written.
    #[error("the key file {} cannot be written", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
}

impl KeyFile {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// [`KeyFileError`].
    pub fn read(path: &Path) -> Result<Self, KeyFileError> {
        let path = path.to_path_buf();
        let mut bytes = Vec::new();
        let file = File::open(&path);
        match file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
            Err(source) => Err(KeyFileError::Read { path, source }),
            Ok(len) if len as u64 > FILE_BYTES_MAX => Err(KeyFileError::TooLarge { path }),
            Ok(_len) => match EncryptionKeys::parse(&decode_text_lossy(&bytes)) {
                Ok(keys) => Ok(Self { path, keys }),
                Err(source) => Err(KeyFileError::Content { path, source }),
            },
        }
    }

    /// Creates a file with one new key, which only its owner may read.
    ///
    /// # Errors
    /// [`KeyFileError`]; an existing file is never replaced.
    pub fn create(path: &Path, accepts_clear: bool) -> Result<Self, KeyFileError> {
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::AlreadyExists => KeyFileError::Exists { path: path.to_path_buf() },
            _other => KeyFileError::Write { path: path.to_path_buf(), source },
        };
        let mut text = format!("{FILE_COMMENT}{}", EncryptionKeys::generate_line());
        if accepts_clear {
            text.push_str(&format!("{CLEAR_ENTRY}\n"));
        }
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let mut file = file.map_err(failed)?;

        let written = file
            .write_all(text.as_bytes())
            .and_then(|()| file.sync_all())
            .and_then(|()| sync_parent(path));
        if let Err(error) = written {
            let _gone = fs::remove_file(path);
            return Err(failed(error));
        }
        Self::read(path)
    }

    /// Appends a new key to the file at `path`. As the last entry it only reads.
    ///
    /// # Errors
    /// [`KeyFileError`]; the keys that the file had stay in it.
    pub fn add_key(path: &Path) -> Result<Self, KeyFileError> {
        let entries = Self::read(path)?.keys.names().len();
        let append = || {
            let old = fs::read(path)?;
            let line_end = if old.ends_with(b"\n") { "" } else { "\n" };
            let line = format!("{line_end}{}", EncryptionKeys::generate_line());
            // At the end of a file in UTF-16, the line would be garbage.
            let new = EncryptionKeys::parse(&decode_text_lossy(&[&old, line.as_bytes()].concat()));
            if !new.is_ok_and(|keys| keys.names().len() > entries) {
                return Err(io::Error::other("it was not changed; save it as UTF-8 to add a key"));
            }
            let mut file = OpenOptions::new().append(true).open(path)?;
            file.write_all(line.as_bytes())?;
            file.sync_all()
        };
        append().map_err(|source| KeyFileError::Write { path: path.to_path_buf(), source })?;
        Self::read(path)
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, os::unix::fs::PermissionsExt as _};

    use super::*;

    #[test]
    fn a_key_file_is_read_as_editors_save_it_and_no_key_is_added_to_utf_16() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        let keys = KeyFile::create(&path, false).unwrap().keys;
        let text = fs::read_to_string(&path).unwrap();
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let latin_comment = [b"# gr\xfcn\n", text.as_bytes()].concat();
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &latin_comment, &utf16] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(KeyFile::read(&path).unwrap().keys, keys);
        }
        assert_matches!(KeyFile::add_key(&path), Err(KeyFileError::Write { .. }));
        assert_eq!(fs::read(&path).unwrap(), utf16);
    }

    #[test]
    fn a_key_file_is_private_is_never_replaced_and_keeps_its_keys() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        let first = KeyFile::create(&path, true).unwrap().keys.names();
        assert_eq!(first[1..], [CLEAR_ENTRY]);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_matches!(KeyFile::create(&path, true), Err(KeyFileError::Exists { .. }));
        // As an editor may leave it.
        fs::write(&path, fs::read_to_string(&path).unwrap().trim_end()).unwrap();
        let added = KeyFile::add_key(&path).unwrap().keys.names();
        assert_eq!((&added[..2], added.len()), (&first[..], 3));
    }

    #[test]
    fn another_kind_of_file_is_refused_and_left_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("other");
        fs::write(&path, b"\xff\xfe").unwrap();
        assert_matches!(KeyFile::add_key(&path), Err(KeyFileError::Content { .. }));
        assert_eq!(fs::read(&path).unwrap(), b"\xff\xfe");
        File::create(&path).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert_matches!(KeyFile::read(&path), Err(KeyFileError::TooLarge { .. }));
    }
}
