//! The leader of a standby reads the chain and proposes its entries.
//!
//! Each entry carries its sequence, so one that is proposed twice or out of order is refused, and a
//! new leader simply reads the unfinished segment again. A checkpoint after each segment has every
//! replica compare its hash with the primary's.

use std::time::Duration;

use futures_util::future::{TryFutureExt, join_all, try_join_all};
use mainstay_kv::{Command, Refusal, SiteCommand, SiteEventKind, Store};
use mainstay_roles::{ChainEndKind, Phase, SegmentAtWitness, Segments, WitnessState};
use mainstay_world::{self as world, Instant, planted};
use tracing::error;

use crate::{
    ArchiveError,
    archive::segment::Segment,
    sites::{SiteStepError, SiteView, Sites, shared_store_proof::SharedBucketProofs},
};

/// How often the next segment is polled while the primary writes.
const INTERVAL: Duration = Duration::from_millis(200);

/// How often it is polled when none has come for [`IDLE_AFTER`]; each poll is charged for.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// How often a listing verifies that the next segment has not been written yet, rather than
/// deleted, unless the primary's report shows that.
const LISTING_INTERVAL: Duration = Duration::from_secs(30);

/// The most segments that are read at once.
const AHEAD_MAX: u64 = 16;

/// The most entries that are proposed at once.
const PROPOSALS_MAX: usize = 2048;

/// The pause before a standby whose hash differed is filled again, which may not help.
const PAUSE_AFTER_DIVERGENCE: Duration = Duration::from_secs(30);

/// What the leader of a standby remembers between two steps.
#[derive(Default)]
pub(super) struct StandbyReplicator {
    /// How many segments the last step found, and when one was last found.
    found: u64,
    found_at: Option<Instant>,
    listed_at: Option<Instant>,
    pub(super) proofs: SharedBucketProofs,
}

impl StandbyReplicator {
    /// Applies the next segments. `state` is what the witness had before.
    pub(super) async fn follow(
        &mut self,
        sites: &Sites,
        view: &SiteView,
        state: Option<&WitnessState>,
    ) -> Result<Segments, SiteStepError> {
        let (archive, next) = (sites.archive(view.chain.id), view.site.next_segment);
        let ahead = (2 * std::mem::take(&mut self.found)).clamp(1, AHEAD_MAX);
        let mut reads = join_all((next..next + ahead).map(|number| archive.segment(number))).await;
        // Segments are proposed together: with slow disks, a commit for each would fall behind.
        let mut sequence = sites.consensus().read(Store::sequence);
        let connected = reads.iter().map_while(|read| {
            let (segment, _digest) = read.as_ref().ok()?.as_ref()?;
            let is_connected = segment.from.sequence <= sequence && segment.end().is_none();
            sequence = sequence.max(segment.to.sequence);
            is_connected.then_some(segment)
        });
        let connected: Vec<&Segment> = connected.collect();
        apply(sites, view, &connected).await?;
        let rest = reads.split_off(connected.len());
        for (segment, digest) in reads.into_iter().flatten().flatten() {
            (self.found, self.found_at) = (self.found + 1, Some(Instant::now()));
            let (number, digest) = (segment.number, *digest.as_bytes());
            self.proofs.record_reached(SegmentAtWitness { number, digest });
        }
        let next_end = rest.first().and_then(|read| read.as_ref().ok()?.as_ref()?.0.end());
        let is_handed_over = next_end.is_some_and(|end| end.kind != ChainEndKind::Failover);
        match rest.into_iter().next() {
            Some(Err(error @ ArchiveError::Store { .. })) => return Err(error.into()),
            // The next decision knows the rules that the entries have brought.
            _ if self.found > 0 && !is_handed_over => {}
            None | Some(Ok(None)) => {}
            Some(Err(damaged)) => return Ok(Segments::Broken(damaged.to_string())),
            Some(Ok(Some((segment, _digest)))) => {
                self.found_at = Some(Instant::now());
                let is_connected = segment.from.sequence <= sites.consensus().read(Store::sequence);
                let Some(end) = segment.end().filter(|_end| is_connected) else {
                    let why = format!("entries are missing before segment {}", segment.number);
                    return Ok(Segments::Broken(why));
                };
                planted!(
                    sites.options.buggify,
                    FailoverNotResumed,
                    if end.kind == ChainEndKind::Failover {
                        return Err(SiteStepError::Blocked("the chain has ended".to_owned()));
                    }
                );
                return Ok(Segments::Ended(*end));
            }
        }
        sites.observations.send_modify(|findings| findings.followed_at = Some(Instant::now()));
        if self.found > 0 {
            return Ok(Segments::Applied);
        }
        let is_reported =
            state.is_some_and(|it| it.newest_in(view.chain.epoch).is_some() && it.permit.is_some());
        let is_listed = self.listed_at.is_some_and(|at| at.elapsed() < LISTING_INTERVAL);
        if view.phase != Phase::Standby || !is_reported && !is_listed {
            // A listing may miss a segment that is created while it runs.
            if !archive.segments_after(next).await?.is_empty() {
                let is_gone = archive.segment(next).await?.is_none();
                let gone = || Segments::Broken(format!("segment {next} is gone"));
                return Ok(if is_gone { gone() } else { Segments::Applied });
            }
            self.listed_at = Some(Instant::now());
        }
        Ok(Segments::NoneNew)
    }

    /// Renews the proofs after a decision, and returns the time until the next one.
    pub(super) async fn rest(
        &mut self,
        sites: &Sites,
        view: &SiteView,
    ) -> Result<Duration, SiteStepError> {
        let is_standby = view.phase == Phase::Standby;
        if is_standby {
            self.proofs.renew(sites, view).await?;
        }
        let is_idle = self.found_at.get_or_insert_with(Instant::now).elapsed() > IDLE_AFTER;
        Ok(match self.found {
            0 if is_idle && is_standby => IDLE_INTERVAL,
            0 => INTERVAL,
            _ => Duration::ZERO,
        })
    }
}

/// Proposes the entries of consecutive segments that are not applied yet, and their checkpoints.
async fn apply(sites: &Sites, view: &SiteView, segments: &[&Segment]) -> Result<(), SiteStepError> {
    let (epoch, mut proposed) = (view.chain.epoch, sites.consensus().read(Store::sequence));
    let mut commands = Vec::new();
    for segment in segments {
        let (number, hash) = (segment.number, segment.to.state.map(|state| state.hash));
        let envelopes = segment.entries().iter().filter(|entry| !entry.payload.is_empty());
        for (source_sequence, entry) in (segment.from.sequence + 1..).zip(envelopes) {
            if source_sequence > proposed {
                let (source_term, envelope) = (entry.term, entry.payload.clone());
                let command = Command::Replicated {
                    source_epoch: epoch,
                    source_sequence,
                    source_term,
                    envelope,
                };
                sites.consensus().versions().check_command(&command, || false)?;
                commands.push((number, command));
                proposed = source_sequence;
            }
        }
        let checkpoint =
            SiteCommand::Checkpoint { epoch, segment: number, sequence: segment.to.sequence, hash };
        commands.push((number, Command::Site(Box::new(checkpoint))));
    }
    for commands in commands.chunks(PROPOSALS_MAX) {
        let proposals = commands.iter().map(|(number, command)| {
            sites.propose(command.clone()).map_err(move |error| (number, error))
        });
        let Err((number, error)) = try_join_all(proposals).await else { continue };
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

/// Whether the newest base is another one than the standby has loaded, and beyond what it has applied.
pub(super) async fn has_newer_base(sites: &Sites, view: &SiteView) -> Result<bool, ArchiveError> {
    let (archive, site) = (sites.archive(view.chain.id), &view.site);
    let Some(name) = archive.usable_bases().await?.pop() else { return Ok(false) };
    let (base, sequence) = (archive.base(&name).await?, sites.consensus().read(Store::sequence));
    let is_new = site.base.is_none_or(|old| (old.index, old.upload) != (name.index, name.upload));
    Ok(is_new && (base.at.sequence > sequence || base.next_segment > site.next_segment))
}
