//! The planted bugs of the write gate. In production, they change nothing.

use mainstay_kv::Site;
use mainstay_world::{Buggify, Instant};

use crate::propose::write_gate::{ArchiveAck, PendingWriteAck, WriteGateConfig, WriteGateState};

/// `ack-before-archive`: `archive_ack = after` is ignored. `lag-unbounded`: the archive counts as
/// up to date. `lock-before-archive`: a barrier is acknowledged like any write.
pub(crate) fn acknowledgement(
    buggify: &Buggify,
    rules: &mut WriteGateConfig,
    facts: &mut WriteGateState,
    entry: &mut PendingWriteAck,
) {
    if buggify.is_planted("ack-before-archive") {
        rules.ack = ArchiveAck::Before;
    }
    if buggify.is_planted("lag-unbounded") {
        facts.archived_until = Some((entry.term, Instant::now()));
    }
    entry.is_barrier &= !buggify.is_planted("lock-before-archive");
}

/// `closed-site-ticks`: a primary whose gate is closed goes on appending, so leases expire there.
pub(crate) fn is_open(buggify: &Buggify, is_open: bool, site: &Site) -> bool {
    is_open || site.is_primary() && site.changes > 0 && buggify.is_planted("closed-site-ticks")
}
