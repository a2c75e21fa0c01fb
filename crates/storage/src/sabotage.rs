//! The planted bugs of this crate.
//!
//! A simulation plants one of them to show that its checkers detect it; `chaos/src/plants.rs` lists
//! them. The place that a bug breaks calls a function here, which changes or skips something only
//! if that bug is planted. In production none is.

use std::{io, sync::Arc};

use mainstay_world::{Buggify, Disk};

use crate::{
    error::{corruption::DamageKind, open::OpenError},
    vote::VoteRecord,
    wal::{
        record::{Predecessor, read_records},
        recovery::{Newest, replay::Replay},
        segment::{ActiveSegment, SegmentRecord, segment_name},
        write_queue::SyncCallback,
    },
};

/// `ack-before-sync`: the log reports entries as durable before they are.
pub(crate) fn acknowledge(buggify: &Buggify, callbacks: &mut Vec<SyncCallback>) {
    if buggify.is_planted("ack-before-sync") {
        callbacks.drain(..).for_each(|callback| callback(Ok(())));
    }
}

/// `forget-vote`: a vote is promised, but the file says that there was none.
pub(crate) fn vote_record(buggify: &Buggify, record: VoteRecord) -> VoteRecord {
    if buggify.is_planted("forget-vote") { VoteRecord { vote: None, ..record } } else { record }
}

/// Syncs the folder. `skip-dir-sync`: it does not, so created and renamed files may be lost.
pub(crate) async fn sync_directory(buggify: &Buggify, disk: &Arc<dyn Disk>) -> io::Result<()> {
    if buggify.is_planted("skip-dir-sync") { Ok(()) } else { disk.sync_directory().await }
}

/// `trust-recovered-tail`: a start continues in the newest segment as if everything that can be
/// read there were durable.
pub(crate) async fn trusted_end(
    buggify: &Buggify,
    disk: &Arc<dyn Disk>,
    newest: Option<Newest>,
    segments: &mut Vec<SegmentRecord>,
    replay: &mut Replay,
) -> Result<Option<(ActiveSegment, Predecessor)>, OpenError> {
    let Some(newest) = newest.filter(|_newest| buggify.is_planted("trust-recovered-tail")) else {
        return Ok(None);
    };
    segments.retain(|segment| segment.id != newest.segment);
    let name = segment_name(newest.segment);
    for (offset, len, payload) in newest.frames {
        read_records(payload)
            .map_err(DamageKind::from)
            .and_then(|records| replay.frame(newest.segment, offset, len, records))
            .map_err(|damage| OpenError::damaged(&name, offset, damage))?;
    }
    let opened = disk.open(&name).await;
    let file = opened.map_err(|source| OpenError::file("open", &name, source))?;
    let active = ActiveSegment {
        id: newest.segment,
        name,
        file,
        len: newest.len,
        seed: newest.seed,
        offset: newest.end.end,
    };
    Ok(Some((active, newest.end)))
}
