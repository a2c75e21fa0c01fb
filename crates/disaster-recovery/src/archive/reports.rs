//! What commands report of a whole archive: the time that it covers, and the lists of lost writes.

use bytes::Bytes;

use mainstay_world::BoxFuture;

use crate::{Archive, ArchiveError};

/// The largest report of lost writes. Its entries have a few MiB, and escaping multiplies them.
const REPORT_BYTES_MAX: usize = 256 * 1024 * 1024;

impl Archive {
    /// The times of the oldest base and of the newest write in the history, in milliseconds since
    /// 1970; `None` if it has no base.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn time_span(&self) -> BoxFuture<'_, Result<Option<(u64, u64)>, ArchiveError>> {
        Box::pin(async move {
            let (mut oldest, mut newest) = (None, 0);
            for chain in self.history().await? {
                for base in chain.usable_bases().await? {
                    oldest.get_or_insert(base.wall_ms);
                    newest = newest.max(base.wall_ms);
                }
                if let Some(number) = chain.newest_segment(0).await?
                    && let Some((segment, _digest)) = chain.segment(number).await?
                {
                    newest = newest.max(segment.to.wall_ms);
                }
            }
            Ok(oldest.map(|oldest| (oldest, newest)))
        })
    }

    /// The names of the objects that report this chain's lost writes, in the order of the log.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn lost_write_reports(&self) -> BoxFuture<'_, Result<Vec<String>, ArchiveError>> {
        Box::pin(async move {
            let mut names = self.list_all(&self.names().lost_writes()).await?;
            names.retain(|name| name.ends_with(".txt"));
            Ok(names)
        })
    }

    /// The text of one of [`Self::lost_write_reports`].
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn lost_writes<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bytes, ArchiveError>> {
        Box::pin(async move {
            let text = self.get(name, REPORT_BYTES_MAX).await?;
            text.ok_or_else(|| ArchiveError::Missing { name: name.to_owned() })
        })
    }
}
