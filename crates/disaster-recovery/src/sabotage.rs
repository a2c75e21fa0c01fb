//! The planted bugs of the archive, which show that a simulation detects them. In production, they
//! change nothing.

use mainstay_storage::LogEntry;
use mainstay_world::{Buggify, Instant};

use crate::{
    Archive, ArchiveError,
    digest::Digest,
    names::BaseName,
    offered::counted,
    point::Point,
    segment::{End, EndKind, Segment},
};

/// `archive-uncommitted`: a segment ends with the last entry that was read, even beyond `applied`.
/// Otherwise `None`.
pub(crate) fn end_of_segment(
    buggify: &Buggify,
    entries: &[LogEntry],
    from: &Point,
    applied: u64,
) -> Option<Point> {
    let is_ahead = entries.last().is_some_and(|last| last.index > applied);
    if is_ahead && buggify.is_planted("archive-uncommitted") {
        counted(entries, from)
    } else {
        None
    }
}

/// `archive-exists-is-success`: a segment whose number is taken counts as written.
pub(crate) fn written(
    buggify: &Buggify,
    written: Result<Option<Digest>, ArchiveError>,
    segment: &Segment,
) -> Result<Option<Digest>, ArchiveError> {
    match written {
        Ok(None) if buggify.is_planted("archive-exists-is-success") => {
            Ok(Some(segment.to_bytes().1))
        }
        written => written,
    }
}

/// `archive-delete-needed-base`: the oldest base is deleted whatever its age.
pub(crate) async fn delete_needed_base(
    buggify: &Buggify,
    archive: &Archive,
    bases: &[BaseName],
) -> Result<(), ArchiveError> {
    match bases.first() {
        Some(oldest) if buggify.is_planted("archive-delete-needed-base") => {
            archive.delete(&archive.names().base(oldest)).await
        }
        _ => Ok(()),
    }
}

/// `permit-from-answer`: the permit counts from the answer to a renewal, not from when it was `sent`.
pub(crate) fn permit_begins(buggify: &Buggify, sent: Instant) -> Instant {
    if buggify.is_planted("permit-from-answer") { Instant::now() } else { sent }
}

/// `permit-without-quorum`: a node renews the permit although its site cannot write.
pub(crate) fn has_quorum(buggify: &Buggify, has_quorum: bool) -> bool {
    has_quorum || buggify.is_planted("permit-without-quorum")
}

/// `failover-without-end`: the standby opens and leaves the old chain open.
pub(crate) fn skips_end(buggify: &Buggify) -> bool {
    buggify.is_planted("failover-without-end")
}

/// `failover-without-jump`: the standby goes on with the next revision.
pub(crate) fn jumps(buggify: &Buggify) -> bool {
    !buggify.is_planted("failover-without-jump")
}

/// `failover-not-resumed`: a failover that was interrupted after its END stays unfinished.
pub(crate) fn forgets_own_end(buggify: &Buggify, end: &End) -> bool {
    end.kind == EndKind::Failover && buggify.is_planted("failover-not-resumed")
}
