//! The report of a former primary on the writes after END, before a base replaces them.
//!
//! It is text in the archive, one write a line: time, user and command. The log has requests and no
//! outcomes, so the report includes writes that were refused or never acknowledged.

use std::{fmt, fmt::Write as _};

use mainstay_kv::{ArchiveAck, Envelope};

use crate::{
    archive::point::RestorePoint,
    sites::{SiteStepError, SiteView, Sites},
    write_text::line,
};

/// Bytes of entries for one object of the report.
const PART_BYTES: usize = 4 * 1024 * 1024;

/// The summary of a report.
#[derive(Debug, Default)]
pub(super) struct LostWrites {
    count: u64,
    /// The times of the first and the last one.
    times_ms: Option<(u64, u64)>,
    /// Entries after END that were purged from the log.
    purged: u64,
    location: String,
    /// Whether writes were acknowledged only when they were archived.
    waited_for_archive: bool,
}

impl LostWrites {
    /// From the first lost write to the last, both included; `None` if the first ones are not known,
    /// or if probably none was acknowledged.
    pub(super) fn span_ms(&self) -> Option<u64> {
        let span_ms = self.times_ms.map_or(0, |(first, last)| last.saturating_sub(first) + 1);
        (self.purged == 0 && (self.count == 0 || !self.waited_for_archive)).then_some(span_ms)
    }
}

impl fmt::Display for LostWrites {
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

/// Writes the report of a closed site whose chain ends at `end`. It can be repeated.
pub(super) async fn report(
    sites: &Sites,
    view: &SiteView,
    end: &RestorePoint,
) -> Result<LostWrites, SiteStepError> {
    assert!(!view.site.is_primary(), "a site has closed before its lost writes are counted");
    let (consensus, archive) = (sites.consensus(), sites.archive(view.chain.id));
    let directory = archive.names().lost_writes();
    let kept = end.position.index.max(view.site.opened_at.map_or(0, |at| at.index));
    let closed = view.site.closed_at.map_or(0, |at| at.index);
    let mut after = kept.max(consensus.raft_position().purged.unwrap_or(0).min(closed));
    let location = format!("{}/{directory}", archive.location().trim_end_matches('/'));
    let mut lost = LostWrites { purged: after - kept, location, ..LostWrites::default() };
    lost.waited_for_archive = consensus.gate().rules().ack == ArchiveAck::After;
    loop {
        let entries = consensus.applied_entries(after + 1..closed, PART_BYTES).await?;
        let Some(last) = entries.last() else { return Ok(lost) };
        let name = format!("{directory}{:020}-{:020}.txt", after + 1, last.index);
        after = last.index;
        let mut text = String::new();
        for envelope in entries.iter().filter_map(|entry| Envelope::from_bytes(&entry.payload).ok())
        {
            if let Some(line) = line(&envelope) {
                let _infallible = writeln!(text, "{line}");
                lost.count += 1;
                lost.times_ms.get_or_insert((envelope.wall_ms, 0)).1 = envelope.wall_ms;
            }
        }
        if !text.is_empty() {
            archive.create_once(&name, text.into()).await?;
        }
    }
}
