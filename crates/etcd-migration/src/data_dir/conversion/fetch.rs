//! Takes over the copy of another member, building on the member's own where that is possible.
//!
//! Long values that it does not have go to a file without a name in the data directory.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_world as world;
use tracing::warn;

use crate::{
    data_dir::{
        copy::DataCopy,
        exchange::{Absence, Connection},
    },
    db_file::reader::contents::{LoadedVersion, Version, value::Value},
};

pub(super) enum FetchError {
    Peer(Absence),
    /// All its versions give another state here.
    Mismatch,
    Spool(io::Error),
}

/// The peer's copy `digest`, and the number of versions that were transferred for it.
pub(super) async fn fetch(
    connection: &mut Connection,
    digest: u128,
    own: &Arc<DataCopy>,
    data_dir: &Path,
    database: PathBuf,
) -> Result<(DataCopy, usize), FetchError> {
    let summary = connection.summary(digest).await.map_err(FetchError::Peer)?;
    let committed = own.summary.committed_revision;
    let continues = summary.tables.continue_from(&own.summary.tables, committed);
    // If the result differs, the databases had diverged: then everything is fetched.
    for shared in continues.then_some(committed).into_iter().chain([0]) {
        let spool = Arc::new(tempfile::tempfile_in(data_dir).map_err(FetchError::Spool)?);
        let kept = own.versions.partition_point(|version| version.position.0 <= shared);
        let (mut versions, mut after) = (own.versions[..kept].to_vec(), (shared, u32::MAX));
        loop {
            let page = connection.page(digest, after).await.map_err(FetchError::Peer)?;
            let Some(last) = page.last() else { break };
            after = last.position;
            let (own, spool) = (Arc::clone(own), Arc::clone(&spool));
            let page = world::offload(move || spool_values(&page, &own.versions, &spool));
            versions.extend(page.await.map_err(FetchError::Spool)?);
        }
        let (count, summary, database) = (versions.len() - kept, summary.clone(), database.clone());
        let copy = world::offload(move || {
            summary.tables.compact(&mut versions);
            DataCopy::new(summary, versions, &database).ok()
        });
        if let Some(copy) = copy.await.filter(|copy| copy.digest == digest) {
            return Ok((copy, count));
        }
        warn!(shared_revision = shared, "the data differs from that of the newest member");
    }
    Err(FetchError::Mismatch)
}

fn spool_values(
    page: &[LoadedVersion],
    own: &[Version],
    spool: &Arc<File>,
) -> io::Result<Vec<Version>> {
    let spooled = |version: &LoadedVersion| {
        let at = own.binary_search_by_key(&version.position, |own| own.position).ok();
        Ok(version.with(Value::spool(version.value.clone(), at.map(|at| &own[at].value), spool)?))
    };
    page.iter().map(spooled).collect()
}
