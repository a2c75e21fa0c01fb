//! Reads what is left of a file with sectors that cannot be read.

use std::{collections::BTreeSet, io, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{Disk, ErrorClass, FileId, sleep};

use crate::disk::SECTOR_LEN;

/// How often a read fails before that counts as damage, and the pause in between.
pub(crate) const READ_ATTEMPTS: usize = 3;
pub(crate) const READ_PAUSE: Duration = Duration::from_millis(20);

/// A disk with more unreadable sectors in one file is not worth the wait.
const UNREADABLE_MAX: usize = 1024;

/// Stands for unreadable bytes. It is not zero, which would mean that nothing was written.
const FILLER: u8 = 0xee;

/// The bytes of `range`, which begins at a sector and ends within the file. Sectors that cannot be
/// read are filled with garbage, and their offsets are added to `unreadable`.
pub(crate) async fn read_leniently(
    disk: &Arc<dyn Disk>,
    file: FileId,
    range: Range<u64>,
    unreadable: &mut BTreeSet<u64>,
) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    // The parts that are left, the next one last, each with its failed attempts.
    let mut parts = vec![(range, 0)];
    while let Some((part, failed)) = parts.pop() {
        let len = usize::try_from(part.end - part.start).map_err(io::Error::other)?;
        let sectors = len.div_ceil(SECTOR_LEN);
        if unreadable.range(part.clone()).next().is_none() {
            match disk.read_at(file, part.start, len).await {
                Ok(read) if read.len() < len => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => {
                    bytes.extend_from_slice(&read);
                    continue;
                }
                Err(error)
                    if ErrorClass::of(&error) != ErrorClass::Permanent
                        || unreadable.len() >= UNREADABLE_MAX =>
                {
                    return Err(error);
                }
                Err(_) if sectors > 1 => {}
                Err(_) if failed + 1 < READ_ATTEMPTS => {
                    sleep(READ_PAUSE).await;
                    parts.push((part, failed + 1));
                    continue;
                }
                Err(_) => unreadable.extend([part.start]),
            }
        }
        if sectors > 1 {
            let middle = part.start + (sectors / 2 * SECTOR_LEN) as u64;
            parts.extend([(middle..part.end, 0), (part.start..middle, 0)]);
        } else {
            bytes.resize(bytes.len() + len, FILLER);
        }
    }
    Ok(bytes.into())
}
