//! Seeds (*fills*) a standby: its leader finds the chain, and proposes a base of it in pieces. A new
//! leader continues with the next piece.

use bytes::{BufMut as _, BytesMut};
use mainstay_kv::{
    Chain, PrimaryBaseSnapshot, SiteChange, SiteCommand, SiteEvent, SiteEventKind, SiteRole, Store,
    StoreRestorer,
};
use mainstay_replica::versions::UnsupportedFormat;
use mainstay_world::Instant;

use crate::{
    ArchiveSurvey,
    archive::object_names::BaseSnapshotName,
    sites::{PROPOSAL_TIMEOUT, SiteStepError, SiteView, Sites},
};

/// Bytes of a base in one entry: a few milliseconds of applying.
const PIECE_BYTES: usize = 512 * 1024;

/// Makes a new cluster the standby of `chain`, or else of the only chain that has not ended.
pub(super) async fn join(
    sites: &Sites,
    view: &SiteView,
    chain: Option<u64>,
) -> Result<(), SiteStepError> {
    let blocked = |why: String| Err(SiteStepError::Blocked(why));
    // After a restart, the log may still hold keys.
    let is_current = sites.consensus().read_index(Instant::now() + PROPOSAL_TIMEOUT).await.is_ok();
    if !is_current || sites.consensus().read(Store::revision) > 1 {
        return Ok(());
    }
    let location = sites.archiver().location();
    let id = match chain {
        Some(id) => id,
        None => match ArchiveSurvey::take(&sites.archive(0)).await?.open_chains().await?[..] {
            [only] => only,
            [] => {
                return blocked(format!(
                    "no cluster archives to {location} yet; wait for the primary, or give it this --archive"
                ));
            }
            ref several => {
                let ids = several.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
                return blocked(format!(
                    "several clusters archive to {location}: {ids}; name one with --standby-cluster"
                ));
            }
        },
    };
    let archive = sites.archive(id);
    let Some(name) = archive.bases().await?.pop() else {
        return blocked(format!("there is no base of cluster {id} at {location} yet"));
    };
    // The home of the pair is taken from the base once that has arrived.
    let chain = Chain { id, epoch: archive.base(&name).await?.written_by.epoch, home: 0 };
    let event = sites.event(SiteEventKind::Fill, format!("became the standby of {location}"));
    let event = Some(SiteEvent { epoch: chain.epoch, ..event });
    sites.change(SiteChange { role: SiteRole::Filling, chain, event, ..view.site.change() }).await
}

/// Fills the standby from the newest base of its chain.
pub(super) async fn fill(sites: &Sites, view: &SiteView) -> Result<(), SiteStepError> {
    let archive = sites.archive(view.chain.id);
    let progress = sites.consensus().read(Store::fill_progress);
    let is_begun = |name: &&BaseSnapshotName| {
        progress
            .is_some_and(|(base, _bytes)| (base.index, base.upload) == (name.index, name.upload))
    };
    let names = archive.usable_bases().await?;
    let Some(name) = names.iter().find(is_begun).or(names.last()) else {
        return Err(SiteStepError::Blocked("the primary has not archived a base yet".to_owned()));
    };
    let archived = archive.base(name).await?;
    let mut reader = archive.read_base(&archived);
    let mut next = reader.next_chunk().await?;
    let base = PrimaryBaseSnapshot {
        index: name.index,
        term: archived.at.position.term,
        upload: name.upload,
        next_segment: archived.next_segment,
        format: format_of(sites, next.as_deref().unwrap_or_default())?,
    };
    let arrived =
        progress.filter(|(begun, _bytes)| *begun == base).map_or(0, |(_base, bytes)| bytes);
    let (mut offset, mut pending) = (0, BytesMut::new());
    while let Some(chunk) = next {
        pending.put_u32_le(u32::try_from(chunk.len()).expect("chunks are bounded by storage"));
        pending.put(chunk);
        next = reader.next_chunk().await?;
        while pending.len() >= PIECE_BYTES || next.is_none() && !pending.is_empty() {
            let bytes = pending.split_to(pending.len().min(PIECE_BYTES)).freeze();
            let len = bytes.len() as u64;
            if offset >= arrived {
                sites
                    .run(SiteCommand::Fill { epoch: view.chain.epoch, base, offset, bytes })
                    .await?;
            }
            offset += len;
        }
    }
    Ok(())
}

/// The replicated format that the first chunk of a snapshot states, if this program knows it.
fn format_of(sites: &Sites, first: &[u8]) -> Result<u64, SiteStepError> {
    let mut restore = StoreRestorer::new();
    restore.push(first)?;
    let format = restore.stated().map_or(0, |stated| stated.format);
    let known = sites.consensus().versions().formats;
    if format > known.1 { Err(UnsupportedFormat { format, known }.into()) } else { Ok(format) }
}
