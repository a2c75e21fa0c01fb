//! Reads the files `<kind>.records`, in which an earlier release kept its history.
//!
//! Each record is its length (u32), the CRC32C of what follows (u32), its sequence (u64) and its
//! bytes, little endian. The file ends at the first incomplete or invalid record.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use bytes::{Buf as _, Bytes};

/// The most that is read of a file: more than that release wrote.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

const SEQUENCE_BYTES: usize = 8;

/// The records of a file, oldest first.
pub(super) fn read(path: &Path) -> io::Result<Vec<Bytes>> {
    let file = File::open(path)?;
    let len = file.metadata()?.len().min(FILE_BYTES_MAX);
    let mut bytes = Vec::with_capacity(len.try_into().unwrap_or(0));
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let mut rest = &bytes[..];
    Ok(std::iter::from_fn(|| next(&mut rest)).collect())
}

fn next(rest: &mut &[u8]) -> Option<Bytes> {
    let (len, checksum) = (rest.try_get_u32_le().ok()?, rest.try_get_u32_le().ok()?);
    let checked = rest.split_off(..SEQUENCE_BYTES.checked_add(len.try_into().ok()?)?)?;
    (crc32c::crc32c(checked) == checksum)
        .then(|| Bytes::copy_from_slice(&checked[SEQUENCE_BYTES..]))
}
