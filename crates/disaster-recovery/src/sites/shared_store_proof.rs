//! The standby's half of the two proofs that both sites use one store.
//!
//! It writes an object with a random name, which the primary must read, and it reads the segment
//! that the primary has reported. A moved archive, a missing mount or a replicated bucket fails at
//! least one of them, and the standby then does not take over by itself.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use mainstay_kv::Store;
use mainstay_world::{self as world, Instant, planted};

use crate::{
    ArchiveError,
    archive::{object_names::ObjectNames, point::RestorePoint, site_record::FormatRecord},
    sites::{
        SiteView, Sites,
        witness::{SegmentAtWitness, WitnessState},
    },
};

/// How long an object that the primary has read serves as the proof.
const RENEW_AFTER: Duration = Duration::from_secs(60);

/// The same for one that it has not found.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// How long a write shows that a failover can write END.
const WRITE_FRESH: Duration = Duration::from_secs(3);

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
        state: &WitnessState,
    ) -> Result<(), ArchiveError> {
        let result = state.primary.as_ref().and_then(|primary| primary.proof);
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
            self.write(sites, view).await?;
        }
        if let Some(result) = result
            && let Some(old) = self.checked.replace(result.token).filter(|old| *old != result.token)
        {
            discard(sites, view, old);
        }
        Ok(())
    }

    /// Writes to the store, unless that has just succeeded.
    pub(super) async fn write(
        &mut self,
        sites: &Sites,
        view: &SiteView,
    ) -> Result<(), ArchiveError> {
        if self.written.is_some_and(|(_token, at)| at.elapsed() < WRITE_FRESH) {
            return Ok(());
        }
        let token = world::random_u64();
        let (name, text) =
            (ObjectNames::new(view.chain.home).proof(token), b"for the primary to read\n");
        sites.archive(view.chain.id).create_once(&name, Bytes::from_static(text)).await?;
        sites.observations.send_modify(|findings| findings.proof = Some(token));
        let old = self.written.replace((token, Instant::now()));
        if let Some((unread, _at)) = old.filter(|(old, _at)| Some(*old) != self.checked) {
            discard(sites, view, unread);
        }
        Ok(())
    }

    /// Withdraws the proof, because a reported segment was not there: a replica that catches up
    /// would pass the other check. The next one has to be read first.
    pub(super) fn withdraw(&mut self, sites: &Sites) {
        self.written = None;
        sites.observations.send_modify(|findings| findings.doubts_store = true);
    }

    /// Notes a segment that this standby has applied.
    pub(super) fn record_reached(&mut self, segment: SegmentAtWitness) {
        if self.reached.len() == REACHED_MAX {
            self.reached.pop_front();
        }
        self.reached.push_back(segment);
    }

    /// Whether this standby has everything up to the segment that the primary has reported.
    pub(super) async fn has_reached(
        &mut self,
        sites: &Sites,
        view: &SiteView,
        state: &WitnessState,
    ) -> Result<bool, ArchiveError> {
        planted!(sites.options.buggify, TakeoverUnproven, return Ok(true));
        let Some(reported) = reported(state, view).filter(|new| !self.reached.contains(new)) else {
            return Ok(true);
        };
        let sequence = sites.consensus().read(Store::sequence);
        let has_reached = reported.number < view.site.next_segment
            && find(sites, view, reported).await?.is_some_and(|to| to.sequence <= sequence);
        if has_reached {
            self.record_reached(reported);
        }
        Ok(has_reached)
    }
}

/// The newest segment of the site's chain, as the primary has reported it.
pub(super) fn reported(state: &WitnessState, view: &SiteView) -> Option<SegmentAtWitness> {
    state.primary.as_ref().filter(|last| last.epoch == view.chain.epoch)?.newest
}

/// Where a reported segment ends, if this site's store has it.
pub(super) async fn find(
    sites: &Sites,
    view: &SiteView,
    reported: SegmentAtWitness,
) -> Result<Option<RestorePoint>, ArchiveError> {
    match sites.archive(view.chain.id).segment(reported.number).await {
        Ok(Some((segment, digest))) if digest == reported.digest => Ok(Some(segment.to)),
        Err(error @ ArchiveError::Store { .. }) => Err(error),
        _missing_or_other => Ok(None),
    }
}

/// Deletes an object that has served; without the right to delete, it stays.
fn discard(sites: &Sites, view: &SiteView, token: u64) {
    let (archive, name) =
        (sites.archive(view.chain.id), ObjectNames::new(view.chain.home).proof(token));
    #[expect(clippy::disallowed_methods, reason = "a task for one call")]
    world::spawn(async move { drop(archive.delete(&name).await) });
}
