//! The leader of a standby reads the chain and proposes its entries.
//!
//! Each entry carries its sequence, so one that is proposed twice or out of order is refused, and a
//! new leader simply reads the unfinished segment again. A checkpoint after each segment has every
//! replica compare its hash with the primary's.

use std::time::Duration;

use futures_util::future::{TryFutureExt, join_all, try_join_all};
use mainstay_kv::{Command, Refusal, SiteCommand, SiteEventKind, SiteRole, Store};
use mainstay_site_roles::{ChainEndKind, Phase, SegmentAtWitness, Segments, WitnessState};
use mainstay_world::{self as world, Instant, planted};
use tracing::error;

use crate::{
    Archive, ArchiveError,
    archive::segment::Segment,
    sites::{SiteStepError, SiteView, Sites, shared_store_proof::SharedBucketProofs},
};

/// How often the next segment is polled while the primary writes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often it is polled when none has come for [`IDLE_AFTER`]; each poll is charged for.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// How often a listing verifies that the next segment has not been written yet, rather than
/// deleted, unless the primary's report shows that.
const LISTING_INTERVAL: Duration = Duration::from_secs(30);

/// The most segments that are read at once.
const READ_AHEAD_MAX: u64 = 16;

/// The most entries that are proposed at once.
const PROPOSALS_MAX: usize = 2048;

/// The pause before a standby whose hash differed is filled again, which may not help.
const PAUSE_AFTER_DIVERGENCE: Duration = Duration::from_secs(30);

/// What the leader of a standby remembers between two steps.
#[derive(Default)]
pub(super) struct StandbyReplicator {
    /// How many segments the last step applied.
    applied_segments: u64,
    /// When a segment was last found.
    found_at: Option<Instant>,
    /// When a listing last showed that the chain has no further segment.
    listed_at: Option<Instant>,
    pub(super) proofs: SharedBucketProofs,
}

impl StandbyReplicator {
    /// Reads the next segments of the primary's chain (its log, archived as numbered objects), and
    /// applies their entries to this standby. The result says whether segments were applied, none
    /// is new, the primary's chain has been closed by an END marker, or entries are missing or
    /// damaged. `witness` is the state of the witness cluster as it was read before this call.
    pub(super) async fn follow(
        &mut self,
        sites: &Sites,
        view: &SiteView,
        witness: Option<&WitnessState>,
    ) -> Result<Segments, SiteStepError> {
        assert_eq!(view.site.role, SiteRole::Standby, "only a standby applies the chain");
        let archive = sites.archive(view.chain.id);
        let next = view.site.next_segment;
        // A standby that is behind reads twice as many segments as it applied in the last step.
        let count = (2 * self.applied_segments).clamp(1, READ_AHEAD_MAX);
        self.applied_segments = 0;
        let mut reads = join_all((next..next + count).map(|number| archive.segment(number))).await;
        // Each read is a `Result<Option<_>>`. This stops at the first failed or missing segment.
        let readable = reads.iter().map_while(|read| read.as_ref().ok()?.as_ref());
        let sequence = sites.replica().read(Store::sequence);
        let applicable = gapless_prefix(readable.map(|(segment, _digest)| segment), sequence);
        // Segments are proposed together: with slow disks, a commit for each would fall behind.
        apply(sites, view, &applicable).await?;
        let first_unapplied = reads.split_off(applicable.len()).into_iter().next();
        // Only the applied segments are left in `reads`. Their digests are kept for a comparison
        // with the newest segment that the primary reports to the witness.
        for (segment, digest) in reads.into_iter().flatten().flatten() {
            self.applied_segments += 1;
            self.found_at = Some(Instant::now());
            let digest = *digest.as_bytes();
            self.proofs.record_applied(SegmentAtWitness { number: segment.number, digest });
        }
        // The first segment that was not applied may be damaged, follow a gap, or be an END marker.
        // If this call has applied segments, they may have changed the sites' configuration. The
        // problem is then left to the next call, which sees the new configuration. Only a failure
        // of the object store and the END marker of a switchover are never postponed.
        match first_unapplied {
            Some(Err(error @ ArchiveError::Store { .. })) => return Err(error.into()),
            Some(Err(damage)) if self.applied_segments == 0 => {
                return Ok(Segments::Broken(damage.to_string()));
            }
            Some(Ok(Some((segment, _digest))))
                if self.applied_segments == 0 || is_switchover(&segment) =>
            {
                self.found_at = Some(Instant::now());
                return end_or_gap(sites, &segment);
            }
            _ => {}
        }
        sites.observations.send_modify(|seen| seen.followed_at = Some(Instant::now()));
        if self.applied_segments > 0 {
            return Ok(Segments::Applied);
        }
        self.check_missing_segment(&archive, view, witness).await
    }

    /// Called when the next segment of the primary's archived log was not found. Finds out whether
    /// it has not been written yet (`NoneNew`), has been deleted (`Broken`), or has just appeared
    /// (`Applied`), by listing the later segments. If no listing is due, the result is `NoneNew`.
    async fn check_missing_segment(
        &mut self,
        archive: &Archive,
        view: &SiteView,
        witness: Option<&WitnessState>,
    ) -> Result<Segments, SiteStepError> {
        // A primary that holds its permit, its lease at the witness cluster, reports its newest
        // segment there. That reveals a gap without a listing.
        let primary_reports = witness.is_some_and(|witness| {
            witness.newest_in(view.chain.epoch).is_some() && witness.permit.is_some()
        });
        let has_listed_lately = self.listed_at.is_some_and(|at| at.elapsed() < LISTING_INTERVAL);
        // Listings are costly, so they are rationed, except during a takeover.
        if view.phase == Phase::Standby && (primary_reports || has_listed_lately) {
            return Ok(Segments::NoneNew);
        }
        let next = view.site.next_segment;
        if archive.segments_after(next).await?.is_empty() {
            self.listed_at = Some(Instant::now());
            return Ok(Segments::NoneNew);
        }
        // There are later segments, but the missing one may have been created just before them.
        Ok(match archive.segment(next).await? {
            None => Segments::Broken(format!("segment {next} is gone")),
            // It exists now. `Applied` stands for progress here; the next step applies it.
            Some(_segment) => Segments::Applied,
        })
    }

    /// Ends a step of the standby: renews its proof that it shares the primary's object store, and
    /// returns the pause before the next poll of the archive. There is none while segments keep coming.
    pub(super) async fn finish_step(
        &mut self,
        sites: &Sites,
        view: &SiteView,
    ) -> Result<Duration, SiteStepError> {
        let is_taking_over = view.phase != Phase::Standby;
        if !is_taking_over {
            self.proofs.renew(sites, view).await?;
        }
        let is_idle = self.found_at.get_or_insert_with(Instant::now).elapsed() > IDLE_AFTER;
        Ok(match self.applied_segments {
            0 if is_idle && !is_taking_over => IDLE_POLL_INTERVAL,
            0 => POLL_INTERVAL,
            _ => Duration::ZERO,
        })
    }
}

/// The leading `segments` that a store can apply after the entry `sequence`: those before the first
/// gap in the entries, or the END marker of the chain.
fn gapless_prefix<'a>(
    segments: impl Iterator<Item = &'a Segment>,
    mut sequence: u64,
) -> Vec<&'a Segment> {
    let prefix = segments.take_while(|segment| {
        let connects = segment.from.sequence <= sequence;
        sequence = sequence.max(segment.to.sequence);
        connects && segment.end().is_none()
    });
    prefix.collect()
}

/// Whether `segment` is the END marker by which a primary has handed over, as opposed to one of a
/// failover or a segment with entries.
fn is_switchover(segment: &Segment) -> bool {
    segment
        .end()
        .is_some_and(|end| matches!(end.kind, ChainEndKind::Switchover | ChainEndKind::Drill))
}

/// Classifies `segment`, the next object of the primary's archived log, which the standby could not
/// apply. Returns `Ended` if it is the END marker, which closes that log in a switchover or
/// failover, and all entries before it are applied. Otherwise entries are missing: `Broken`.
fn end_or_gap(sites: &Sites, segment: &Segment) -> Result<Segments, SiteStepError> {
    let connects = segment.from.sequence <= sites.replica().read(Store::sequence);
    let Some(end) = segment.end().filter(|_| connects) else {
        let why = format!("entries are missing before segment {}", segment.number);
        return Ok(Segments::Broken(why));
    };
    if end.kind == ChainEndKind::Failover {
        planted!(
            sites.options.buggify,
            FailoverNotResumed,
            return Err(SiteStepError::Blocked("the chain has ended".to_owned()))
        );
    }
    Ok(Segments::Ended(*end))
}

/// Replicates consecutive `segments` of the primary's archived log to this standby, by proposing
/// the entries that it has not applied yet to its own Raft log. Entries are identified by their
/// sequence, the count of commands that the store has applied. A checkpoint command after each
/// segment makes every replica compare its state hash with the primary's.
async fn apply(sites: &Sites, view: &SiteView, segments: &[&Segment]) -> Result<(), SiteStepError> {
    let epoch = view.chain.epoch;
    let mut last_sequence = sites.replica().read(Store::sequence);
    // Each command comes with the number of its segment, for the error message.
    let mut commands = Vec::new();
    for segment in segments {
        // Only entries with a payload count in the sequence.
        let entries = segment.entries().iter().filter(|entry| !entry.payload.is_empty());
        for (source_sequence, entry) in (segment.from.sequence + 1..).zip(entries) {
            if source_sequence > last_sequence {
                let command = Command::Replicated {
                    source_epoch: epoch,
                    source_sequence,
                    source_term: entry.term,
                    envelope: entry.payload.clone(),
                };
                // Fails if the entry raises the data format beyond what this binary supports.
                // Whether the store is empty matters only for other kinds of commands.
                let is_store_empty = || false;
                sites.cluster().versions().check_command(&command, is_store_empty)?;
                commands.push((segment.number, command));
                last_sequence = source_sequence;
            }
        }
        let checkpoint = SiteCommand::Checkpoint {
            epoch,
            segment: segment.number,
            sequence: segment.to.sequence,
            hash: segment.to.state.map(|state| state.hash),
        };
        commands.push((segment.number, Command::Site(Box::new(checkpoint))));
    }
    for batch in commands.chunks(PROPOSALS_MAX) {
        let proposals = batch.iter().map(|(number, command)| {
            sites.propose(command.clone()).map_err(move |error| (number, error))
        });
        let Err((number, error)) = try_join_all(proposals).await else { continue };
        // The failed checkpoint has already made the standby load a base backup again ("fill").
        // That may not help, so the pause keeps it from reloading in a tight loop.
        if matches!(error, SiteStepError::Refused(Refusal::Diverged)) {
            let detail =
                format!("the state hash differs from the primary's after segment {number}");
            error!(detail, "the standby cannot take over until it is filled again");
            sites.record(sites.event(SiteEventKind::Fill, detail)).await;
            world::sleep(PAUSE_AFTER_DIVERGENCE).await;
        }
        return Err(error);
    }
    Ok(())
}

/// Whether the archive has a base backup that would bring this standby forward: one that it has not
/// loaded yet, and that lies beyond what it has applied.
pub(super) async fn has_newer_base(sites: &Sites, view: &SiteView) -> Result<bool, ArchiveError> {
    let archive = sites.archive(view.chain.id);
    let Some(name) = archive.usable_bases().await?.pop() else { return Ok(false) };
    let newest = archive.base(&name).await?;
    let is_loaded = view
        .site
        .base
        .is_some_and(|loaded| loaded.index == name.index && loaded.upload == name.upload);
    let is_ahead = newest.at.sequence > sites.replica().read(Store::sequence)
        || newest.next_segment > view.site.next_segment;
    Ok(!is_loaded && is_ahead)
}
