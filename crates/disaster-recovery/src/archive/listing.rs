//! Finds the objects of a chain by listing them.
//!
//! A listing is only a hint. A page may be short, out of order, stale, or full of foreign names, so
//! only an empty one ends a listing, and the end of a chain is proven by reading the next number.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_world::{BoxFuture, OBJECT_PAGE_MAX, ObjectStore, planted};

use crate::{
    Archive, ArchiveError,
    archive::object_names::{
        BaseSnapshotName, ObjectNames, SEGMENT_NUMBER_MAX, belongs_to_pair, cluster_of,
    },
};

const PAGE: u64 = OBJECT_PAGE_MAX as u64;

/// What a whole store contains.
#[derive(Debug, Default)]
pub(crate) struct StoreOverview {
    /// The ids of the chains that have objects.
    pub(crate) chains: BTreeSet<u64>,
    /// The names of the records of sites, rules and formats, ascending.
    pub(crate) records: Vec<String>,
}

/// The name after which an overview goes on when a page has ended with `last`. It skips the rest of
/// that directory, except for its records.
fn resume_overview_after(last: &str) -> String {
    let Some((directory, _rest)) = last.split_once('/') else { return last.to_owned() };
    let records = cluster_of(last).map(|id| ObjectNames::new(id).site_records());
    match records {
        Some(records) if last < records.as_str() || last.starts_with(&records) => {
            last.max(records.trim_end_matches('/')).to_owned()
        }
        // The first name that sorts after everything in this directory.
        _ => format!("{directory}0"),
    }
}

impl Archive {
    /// The clusters that have a chain in `store`, by id.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn clusters(
        store: Arc<dyn ObjectStore>,
    ) -> BoxFuture<'static, Result<Vec<u64>, ArchiveError>> {
        Box::pin(
            async move { Ok(Self::new(store, 0).overview().await?.chains.into_iter().collect()) },
        )
    }

    /// Lists the whole store, with at most about one call for each chain.
    pub(crate) async fn overview(&self) -> Result<StoreOverview, ArchiveError> {
        let (mut overview, mut after) = (StoreOverview::default(), String::new());
        loop {
            let page = self.list("", &after).await?;
            let Some(last) = page.last() else { return Ok(overview) };
            after = resume_overview_after(last);
            for name in page {
                let Some(id) = cluster_of(&name) else { continue };
                if !belongs_to_pair(&name) {
                    overview.chains.insert(id);
                } else if name.starts_with(&ObjectNames::new(id).site_records()) {
                    overview.records.push(name);
                }
            }
        }
    }

    /// The number of the newest segment after `known`; `None` if there is none.
    ///
    /// This takes a few calls, however many segments there are. Those that are created meanwhile may
    /// not count: a busy chain grows as fast as a slow store is searched.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn newest_segment(&self, known: u64) -> BoxFuture<'_, Result<Option<u64>, ArchiveError>> {
        Box::pin(async move {
            let mut newest = self.newest_listed(known).await?;
            planted!(self.buggify(), TrustListing, return Ok((newest > known).then_some(newest)));
            let (mut step, mut free) = (1, SEGMENT_NUMBER_MAX + 1);
            while newest + 1 < free {
                let probe = (newest + step).min(free - 1);
                if self.fetch_segment(probe).await?.is_some() {
                    (newest, step) = (probe, 2 * step);
                } else {
                    (free, step) = (probe, 1);
                }
            }
            Ok((newest > known).then_some(newest))
        })
    }

    /// The highest listed number, at least `known`: an exponential, then a binary search.
    async fn newest_listed(&self, known: u64) -> Result<u64, ArchiveError> {
        let (mut low, mut probe, mut step) = (known, known, PAGE);
        // No listed number is higher.
        let (mut high, mut short_pages) = (None, 0);
        loop {
            let page = self.segments_after(probe).await?;
            match page.last() {
                Some(last) => low = *last,
                None if probe == low => return Ok(low),
                None => high = Some(probe),
            }
            let is_short = (1..OBJECT_PAGE_MAX / 2).contains(&page.len());
            (step, short_pages) =
                (step.saturating_mul(4), if is_short { short_pages + 1 } else { 0 });
            probe = match high {
                Some(high) if low > high => return Ok(low),
                // A short page is probably the last one, unless the chain grows.
                None if short_pages > 1 => low + page.len() as u64 * short_pages,
                _ if is_short => low,
                None => low.saturating_add(step).min(SEGMENT_NUMBER_MAX),
                Some(high) if high > low + PAGE => low.midpoint(high),
                Some(_near) => low,
            };
        }
    }

    /// The next listed numbers after `number`, ascending; empty if there are none.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn segments_after(&self, number: u64) -> BoxFuture<'_, Result<Vec<u64>, ArchiveError>> {
        Box::pin(async move {
            let names = self.names();
            let mut after = names.segment(number.min(SEGMENT_NUMBER_MAX));
            loop {
                let mut page = self.list(&names.segments(), &after).await?;
                let numbers: Vec<u64> =
                    page.iter().filter_map(|name| names.segment_number(name)).collect();
                match page.pop() {
                    Some(foreign) if numbers.is_empty() => after = foreign,
                    _ => return Ok(numbers),
                }
            }
        })
    }

    /// The names of all complete bases, the oldest first.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub fn bases(&self) -> BoxFuture<'_, Result<Vec<BaseSnapshotName>, ArchiveError>> {
        Box::pin(async move {
            let names = self.list_all(&self.names().bases()).await?;
            Ok(names.iter().filter_map(|name| self.names().base_name(name)).collect())
        })
    }

    /// The bases that have parts, complete or not.
    pub(crate) async fn bases_with_parts(&self) -> Result<Vec<BaseSnapshotName>, ArchiveError> {
        let names = self.first_of_each_directory(&self.names().all_parts()).await?;
        Ok(names.iter().filter_map(|name| self.names().base_of_part(name)).collect())
    }

    /// The first name in each directory below `prefix`.
    async fn first_of_each_directory(&self, prefix: &str) -> Result<Vec<String>, ArchiveError> {
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let mut page = self.list(prefix, &after).await?;
            let directory =
                |name: &String| Some(name[prefix.len()..].split_once('/')?.0.to_owned());
            if let Some((name, directory)) =
                page.iter().find_map(|name| Some((name, directory(name)?)))
            {
                found.push(name.clone());
                // The first name that sorts after everything in this directory.
                after = format!("{prefix}{directory}0");
            } else if let Some(foreign) = page.pop() {
                after = foreign;
            } else {
                return Ok(found);
            }
        }
    }

    /// The names of all objects in a directory; only for those with few objects.
    pub(crate) async fn list_all(&self, directory: &str) -> Result<Vec<String>, ArchiveError> {
        let mut all: Vec<String> = Vec::new();
        loop {
            let page = self.list(directory, all.last().map_or("", String::as_str)).await?;
            if page.is_empty() {
                return Ok(all);
            }
            all.extend(page);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_world::MemoryObjectStore;

    use super::*;

    /// An archive that has objects with these numbers, and nothing in them.
    fn numbered(numbers: impl Iterator<Item = u64>) -> (Arc<MemoryObjectStore>, Archive) {
        let store = Arc::new(MemoryObjectStore::default());
        let archive = Archive::new(Arc::clone(&store) as _, 1);
        for number in numbers {
            store.overwrite(&archive.names().segment(number), Bytes::new());
        }
        (store, archive)
    }

    #[tokio::test]
    async fn the_newest_segment_is_found_however_many_there_are() {
        for newest in [1, 999, 1_000, 1_001, 2_000, 4_999, 12_345, 30_000] {
            // Retention has deleted the first ones, and a late put has brought one back.
            for first in [1, newest / 2 + 1, newest] {
                let (_store, archive) = numbered((first..=newest).chain([first.min(3)]));
                for known in [0, first - 1, newest - 1] {
                    let found = archive.newest_segment(known).await.expect("it lists");
                    assert_eq!(found, Some(newest), "{first}..={newest} after {known}");
                }
                assert_eq!(archive.newest_segment(newest).await.expect("it lists"), None);
            }
        }
        let (_store, empty) = numbered(std::iter::empty());
        assert_eq!(empty.newest_segment(0).await.expect("it lists"), None);
    }

    #[tokio::test]
    async fn foreign_names_hide_no_segment_even_if_they_fill_a_page() {
        // After a gap, only a listing leads on.
        let (store, archive) = numbered((1..=600).chain(5_000..=5_100));
        for copy in 0..2_500 {
            store.overwrite(&format!("{}.{copy}", archive.names().segment(500)), Bytes::new());
        }
        assert_eq!(archive.newest_segment(0).await.expect("it lists"), Some(5_100));
    }

    #[tokio::test]
    async fn every_cluster_in_a_store_is_found() {
        let store = Arc::new(MemoryObjectStore::default());
        for cluster in [7, 0xc0_ffee, u64::MAX] {
            for number in [1, 2] {
                store.overwrite(&ObjectNames::new(cluster).segment(number), Bytes::new());
            }
        }
        // The second name is the beginning of a cluster's directory.
        for foreign in ["readme", "000000000000000"] {
            store.overwrite(foreign, Bytes::new());
        }
        store.overwrite(&ObjectNames::new(9).proof(1), Bytes::new());
        let found = Archive::clusters(store).await.expect("it lists");
        assert_eq!(found, [7, 0xc0_ffee, u64::MAX]);
    }

    #[tokio::test]
    async fn an_overview_finds_every_record_wherever_a_page_ends() {
        for segments in [0, 997, 998, 999, 1_000, 5_000] {
            let (store, archive) = numbered(1..=segments);
            let records = [1, 1, 1, 2].iter().enumerate();
            let records: Vec<String> = records
                .map(|(number, id)| format!("{}{number}", ObjectNames::new(*id).site_records()))
                .collect();
            let proofs = (0..1_500).map(|token| archive.names().proof(token));
            let others = [format!("{:016x}/sites-of-others", 1), ObjectNames::new(3).segment(1)];
            for name in records.iter().cloned().chain(proofs).chain(others) {
                store.overwrite(&name, Bytes::new());
            }
            let overview = archive.overview().await.expect("it lists");
            assert_eq!((overview.records, overview.chains), (records, [1, 3].into()), "{segments}");
        }
    }
}
