//! The report of a former primary on the writes after END, before a base replaces them.
//!
//! It is text in the archive, one write a line: time, user and command. The log has requests and no
//! outcomes, so the report includes writes that were refused or never acknowledged.

use std::{fmt, fmt::Write as _};

use mainstay_kv::{ArchiveAck, Envelope};

use crate::{
    archive::{point::RestorePoint, write_text},
    sites::{SiteStepError, SiteView, Sites},
};

/// Bytes of entries for one object of the report.
const LOG_BYTES_PER_OBJECT: usize = 4 * 1024 * 1024;

/// The summary of a report.
#[derive(Debug, Default)]
pub(super) struct LostWrites {
    count: u64,
    /// When the first and the last one were proposed, in milliseconds since 1970; 0 without any.
    first_ms: u64,
    last_ms: u64,
    /// Entries after END that were purged from the log.
    purged: u64,
    location: String,
    /// Whether writes were acknowledged only when they were archived.
    waited_for_archive: bool,
}

impl LostWrites {
    /// The RPO of the failover: the time span from the first lost write to the last, both included,
    /// in milliseconds. It is unknown (`None`) in two cases:
    /// - Some of the lost entries were purged from the log.
    /// - Writes had to be archived before they were acknowledged, so probably none of these was.
    pub(super) fn span_ms(&self) -> Option<u64> {
        match self {
            Self { purged: 1.., .. } => None,
            Self { count: 0, .. } => Some(0),
            Self { waited_for_archive: true, .. } => None,
            Self { first_ms, last_ms, .. } => Some(last_ms.saturating_sub(*first_ms) + 1),
        }
    }
}

impl fmt::Display for LostWrites {
    /// Sums the lost writes up in a clause for the site's history.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { count: 0, purged: 0, .. } => formatter.write_str("no write was lost"),
            Self { count, location, purged: 0, waited_for_archive: true, .. } => {
                write!(
                    formatter,
                    "writes that still waited for the archive: {count}, listed in {location}"
                )
            }
            Self { count, location, purged: 0, .. } => {
                write!(formatter, "lost writes: {count}, acknowledged or not, listed in {location}")
            }
            Self { count, location, purged, .. } => write!(
                formatter,
                "lost writes: {count}, listed in {location}, and up to {purged} before them that were \
                 purged from the log"
            ),
        }
    }
}

/// At a deposed primary: lists its lost writes as text objects in the archive, and returns a
/// summary. They are the writes in its Raft log after `end`, the last point that the new primary
/// has kept. It is safe to retry.
pub(super) async fn report(
    sites: &Sites,
    view: &SiteView,
    end: &RestorePoint,
) -> Result<LostWrites, SiteStepError> {
    assert!(!view.site.is_primary(), "a site has closed before its lost writes are counted");
    let archive = sites.archive(view.chain.id);
    let directory = archive.names().lost_writes();
    // The lost entries lie between these two log indexes. They begin no earlier than the entry that
    // made this site the primary, and end at the one that stopped its writes. The first ones may
    // have been purged from the log.
    let last_kept = end.position.index.max(view.site.opened_at.map_or(0, |at| at.index));
    let closed_at = view.site.closing_entry().map_or(0, |at| at.index);
    let last_purged = sites.log().raft_position().purged.unwrap_or(0).min(closed_at);
    let mut next = last_kept.max(last_purged) + 1;
    let mut lost = LostWrites {
        purged: last_purged.saturating_sub(last_kept),
        location: format!("{}/{directory}", archive.location().trim_end_matches('/')),
        waited_for_archive: sites.replica().gate().rules().ack == ArchiveAck::After,
        ..LostWrites::default()
    };
    loop {
        let entries = sites.log().applied_entries(next..closed_at, LOG_BYTES_PER_OBJECT).await?;
        let Some(last) = entries.last() else {
            archive.mark_lost_writes_reported().await?;
            return Ok(lost);
        };
        let name = format!("{directory}{next:020}-{:020}.txt", last.index);
        next = last.index + 1;
        let mut text = String::new();
        for envelope in entries.iter().filter_map(|entry| Envelope::from_bytes(&entry.payload).ok())
        {
            // Entries other than client writes are not listed.
            let Some(line) = write_text::line(&envelope) else { continue };
            let _infallible = writeln!(text, "{line}");
            if lost.count == 0 {
                lost.first_ms = envelope.wall_ms;
            }
            lost.last_ms = envelope.wall_ms;
            lost.count += 1;
        }
        if !text.is_empty() {
            archive.create_once(&name, text.into()).await?;
        }
    }
}
