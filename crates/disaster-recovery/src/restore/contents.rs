//! Lists the bases and the lost writes of a time line, over all its chains, for people.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use mainstay_api::{Backup, BaseList, ListedBase, LostWrite, LostWritePage};
use mainstay_kv::Envelope;
use mainstay_world::{BoxFuture, with_causes};

use crate::{
    Archive, ArchiveError, ChainEndKind, Segment, TimeLines,
    archive::{
        log_copy::{first_segment_where_not, first_sound},
        survey::CHAINS_AT_ONCE,
        write_text,
    },
};

/// A page of lost writes takes no further report or segment once it has this many bytes.
const PAGE_BYTES: usize = 1024 * 1024;

/// A history, and the clusters before it in its time line.
#[derive(Debug, Clone)]
pub struct ArchiveContents {
    /// The time lines of the store.
    pub lines: TimeLines,
    /// The first chain of the history.
    pub first: Archive,
    /// The chain that the cluster uses now, if that is known. The history must lead to it.
    pub current_chain: Option<u64>,
}

/// A page of lost writes that is being filled.
#[derive(Default)]
struct PageWriter {
    page: LostWritePage,
    bytes: usize,
}

/// The place of a report or a segment with lost writes: its chain, and the first log index in it.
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
            let history = self.chains().await?;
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
            let history = self.chains().await?;
            let is_at_cursor =
                |chain: &Archive| Some(chain.cluster_id()) == from.map(|at| at.chain);
            let skipped = history.iter().position(is_at_cursor).unwrap_or(0);
            let mut writer = PageWriter::default();
            for (chain, kept) in history.iter().zip(self.kept_sequences(&history)).skip(skipped) {
                let first_index = from.filter(|_at| is_at_cursor(chain)).map_or(0, |at| at.index);
                if let Some(kept) = kept {
                    writer.add_archived(chain, kept, first_index).await?;
                }
                writer.add_reported(chain, first_index).await?;
                if writer.page.cursor.is_some() {
                    return Ok(writer.page);
                }
            }
            writer.page.incomplete = match self.why_incomplete(&history).await {
                None => missing_report(&history).await?,
                why => why,
            };
            Ok(writer.page)
        })
    }

    /// The chains of the earlier clusters and of the history, the oldest first.
    async fn chains(&self) -> Result<Vec<Archive>, ArchiveError> {
        let earlier = self.lines.histories_before(self.first.cluster_id());
        let earlier = earlier.iter().flat_map(|history| &history.chains);
        let own = self.first.history().await?;
        Ok(earlier.map(|chain| self.first.sibling(chain.id)).chain(own).collect())
    }

    /// For each of `chains`, the sequence after which a restore has given up its writes, if one has.
    fn kept_sequences(&self, chains: &[Archive]) -> Vec<Option<u64>> {
        let ids: Vec<u64> = chains.iter().map(Archive::cluster_id).collect();
        self.lines.kept_sequences(&ids)
    }

    /// Why chains may follow those of `history`.
    async fn why_incomplete(&self, history: &[Archive]) -> Option<String> {
        let why = match (self.first.check_history_is_complete().await, self.current_chain) {
            (Err(error), _) => with_causes(&error),
            (Ok(()), Some(current)) if history.iter().all(|it| it.cluster_id() != current) => {
                format!("nothing leads on to the cluster's chain {current:016x}")
            }
            (Ok(()), _) => return None,
        };
        Some(format!("the list may lack later chains; name one with --cluster to list it: {why}"))
    }
}

/// Says so if the last change of primary was a failover, and the former primary has not reported yet.
async fn missing_report(history: &[Archive]) -> Result<Option<String>, ArchiveError> {
    let [.., former, _last] = history else { return Ok(None) };
    let is_failover =
        former.end().await?.is_some_and(|(end, _at)| end.kind == ChainEndKind::Failover);
    let why = "the former primary has not listed the writes that it had not archived; it does when it \
        returns. If it cannot run, use mainstay lost-writes --data-dir on a directory of its nodes";
    Ok((is_failover && !former.are_lost_writes_reported().await?).then(|| why.to_owned()))
}

impl PageWriter {
    /// Whether the page takes the writes from `place` on. If not, the next page begins there.
    fn has_room_at(&mut self, place: LostWritesCursor) -> bool {
        if self.bytes >= PAGE_BYTES && self.page.cursor.is_none() {
            self.page.cursor = Some(format!("{:016x}-{}", place.chain, place.index));
        }
        self.page.cursor.is_none()
    }

    fn add(&mut self, chain: &Archive, write: String) {
        self.bytes += write.len();
        let mut lost = LostWrite::default();
        (lost.chain, lost.write) = (directory(chain), write);
        self.page.writes.push(lost);
    }

    /// Adds the archived writes of `chain` after the sequence `kept`, from the log index `first_index` on.
    async fn add_archived(
        &mut self,
        chain: &Archive,
        kept: u64,
        first_index: u64,
    ) -> Result<(), ArchiveError> {
        let is_before = |it: &Segment| it.to.sequence <= kept || it.to.position.index < first_index;
        let mut next = first_segment_where_not(chain, is_before).await?;
        while let Some(segment) = next.filter(|segment| segment.end().is_none()) {
            let index = segment.from.position.index + 1;
            if !self.has_room_at(LostWritesCursor { chain: chain.cluster_id(), index }) {
                break;
            }
            let commands = segment.entries().iter().filter(|entry| !entry.payload.is_empty());
            let given_up = (segment.from.sequence + 1..).zip(commands).filter(|(it, _)| *it > kept);
            for envelope in given_up.filter_map(|(_, it)| Envelope::from_bytes(&it.payload).ok()) {
                write_text::line(&envelope).into_iter().for_each(|line| self.add(chain, line));
            }
            next = first_sound(chain, segment.number + 1, u64::MAX).await?;
        }
        Ok(())
    }

    /// Adds the writes that the former primary of `chain` has reported, from `first_index` on.
    async fn add_reported(
        &mut self,
        chain: &Archive,
        first_index: u64,
    ) -> Result<(), ArchiveError> {
        for name in chain.lost_write_reports().await? {
            let place = LostWritesCursor::of_report(chain, &name);
            if place.index >= first_index && self.has_room_at(place) {
                let report = chain.lost_writes(&name).await?;
                let report = String::from_utf8_lossy(&report);
                report.lines().for_each(|line| self.add(chain, line.to_owned()));
            }
        }
        Ok(())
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
            let lines = TimeLines::read(&first).await.expect("is read");
            let contents = ArchiveContents { lines, first, current_chain: Some(8) };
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
