//! Authenticated encryption of archive objects and saved snapshots.
//!
//! ```text
//! key_file reads and creates a key file, and adds a key
//! keys      the content of a key file: which key writes, and what is read
//! stream   the format of an encrypted object or file
//! store    an object store that encrypts what it is given
//! ```
//!
//! The chain's code does not know of it. Names, lengths and times of objects are not hidden, and
//! the deletion of an object is not detected here.

mod key_file;
mod keys;
mod store;
mod stream;

pub use key_file::{KeyFile, KeyFileError};
pub use keys::{CLEAR_ENTRY, EncryptionKeys, KeyId, KeyParseError};
pub use store::EncryptedStore;
pub(crate) use store::MissingKey;
pub use stream::{
    DecryptError, Decryptor, ENCRYPTED_HEAD_LEN, ENCRYPTED_SNAPSHOT_MAGIC, Encryptor,
};
