//! An object store that encrypts every object, and decrypts what it reads.
//!
//! It is used without keys too, so that an encrypted object is recognised as such. A key that is
//! missing is [`ObjectErrorKind::Refused`], like missing credentials: the caller must not take the
//! object for lost and work around it. An object that fails authentication is
//! [`ObjectErrorKind::Damaged`].
//!
//! Listings are passed through, with the stored lengths.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_codec::{FileHeader, FileHeaderError, FileKind};
use mainstay_replica::write_gate::WriteGate;
use mainstay_world::{self as world, BoxFuture, ObjectError, ObjectErrorKind, ObjectStore};

use super::{
    keys::{EncryptionKeys, MasterKey},
    stream::{DecryptError, Decryptor, ENCRYPTED_HEAD_LEN, Encryptor, FORMAT, encrypted_len},
};

const KIND: FileKind = FileKind::EncryptedObject;
const MAGIC: &[u8; 12] = b"MAINSTAYEOBJ";

/// Larger objects are handled on another thread. Up to here the cipher takes about as long as the
/// hand-over.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// A node lacks the key with this id, which the stored rules name.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster encrypts its backups with the key {0}, which this node lacks; give it with \
     --archive-key-file, or end the encryption with `mainstay dr pair apply`"
)]
pub(crate) struct MissingKey(pub(crate) String);

/// Encrypts the objects of another store.
pub struct EncryptedStore {
    store: Arc<dyn ObjectStore>,
    keys: EncryptionKeys,
    /// The gate whose stored rules may require encryption.
    gate: Option<WriteGate>,
}

impl EncryptedStore {
    /// `store` as it is seen with `keys`.
    #[must_use]
    pub fn around(store: Arc<dyn ObjectStore>, keys: EncryptionKeys) -> Arc<dyn ObjectStore> {
        Arc::new(Self { store, keys, gate: None })
    }

    /// The same for a node that archives. While the rules at its `gate` name a key, it writes nothing
    /// in the clear, even if its key file begins with `clear`, or it has none.
    #[must_use]
    pub fn following(
        store: Arc<dyn ObjectStore>,
        keys: EncryptionKeys,
        gate: WriteGate,
    ) -> Arc<dyn ObjectStore> {
        Arc::new(Self { store, keys, gate: Some(gate) })
    }

    /// `None` if objects are written in the clear.
    fn writing_key(&self) -> Result<Option<&MasterKey>, MissingKey> {
        if let Some(key) = self.keys.writing_key() {
            return Ok(Some(key));
        }
        let pair = self.gate.as_ref().and_then(WriteGate::stored_pair);
        let Some(in_use) = pair.as_ref().and_then(|pair| pair.rules.key_in_use()) else {
            return Ok(None);
        };
        let key = self.keys.keys().find(|key| key.id.to_string() == in_use);
        key.map(Some).ok_or_else(|| MissingKey(in_use.to_owned()))
    }

    /// An object that lacks the magic of an encrypted one.
    fn clear(&self, name: &str, stored: Bytes) -> Result<Bytes, ObjectError> {
        if self.keys.accepts_clear() {
            return Ok(stored);
        }
        // Only a valid header tells an object from before the encryption from a destroyed one.
        match FileHeader::from_bytes(&stored, KIND, FORMAT) {
            Err(FileHeaderError::Kind { .. }) => Err(decrypt_error(name, &DecryptError::Clear)),
            _other => {
                Err(ObjectError::new(ObjectErrorKind::Damaged, DecryptError::Clear.to_string()))
            }
        }
    }
}

impl ObjectStore for EncryptedStore {
    fn location(&self) -> &str {
        self.store.location()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), ObjectError>> {
        let key = match self.writing_key() {
            Ok(Some(key)) => key,
            Ok(None) => return self.store.create(name, bytes),
            Err(missing) => {
                let refusal = ObjectError::new(ObjectErrorKind::Refused, missing.to_string());
                return Box::pin(std::future::ready(Err(refusal)));
            }
        };
        Box::pin(async move {
            let (key, owned) = (key.clone(), name.to_owned());
            let stored = compute(bytes.len(), move || encrypt(&key, &owned, &bytes)).await;
            self.store.create(name, stored).await
        })
    }

    fn get<'a>(
        &'a self,
        name: &'a str,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        Box::pin(async move {
            let stored = self.store.get(name, encrypted_len(bytes_max)).await?;
            let bytes = if stored.starts_with(MAGIC) {
                let (keys, owned) = (self.keys.clone(), name.to_owned());
                let clear = compute(stored.len(), move || decrypt(&keys, &owned, &stored)).await;
                clear.map_err(|error| decrypt_error(name, &error))?
            } else {
                self.clear(name, stored)?
            };
            if bytes.len() > bytes_max {
                let len = bytes.len();
                let why = format!("the object {name} has {len} bytes, more than {bytes_max}");
                return Err(ObjectError::new(ObjectErrorKind::Refused, why));
            }
            Ok(bytes)
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, ObjectError>> {
        self.store.list(prefix, after)
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        self.store.delete(name)
    }
}

async fn compute<T: Send + 'static>(len: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if len > INLINE_BYTES_MAX { world::offload(work).await } else { work() }
}

fn encrypt(key: &MasterKey, name: &str, clear: &[u8]) -> Bytes {
    let mut stored = Vec::with_capacity(encrypted_len(clear.len()));
    let mut encryptor = Encryptor::begin(key, KIND, name, &mut stored);
    encryptor.push(clear, &mut stored);
    encryptor.finish(&mut stored);
    stored.into()
}

fn decrypt(keys: &EncryptionKeys, name: &str, stored: &[u8]) -> Result<Bytes, DecryptError> {
    let mut decryptor = Decryptor::begin(keys, KIND, name, stored)?;
    let mut clear = Vec::with_capacity(stored.len());
    decryptor.push(&stored[ENCRYPTED_HEAD_LEN..], &mut clear)?;
    decryptor.finish(&mut clear)?;
    Ok(clear.into())
}

fn decrypt_error(name: &str, error: &DecryptError) -> ObjectError {
    if error.is_damage() {
        ObjectError::new(ObjectErrorKind::Damaged, error.to_string())
    } else {
        let why = format!("the object {name} cannot be read: {error}");
        ObjectError::new(ObjectErrorKind::Refused, why)
    }
}

#[cfg(test)]
mod tests {
    use mainstay_codec::{CIPHER_CLEAR, FILE_HEADER_LEN};
    use mainstay_world::MemoryObjectStore;

    use super::*;

    const SECRET: Bytes = Bytes::from_static(b"a value that nobody else may read");

    fn with(objects: &Arc<MemoryObjectStore>, lines: &[&str]) -> Arc<dyn ObjectStore> {
        let keys = if lines.is_empty() {
            Ok(EncryptionKeys::default())
        } else {
            EncryptionKeys::parse(&lines.join("\n"))
        };
        EncryptedStore::around(Arc::clone(objects) as _, keys.unwrap())
    }

    fn id(line: &str) -> String {
        EncryptionKeys::parse(line).unwrap().names().remove(0)
    }

    #[tokio::test]
    async fn the_first_entry_writes_and_all_entries_read() {
        let objects = Arc::default();
        let (old, new) = (EncryptionKeys::generate_line(), EncryptionKeys::generate_line());
        with(&objects, &["clear", &old]).create("clear", SECRET).await.unwrap();
        with(&objects, &[&old, &new]).create("old", SECRET).await.unwrap();
        with(&objects, &[&new, &old]).create("new", SECRET).await.unwrap();
        for (name, is_clear) in [("clear", true), ("old", false), ("new", false)] {
            let stored = objects.get(name, usize::MAX).await.unwrap();
            assert_eq!(stored.windows(6).any(|bytes| bytes == b"nobody"), is_clear, "{name}");
            let read = with(&objects, &[&new, &old, "clear"]).get(name, usize::MAX).await;
            assert_eq!(read, Ok(SECRET), "{name}");
        }
        assert_eq!(with(&objects, &[&new]).get("new", 99).await, Ok(SECRET));
    }

    #[tokio::test]
    async fn the_limit_applies_to_the_content_of_small_and_large_objects() {
        let store = with(&Arc::default(), &[&EncryptionKeys::generate_line()]);
        for len in [1, INLINE_BYTES_MAX, 5 * INLINE_BYTES_MAX + 1] {
            let (name, content) = (len.to_string(), Bytes::from(vec![9; len]));
            store.create(&name, content.clone()).await.unwrap();
            assert!(store.get(&name, len).await == Ok(content));
            assert_eq!(store.get(&name, len - 1).await.unwrap_err().kind, ObjectErrorKind::Refused);
        }
    }

    #[tokio::test]
    async fn a_missing_key_is_a_refusal_that_names_the_key_and_the_option() {
        let objects = Arc::default();
        let (right, wrong) = (EncryptionKeys::generate_line(), EncryptionKeys::generate_line());
        with(&objects, &[&right]).create("a", SECRET).await.unwrap();
        for (lines, cause) in [(&[][..], "no key file".to_owned()), (&[&*wrong], id(&wrong))] {
            let error = with(&objects, lines).get("a", SECRET.len()).await.unwrap_err();
            assert_eq!(error.kind, ObjectErrorKind::Refused);
            for words in [&*id(&right), &cause, "--archive-key-file"] {
                assert!(error.why.contains(words), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn an_altered_or_renamed_object_is_damaged() {
        let objects = Arc::default();
        let store = with(&objects, &[&EncryptionKeys::generate_line()]);
        store.create("a", SECRET).await.unwrap();
        let stored = objects.get("a", usize::MAX).await.unwrap();
        objects.overwrite("b", stored.clone());
        assert_eq!(store.get("b", 99).await.unwrap_err().kind, ObjectErrorKind::Damaged);
        for at in 0..stored.len() {
            let mut altered = stored.to_vec();
            altered[at] ^= 1;
            for bytes in [altered.into(), stored.slice(..at)] {
                objects.overwrite("a", bytes);
                let error = store.get("a", 99).await.unwrap_err();
                assert_eq!(error.kind, ObjectErrorKind::Damaged, "at {at}: {error}");
            }
        }
    }

    #[tokio::test]
    async fn objects_of_other_times_are_refused_and_not_taken_for_damaged() {
        let objects = Arc::default();
        let store = with(&objects, &[&EncryptionKeys::generate_line()]);
        store.create("a", SECRET).await.unwrap();
        let stored = objects.get("a", usize::MAX).await.unwrap();
        let header = FileHeader::from_bytes(&stored, KIND, FORMAT).unwrap();
        let clear = FileHeader { kind: FileKind::ArchiveSegment, cipher: CIPHER_CLEAR, ..header };
        for (header, words) in [
            (clear, "add the line `clear`"),
            (FileHeader { format: FORMAT + 1, ..header }, "a newer version"),
            (FileHeader { cipher: 9, ..header }, "cipher 9"),
        ] {
            let bytes = [&header.to_bytes()[..], &stored[FILE_HEADER_LEN..]].concat();
            objects.overwrite("a", bytes.into());
            let error = store.get("a", 999).await.unwrap_err();
            assert!(error.kind == ObjectErrorKind::Refused && error.why.contains(words), "{error}");
        }
    }
}
