//! Lists the bases and the lost writes of a history, over all its chains, for people.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use mainstay_api::{Backup, BaseList, ListedBase, LostWrite, LostWritePage};
use mainstay_world::{BoxFuture, with_causes};

use super::{Archive, ArchiveError, survey::CHAINS_AT_ONCE};

/// A page of lost writes takes no further report once it has this many bytes.
const PAGE_BYTES: usize = 1024 * 1024;

/// The history that begins with one chain.
#[derive(Debug, Clone)]
pub struct ArchiveContents {
    /// The first chain.
    pub first: Archive,
    /// The chain that the cluster uses now, if that is known. The history must lead to it.
    pub current_chain: Option<u64>,
}

/// The place of a report of lost writes: its chain, and the first log index in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostWritesCursor {
    chain: u64,
    index: u64,
}

/// The problem of an archive whose newest objects are gone. What is left of it looks complete, so only
/// the cluster can tell that, in its report `backup`.
#[must_use]
pub fn lost_archive_end(backup: &Backup) -> Option<String> {
    let trouble = backup.trouble.as_ref().filter(|_trouble| backup.newest.is_none());
    trouble.map(|trouble| format!("the cluster finds no point that can be restored: {trouble}"))
}

impl ArchiveContents {
    /// All bases.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn bases(&self) -> BoxFuture<'_, Result<BaseList, ArchiveError>> {
        Box::pin(async move {
            let history = self.first.history().await?;
            let listings = stream::iter(history.clone()).map(bases_of).buffered(CHAINS_AT_ONCE);
            let mut list = BaseList::default();
            list.bases = listings.try_concat().await?;
            list.incomplete = self.why_incomplete(&history).await;
            Ok(list)
        })
    }

    /// The page of lost writes that begins at `from`, or the first one.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn lost_writes(
        &self,
        from: Option<LostWritesCursor>,
    ) -> BoxFuture<'_, Result<LostWritePage, ArchiveError>> {
        Box::pin(async move {
            let history = self.first.history().await?;
            let is_at_cursor =
                |chain: &Archive| Some(chain.cluster_id()) == from.map(|at| at.chain);
            let skipped = history.iter().position(is_at_cursor).unwrap_or(0);
            let (mut page, mut bytes) = (LostWritePage::default(), 0);
            for chain in &history[skipped..] {
                for name in chain.lost_write_reports().await? {
                    let place = LostWritesCursor::of_report(chain, &name);
                    if from.is_some_and(|from| is_at_cursor(chain) && place.index < from.index) {
                        continue;
                    }
                    if bytes >= PAGE_BYTES && Some(place) != from {
                        page.cursor = Some(format!("{:016x}-{}", place.chain, place.index));
                        return Ok(page);
                    }
                    let report = chain.lost_writes(&name).await?;
                    bytes += report.len();
                    page.writes.extend(String::from_utf8_lossy(&report).lines().map(|line| {
                        let mut lost = LostWrite::default();
                        (lost.chain, lost.write) = (directory(chain), line.to_owned());
                        lost
                    }));
                }
            }
            page.incomplete = self.why_incomplete(&history).await;
            Ok(page)
        })
    }

    /// Why chains may follow those of `history`.
    async fn why_incomplete(&self, history: &[Archive]) -> Option<String> {
        if let Err(error) = self.first.check_history_is_complete().await {
            return Some(with_causes(&error));
        }
        let current = self.current_chain?;
        let is_listed = history.iter().any(|chain| chain.cluster_id() == current);
        (!is_listed).then(|| format!("nothing leads on to the cluster's chain {current:016x}"))
    }
}

impl LostWritesCursor {
    /// Reads the cursor of a [`LostWritePage`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (chain, index) = text.split_once('-')?;
        Some(Self { chain: u64::from_str_radix(chain, 16).ok()?, index: index.parse().ok()? })
    }

    /// The file name of a report is `FIRST-LAST.txt`.
    fn of_report(chain: &Archive, name: &str) -> Self {
        let file = name.rsplit('/').next().unwrap_or(name);
        let index = file.split('-').next().and_then(|first| first.parse().ok());
        Self { chain: chain.cluster_id(), index: index.unwrap_or(u64::MAX) }
    }
}

async fn bases_of(chain: Archive) -> Result<Vec<ListedBase>, ArchiveError> {
    let mut bases = Vec::new();
    for name in chain.usable_bases().await? {
        let base = chain.base(&name).await?;
        let (revision, hash) = base.at.state.map_or((0, 0), |at| (at.revision, at.hash));
        let mut listed = ListedBase::default();
        (listed.revision, listed.last_write_ms) = (revision, base.at.wall_ms);
        (listed.bytes, listed.state_hash) = (base.bytes(), format!("{hash:032x}"));
        listed.chain = directory(&chain);
        bases.push(listed);
    }
    Ok(bases)
}

/// The name of a chain's directory.
fn directory(chain: &Archive) -> String {
    format!("{:016x}", chain.cluster_id())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mainstay_world::{MemoryObjectStore, Scope};

    use super::*;

    #[tokio::test]
    async fn the_pages_of_lost_writes_have_every_write_once() {
        let listing = async {
            let first = Archive::new(Arc::new(MemoryObjectStore::default()), 7);
            let line = |index: u64| format!("{index}{}", "x".repeat(PAGE_BYTES / 2));
            for index in 1..=5 {
                let name = format!("{}{index:020}-{index:020}.txt", first.names().lost_writes());
                first.create_once(&name, line(index).into()).await.expect("is written");
            }
            let contents = ArchiveContents { first, current_chain: Some(8) };
            let (mut pages, mut from) = (Vec::new(), None);
            while pages.is_empty() || from.is_some() {
                let page = contents.lost_writes(from).await.expect("is read");
                from = page.cursor.as_deref().and_then(LostWritesCursor::parse);
                assert_eq!(page.incomplete.is_some(), from.is_none(), "chain 8 is not reached");
                pages.push(page.writes.iter().map(|lost| &lost.write[..1]).collect::<String>());
            }
            assert_eq!(pages, ["12", "34", "5"]);
        };
        Scope::production().run(listing).await;
    }
}
