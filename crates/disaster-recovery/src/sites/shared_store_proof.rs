//! The standby's half of the two proofs that both sites use one store.
//!
//! It writes an object with a random name, which the primary must read, and it reads the segment
//! that the primary has reported. A moved archive, a missing mount or a replicated bucket fails at
//! least one of them, and the standby then does not take over by itself.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use mainstay_kv::Store;
use mainstay_site_roles::{Phase, ReportedSegment, SegmentAtWitness};
use mainstay_world::{self as world, Instant};

use crate::{
    Archive, ArchiveError,
    archive::{object_names::ObjectNames, site_record::FormatRecord},
    sites::{SiteView, Sites},
};

/// How long an object that the primary has read serves as the proof.
const RENEW_AFTER: Duration = Duration::from_secs(60);

/// How soon an object that the primary has not found is replaced.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// How many applied segments are remembered, so that a report of one needs no call.
const REMEMBERED_SEGMENTS_MAX: usize = 512;

/// The proofs of a standby's leader.
#[derive(Default)]
pub(super) struct SharedBucketProofs {
    /// Whether the archive is known to have the record of this site.
    has_site_record: bool,
    /// The newest format that this leader has told the primary that the site can follow.
    announced_format: u64,
    /// The newest proof object.
    current_object: Option<ProofObject>,
    /// The token of the object that the primary has last looked for.
    checked_token: Option<u64>,
    /// The segments that this leader has applied last.
    applied_segments: VecDeque<SegmentAtWitness>,
}

/// An object that the standby has written for the primary to read.
#[derive(Clone, Copy)]
struct ProofObject {
    /// The random part of its name.
    token: u64,
    written_at: Instant,
}

impl SharedBucketProofs {
    /// Maintains the standby's proof that both sites use the same object store, without which it
    /// does not take over by itself. The standby writes a test object with a random token in its
    /// name. The primary learns the token through the witness cluster, looks for the object, and
    /// reports its verdict there. This replaces the object some time after each verdict, and
    /// deletes old ones.
    pub(super) async fn renew(
        &mut self,
        sites: &Sites,
        view: &SiteView,
    ) -> Result<(), ArchiveError> {
        let verdict =
            sites.observations.borrow().witness.primary.as_ref().and_then(|report| report.proof);
        let verdict = verdict.filter(|proof| proof.cluster_id == view.identity.cluster_id);
        // A new object is due if there is none, or if the current one has a verdict and is old
        // enough. One that the primary has not found is replaced sooner.
        let mut is_due = self.current_object.is_none();
        if let (Some(object), Some(verdict)) = (self.current_object, verdict)
            && verdict.token == object.token
        {
            let was_found = verdict.is_read;
            let lifetime = if was_found { RENEW_AFTER } else { RETRY_AFTER };
            is_due = object.written_at.elapsed() > lifetime;
            if was_found {
                // This ends any suspicion that the standby reads only a copy of the store.
                sites.observations.send_modify(|seen| seen.doubts_store = false);
            }
        }
        let archive = sites.archive(view.chain.id);
        self.announce_format(sites, view, &archive).await?;
        // Without a witness, the primary would never learn the object's name.
        let writes_object = is_due && view.witness.is_some();
        // The archive keeps a record of each site that uses it. This site's record is restored if
        // it is missing, in the first call and with each new object.
        if !self.has_site_record || writes_object {
            let record = sites.options.archiver.shared.site_record(&view.site, view.identity);
            if !record.exists(&archive).await? {
                record.write(&archive).await?;
            }
            self.has_site_record = true;
        }
        if writes_object {
            let token = write_object(sites, view).await?;
            sites.observations.send_modify(|seen| seen.proof = Some(token));
            let new = ProofObject { token, written_at: Instant::now() };
            let replaced = self.current_object.replace(new);
            // The object that the primary has last looked for is kept until the next verdict.
            if let Some(old) = replaced
                && Some(old.token) != self.checked_token
            {
                discard_object(sites, view, old.token);
            }
        }
        if let Some(verdict) = verdict {
            let previously_checked = self.checked_token.replace(verdict.token);
            // Once the primary has looked for a newer object, the previous one is no longer needed.
            if let Some(old_token) = previously_checked
                && old_token != verdict.token
            {
                discard_object(sites, view, old_token);
            }
        }
        Ok(())
    }

    /// Tells the primary, by a record in the archive, when all members of this standby support a newer
    /// replicated format than the one in force. The primary raises the format only then.
    async fn announce_format(
        &mut self,
        sites: &Sites,
        view: &SiteView,
        archive: &Archive,
    ) -> Result<(), ArchiveError> {
        let format = sites.cluster().format_of_members();
        if format > sites.replica().settings().format.max(self.announced_format) {
            let cluster_id = view.identity.cluster_id;
            FormatRecord { home: view.chain.home, cluster_id, format }.write(archive).await?;
            self.announced_format = format;
        }
        Ok(())
    }

    /// Remembers a segment that this standby has applied, and forgets the oldest one beyond the limit.
    pub(super) fn record_applied(&mut self, segment: SegmentAtWitness) {
        if self.applied_segments.len() == REMEMBERED_SEGMENTS_MAX {
            self.applied_segments.pop_front();
        }
        self.applied_segments.push_back(segment);
    }
}

/// Checks that this standby sees the same archive as the primary. `reported` is the number and
/// digest of the newest segment of the archived log, as the primary has reported it to the witness
/// cluster. The result says whether the standby has applied that segment (or none is reported), can
/// still read and apply it, or cannot.
///
/// The replication task passes `proofs`, which caches the segments that it has applied, and calls
/// this after applying all that it could find. The check of an operator's command passes `None`.
pub(super) async fn find_reported(
    sites: &Sites,
    view: &SiteView,
    reported: Option<SegmentAtWitness>,
    proofs: Option<&mut SharedBucketProofs>,
) -> Result<ReportedSegment, ArchiveError> {
    let Some(reported) = reported else { return Ok(ReportedSegment::Applied) };
    if proofs.as_ref().is_some_and(|proofs| proofs.applied_segments.contains(&reported)) {
        return Ok(ReportedSegment::Applied);
    }
    let found = sites.archive(view.chain.id).readable_segment(reported.number).await?;
    let found = found.filter(|segment| *segment.digest.as_bytes() == reported.digest);
    let sequence = sites.replica().read(Store::sequence);
    let is_applied = reported.number < view.site.next_segment
        && found.as_ref().is_some_and(|segment| segment.to.sequence <= sequence);
    if is_applied {
        if let Some(proofs) = proofs {
            proofs.record_applied(reported);
        }
        return Ok(ReportedSegment::Applied);
    }
    let seen = sites.observations();
    // The standby has applied all that it found, and still lacks the segment. It may be reading a
    // lagging copy of the primary's bucket, which would pass this check later. So it distrusts its
    // object store until the primary has found a new test object. Clearing `current_object` makes
    // the standby write one.
    //
    // A takeover is exempt. It reads the witness after the archive, so the report may be newer.
    if let Some(proofs) = proofs
        && view.phase == Phase::Standby
    {
        proofs.current_object = None;
        sites.observations.send_modify(|seen| seen.doubts_store = true);
    }
    // A segment that exists is still out of reach if replication is behind and failing.
    let is_stuck = !seen.keeps_up && seen.error.is_some();
    let can_reach = found.is_some() && !is_stuck;
    Ok(if can_reach { ReportedSegment::Reachable } else { ReportedSegment::Missing })
}

impl Sites {
    /// Whether the object store accepts this node's writes; false before the node is in a cluster.
    pub(crate) async fn probe_store(&self) -> bool {
        let Some(view) = self.view() else { return false };
        probe(self, &view).await.is_ok()
    }
}

/// Checks that the object store accepts this site's writes, by creating an object and deleting it.
pub(super) async fn probe(sites: &Sites, view: &SiteView) -> Result<(), ArchiveError> {
    let token = write_object(sites, view).await?;
    discard_object(sites, view, token);
    Ok(())
}

/// Creates a small object in the archive, and returns the random token from which its name is made.
async fn write_object(sites: &Sites, view: &SiteView) -> Result<u64, ArchiveError> {
    let token = world::random_u64();
    let name = ObjectNames::new(view.chain.home).proof(token);
    let content = Bytes::from_static(b"for the primary to read\n");
    sites.archive(view.chain.id).create_once(&name, content).await?;
    Ok(token)
}

/// Deletes the proof object `token` in the background. A failure is ignored: the site may lack the
/// right to delete, and the object does no harm.
fn discard_object(sites: &Sites, view: &SiteView, token: u64) {
    let archive = sites.archive(view.chain.id);
    let name = ObjectNames::new(view.chain.home).proof(token);
    #[expect(clippy::disallowed_methods, reason = "a task for one call")]
    world::spawn(async move { drop(archive.delete(&name).await) });
}
