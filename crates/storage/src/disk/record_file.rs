//! Small files with one record, which is always replaced as a whole.
//!
//! A file header is followed by `length u32, CRC32C u32 (of header, length and body), body`. A new
//! record is written to a temporary file, which is synced and renamed over the old one, and then
//! the directory is synced. So a complete record exists at all times.

use std::{io, iter::repeat_n, sync::Arc};

use bytes::Bytes;
use mainstay_codec::{FILE_HEADER_LEN, FileHeader, checksum};
use mainstay_world::{Disk, retry};

use crate::disk::{
    lenient_read::{READ_ATTEMPTS, READ_PAUSE},
    retrying_disk::RetryingDisk,
};

/// The suffix of files that are not yet complete.
pub(crate) const TEMPORARY: &str = ".tmp";

/// The offset of the body.
pub(crate) const BODY_AT: usize = FILE_HEADER_LEN + 8;

/// The bytes of a file.
///
/// # Panics
/// If the body has 4 GiB or more.
pub(crate) fn to_bytes(header: &FileHeader, body: &[u8]) -> Bytes {
    let len = u32::try_from(body.len()).expect("a record is small").to_le_bytes();
    let mut bytes = header.to_bytes().to_vec();
    let sum = checksum(checksum(checksum(0, &bytes), &len), body);
    bytes.extend_from_slice(&len);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes.extend_from_slice(body);
    bytes.into()
}

/// The body in the bytes of a file; `None` if it is damaged. The header is checked by the caller.
pub(crate) fn body(bytes: &[u8]) -> Option<&[u8]> {
    let (head, body) = bytes.split_at_checked(BODY_AT)?;
    let (front, sum) = head.split_at(BODY_AT - 4);
    let len = &front[FILE_HEADER_LEN..];
    let is_whole = len == u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
    (is_whole && sum == checksum(checksum(0, front), body).to_le_bytes()).then_some(body)
}

/// The bytes of a file whose body has at most `body_len_max`; `None` if there is no such file. Only a
/// read error that lasts is returned, because some callers then go on without the record.
pub(crate) async fn read(
    disk: &Arc<dyn Disk>,
    name: &str,
    body_len_max: usize,
) -> io::Result<Option<Bytes>> {
    let disk = RetryingDisk::over(Arc::clone(disk));
    let file = match disk.open(name).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let attempt = || disk.read_at(file, 0, BODY_AT + body_len_max);
    let read = retry(repeat_n(READ_PAUSE, READ_ATTEMPTS), |_any_error| true, attempt).await;
    drop(disk.close(file));
    read.map(Some)
}

/// Replaces the file; the new one is durable when this returns. After an error, the old one may
/// still be in effect.
pub(crate) async fn replace(disk: &Arc<dyn Disk>, name: &str, bytes: Bytes) -> io::Result<()> {
    let disk = RetryingDisk::over(Arc::clone(disk));
    let temporary = format!("{name}{TEMPORARY}");
    match disk.remove(&temporary).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let file = disk.create(&temporary).await?;
    let written = disk.write_at(file, 0, bytes);
    let synced = disk.sync_data(file).await;
    drop(disk.close(file));
    written.await?;
    synced?;
    disk.rename(&temporary, name).await?;
    disk.sync_directory().await
}
