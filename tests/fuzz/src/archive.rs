//! Archive objects and saved snapshots, in the clear and encrypted.
//!
//! The inputs in the clear lack the final digest, which the target appends. The seeds of objects
//! come from the stored examples, which `scripts/fuzz.sh` unpacks into `FUZZ_EXAMPLES`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use mainstay_codec::FILE_HEADER_LEN;
use mainstay_disaster_recovery::{
    BaseSnapshot, Decryptor, Digest, ENCRYPTED_HEAD_LEN, EncryptedStore, EncryptionKeys, Encryptor,
    Segment, SnapshotFileHead, SnapshotFilePart, SnapshotFileReader, SnapshotFileWriter,
};
use mainstay_storage::LogPosition;
use mainstay_world::{MemoryObjectStore, ObjectStore};

use crate::{
    block_on,
    store::{self, IDENTITY},
    tagged,
};

const OBJECT: &str = "0000000000000001/segments/00000000/0001";

static KEYS: LazyLock<EncryptionKeys> =
    LazyLock::new(|| EncryptionKeys::parse(&"5a".repeat(32)).expect("is a key"));

fn with_digest(input: &[u8]) -> Vec<u8> {
    [input, Digest::of(input).as_bytes()].concat()
}

pub(crate) fn run_object(input: &[u8]) -> bool {
    let object = with_digest(input);
    let Ok((segment, _digest)) = Segment::from_bytes(&object) else {
        return BaseSnapshot::from_bytes(&object).is_ok();
    };
    let again = Segment::from_bytes(&segment.to_bytes().0).expect("what is written can be read");
    assert_eq!(again.0, segment);
    true
}

pub(crate) fn object_seeds() -> Vec<Vec<u8>> {
    let examples = env::var_os("FUZZ_EXAMPLES").expect("FUZZ_EXAMPLES is set");
    let seed = |path: PathBuf| {
        let mut object = fs::read(path).ok()?;
        object.truncate(object.len().checked_sub(Digest::LEN)?);
        // The header of an example has a real checksum in its last bytes.
        let sum = mainstay_codec::checksum(0, &[]).to_le_bytes();
        object.get_mut(FILE_HEADER_LEN - 4..FILE_HEADER_LEN)?.copy_from_slice(&sum);
        run_object(&object).then_some(object)
    };
    let seeds: Vec<_> = files_in(examples.as_ref()).into_iter().filter_map(seed).collect();
    assert!(!seeds.is_empty(), "the examples have segments and bases");
    seeds
}

fn files_in(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    entries.flat_map(|entry| files_in(&entry.expect("is listed").path())).collect()
}

pub(crate) fn run_saved(input: &[u8]) -> bool {
    let (mut reader, mut chunks) = (SnapshotFileReader::new(), Vec::new());
    for piece in with_digest(input).chunks(100) {
        reader.push(piece);
        loop {
            match reader.next() {
                Ok(Some(SnapshotFilePart::Chunk(chunk))) => chunks.push(chunk),
                Ok(Some(_head_or_end)) => {}
                Ok(None) => break,
                Err(_fault) => return false,
            }
        }
    }
    reader.finish().is_ok() && store::restores(&chunks)
}

pub(crate) fn saved_seeds() -> Vec<Vec<u8>> {
    let head = SnapshotFileHead { written_by: IDENTITY, last: LogPosition { index: 9, term: 1 } };
    let (mut writer, head) = SnapshotFileWriter::begin(&head);
    let mut file = head.to_vec();
    for chunk in store::chunks(&mut store::replayed(&store::entries())) {
        file.extend(writer.chunk(&chunk));
    }
    file.extend(writer.finish());
    file.truncate(file.len() - Digest::LEN);
    vec![file]
}

/// The first byte selects an object or a snapshot. Only what was encrypted may ever be decrypted.
pub(crate) fn run_encrypted(input: &[u8]) -> bool {
    let Some((tag, stored)) = input.split_first() else { return false };
    let clear = if tag % 2 == 0 { decrypt_object(stored) } else { decrypt_snapshot(stored) };
    clear.inspect(|clear| assert!(clear.iter().all(|byte| *byte == b'c'))).is_some()
}

fn decrypt_object(stored: &[u8]) -> Option<Vec<u8>> {
    let objects = Arc::new(MemoryObjectStore::default());
    objects.overwrite(OBJECT, Bytes::copy_from_slice(stored));
    block_on(EncryptedStore::around(objects, KEYS.clone()).get(OBJECT, 1 << 20)).ok().map(Vec::from)
}

fn decrypt_snapshot(stored: &[u8]) -> Option<Vec<u8>> {
    let (mut decryptor, mut clear) = (Decryptor::of_snapshot(&KEYS, stored).ok()?, Vec::new());
    for piece in stored[ENCRYPTED_HEAD_LEN..].chunks(1_000) {
        decryptor.push(piece, &mut clear).ok()?;
    }
    decryptor.finish(&mut clear).ok().map(|()| clear)
}

pub(crate) fn encrypted_seeds() -> Vec<Vec<u8>> {
    let both = |len| {
        let (clear, mut snapshot) = (vec![b'c'; len], Vec::new());
        let mut encryptor = Encryptor::of_snapshot(&KEYS, &mut snapshot).expect("there is a key");
        encryptor.push(&clear, &mut snapshot);
        encryptor.finish(&mut snapshot);
        let objects = Arc::new(MemoryObjectStore::default());
        let store = EncryptedStore::around(objects.clone(), KEYS.clone());
        block_on(store.create(OBJECT, clear.into())).expect("is written");
        let object = block_on(objects.get(OBJECT, 1 << 20)).expect("is read");
        [tagged(0, &object), tagged(1, &snapshot)]
    };
    [0, 100, 70_000].into_iter().flat_map(both).collect()
}
