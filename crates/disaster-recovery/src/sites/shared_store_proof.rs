//! The standby's half of the two proofs that both sites use one store.
//!
//! It writes an object with a random name, which the primary must read, and it reads the segment
//! that the primary has reported. A moved archive, a missing mount or a replicated bucket fails at
//! least one of them, and the standby then does not take over by itself.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use mainstay_kv::Store;
use mainstay_roles::{Phase, ReportedSegment, SegmentAtWitness};
use mainstay_world::{self as world, Instant};

use crate::{
    ArchiveError,
    archive::{object_names::ObjectNames, site_record::FormatRecord},
    sites::{SiteView, Sites, decision::readable_segment},
};

/// How long an object that the primary has read serves as the proof.
const RENEW_AFTER: Duration = Duration::from_secs(60);

/// The same for one that it has not found.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// How many applied segments are remembered, so that a report of one needs no call.
const REACHED_MAX: usize = 512;

/// The proofs of a standby's leader.
#[derive(Default)]
pub(super) struct SharedBucketProofs {
    is_recorded: bool,
    /// The newest format that this leader has told the primary that the site can follow.
    announced_format: u64,
    /// The newest object, and when it was written.
    written: Option<(u64, Instant)>,
    /// The object that the primary has last looked for.
    checked: Option<u64>,
    reached: VecDeque<SegmentAtWitness>,
}

impl SharedBucketProofs {
    /// Writes the site's records and a new object when they are due.
    pub(super) async fn renew(
        &mut self,
        sites: &Sites,
        view: &SiteView,
    ) -> Result<(), ArchiveError> {
        let result = sites.observations.borrow().witness.primary.as_ref().and_then(|it| it.proof);
        let result = result.filter(|proof| proof.cluster_id == view.identity.cluster_id);
        let is_due = self.written.is_none_or(|(token, at)| {
            result.is_some_and(|proof| {
                let wait = if proof.is_read { RENEW_AFTER } else { RETRY_AFTER };
                proof.token == token && at.elapsed() > wait
            })
        });
        if self
            .written
            .zip(result)
            .is_some_and(|((token, _at), read)| read.is_read && read.token == token)
        {
            sites.observations.send_modify(|findings| findings.doubts_store = false);
        }
        let archive = sites.archive(view.chain.id);
        let format = sites.consensus().format_of_members();
        if format > sites.consensus().settings().format.max(self.announced_format) {
            let (home, cluster_id) = (view.chain.home, view.identity.cluster_id);
            FormatRecord { home, cluster_id, format }.write(&archive).await?;
            self.announced_format = format;
        }
        let is_due = is_due && view.witness.is_some();
        if !self.is_recorded || is_due {
            let record = sites.options.archiver.shared.site_record(&view.site, view.identity);
            if !record.exists(&archive).await? {
                record.write(&archive).await?;
            }
            self.is_recorded = true;
        }
        if is_due {
            let token = write(sites, view).await?;
            sites.observations.send_modify(|findings| findings.proof = Some(token));
            let old = self.written.replace((token, Instant::now()));
            if let Some((unread, _at)) = old.filter(|(old, _at)| Some(*old) != self.checked) {
                discard(sites, view, unread);
            }
        }
        if let Some(result) = result
            && let Some(old) = self.checked.replace(result.token).filter(|old| *old != result.token)
        {
            discard(sites, view, old);
        }
        Ok(())
    }

    /// Notes a segment that this standby has applied.
    pub(super) fn record_reached(&mut self, segment: SegmentAtWitness) {
        if self.reached.len() == REACHED_MAX {
            self.reached.pop_front();
        }
        self.reached.push_back(segment);
    }
}

/// How far the standby is from the segment that the primary has `reported`. The leader passes its
/// `proofs`, after it has found no further segment.
pub(super) async fn find(
    sites: &Sites,
    view: &SiteView,
    reported: Option<SegmentAtWitness>,
    proofs: Option<&mut SharedBucketProofs>,
) -> Result<ReportedSegment, ArchiveError> {
    let is_new = |new: &_| proofs.as_ref().is_none_or(|proofs| !proofs.reached.contains(new));
    let Some(reported) = reported.filter(is_new) else { return Ok(ReportedSegment::Applied) };
    let found = readable_segment(&sites.archive(view.chain.id), reported.number).await?;
    let found = found.filter(|found| *found.digest.as_bytes() == reported.digest);
    let (sequence, seen) = (sites.consensus().read(Store::sequence), sites.observations());
    let is_applied = reported.number < view.site.next_segment
        && found.as_ref().is_some_and(|found| found.to.sequence <= sequence);
    match proofs {
        Some(proofs) if is_applied => proofs.record_reached(reported),
        // A replica that catches up would pass this check later, so the next proof has to be read
        // first. A standby that takes over reads the witness after the chain, and may just be behind.
        Some(proofs) if view.phase == Phase::Standby => {
            proofs.written = None;
            sites.observations.send_modify(|findings| findings.doubts_store = true);
        }
        _ => {}
    }
    let is_stuck = !seen.keeps_up && seen.error.is_some();
    Ok(match found {
        _ if is_applied => ReportedSegment::Applied,
        Some(_segment) if !is_stuck => ReportedSegment::Reachable,
        _ => ReportedSegment::Missing,
    })
}

impl Sites {
    /// Whether the store takes this node's writes.
    pub(crate) async fn probe_store(&self) -> bool {
        let Some(view) = self.view() else { return false };
        probe(self, &view).await.is_ok()
    }
}

/// Checks that the store takes this site's writes.
pub(super) async fn probe(sites: &Sites, view: &SiteView) -> Result<(), ArchiveError> {
    write(sites, view).await.map(|token| discard(sites, view, token))
}

/// Creates an object with a random name, and returns its token.
async fn write(sites: &Sites, view: &SiteView) -> Result<u64, ArchiveError> {
    let (token, text) = (world::random_u64(), Bytes::from_static(b"for the primary to read\n"));
    let name = ObjectNames::new(view.chain.home).proof(token);
    sites.archive(view.chain.id).create_once(&name, text).await.map(|()| token)
}

/// Deletes an object that has served; without the right to delete, it stays.
fn discard(sites: &Sites, view: &SiteView, token: u64) {
    let (archive, name) =
        (sites.archive(view.chain.id), ObjectNames::new(view.chain.home).proof(token));
    #[expect(clippy::disallowed_methods, reason = "a task for one call")]
    world::spawn(async move { drop(archive.delete(&name).await) });
}
