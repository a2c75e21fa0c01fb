//! The leader of a standby reads the chain and proposes its entries.
//!
//! Each entry carries its sequence, so one that is proposed twice or out of order is refused, and a
//! new leader simply reads the unfinished segment again. A checkpoint after each segment has every
//! replica compare its hash with the primary's.

use std::time::Duration;

use futures_util::future::{TryFutureExt, join_all, try_join_all};
use mainstay_kv::{
    Command, Refusal, SiteChange, SiteCommand, SiteEventKind, SiteRole, Store, Takeover,
};
use mainstay_world::{self as world, Instant};
use tracing::error;

use crate::{
    ArchiveError,
    archive::{
        lineage::chain_after,
        segment::{ChainEnd, ChainEndKind, Segment},
    },
    sites::{
        SiteStepError, SiteView, Sites, WitnessState, failover, shared_store_proof,
        shared_store_proof::SharedBucketProofs, witness::SegmentAtWitness,
    },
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
    /// The chain whose END names this site; a failover is not given up then.
    pub(super) ended: Option<u64>,
    pub(super) proofs: SharedBucketProofs,
    /// The version of the primary's report for which an expired permit was recorded.
    pub(super) observed: u64,
}

impl StandbyReplicator {
    /// Returns the time until the next step.
    pub(super) async fn step(
        &mut self,
        sites: &Sites,
        view: &SiteView,
    ) -> Result<Duration, SiteStepError> {
        match self.follow(sites, view).await {
            Err(SiteStepError::Blocked(_why)) if view.site.takeover == Some(Takeover::Forced) => {
                failover::force(sites, view).await.map(|()| INTERVAL)
            }
            followed => followed,
        }
    }

    async fn follow(&mut self, sites: &Sites, view: &SiteView) -> Result<Duration, SiteStepError> {
        let (archive, next) = (sites.archive(view.chain.id), view.site.next_segment);
        // What the primary had reported before the next read must be in the store by then.
        let state = sites.observations().witness;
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
            self.proofs.record_reached(SegmentAtWitness { number: segment.number, digest });
        }
        match rest.into_iter().next() {
            None | Some(Ok(None)) => {}
            Some(Err(error @ ArchiveError::Store { .. })) => return Err(error.into()),
            Some(Err(damaged)) => return skip_to_base(sites, view, &damaged.to_string()).await,
            Some(Ok(Some((segment, _digest)))) => {
                (self.found, self.found_at) = (self.found + 1, Some(Instant::now()));
                let is_connected = segment.from.sequence <= sites.consensus().read(Store::sequence);
                if let Some(end) = segment.end().filter(|_end| is_connected) {
                    return self.pass_end(sites, view, end).await;
                }
                let why = format!("entries are missing before segment {}", segment.number);
                return skip_to_base(sites, view, &why).await;
            }
        }
        sites.observations.send_modify(|findings| findings.followed_at = Some(Instant::now()));
        if self.found > 0 {
            if view.site.takeover.is_none() {
                self.proofs.renew(sites, view, &state).await?;
            }
            return Ok(Duration::ZERO);
        }
        if let Some(why) = self.missing_segment_reason(sites, view, &state).await? {
            return skip_to_base(sites, view, &why).await;
        }
        failover::step(sites, view, self).await?;
        if view.site.takeover.is_some() {
            return Ok(INTERVAL);
        }
        self.proofs.renew(sites, view, &state).await?;
        let is_idle = self.found_at.get_or_insert_with(Instant::now).elapsed() > IDLE_AFTER;
        Ok(if is_idle { IDLE_INTERVAL } else { INTERVAL })
    }

    /// Why the next segment, which is not there, cannot be taken for one that is yet to be written.
    async fn missing_segment_reason(
        &mut self,
        sites: &Sites,
        view: &SiteView,
        state: &WitnessState,
    ) -> Result<Option<String>, SiteStepError> {
        let (archive, next) = (sites.archive(view.chain.id), view.site.next_segment);
        if state
            .successor_of(view.chain.epoch)
            .is_some_and(|new| new.cluster_id != view.identity.cluster_id)
        {
            return Ok(Some("another site has become the primary".to_owned()));
        }
        if !self.proofs.has_reached(sites, view, state).await? {
            self.proofs.withdraw(sites);
            let number =
                shared_store_proof::reported(state, view).map_or(0, |segment| segment.number);
            return Ok(Some(format!(
                "the primary has archived segment {number}, which this site cannot reach at {}, so \
                 it will not take over; both sites need the same archive",
                archive.location()
            )));
        }
        let is_reported =
            shared_store_proof::reported(state, view).is_some() && state.permit.is_some();
        if !is_reported && self.listed_at.is_none_or(|at| at.elapsed() > LISTING_INTERVAL) {
            // A listing may miss a segment that is created while it runs.
            if !archive.segments_after(next).await?.is_empty()
                && archive.segment(next).await?.is_none()
            {
                return Ok(Some(format!("segment {next} is gone")));
            }
            self.listed_at = Some(Instant::now());
        }
        Ok(None)
    }

    /// Continues after the end of the chain: as the primary if it names this site, else in the next
    /// chain.
    async fn pass_end(
        &mut self,
        sites: &Sites,
        view: &SiteView,
        end: &ChainEnd,
    ) -> Result<Duration, SiteStepError> {
        let chain = chain_after(view.chain, end);
        let is_own = end.successor == view.identity.cluster_id;
        // A site whose disks were put back may have been the primary of the next chain already.
        if is_own && sites.archive(chain.id).segments_after(0).await?.is_empty() {
            self.ended = Some(view.chain.id);
            return failover::resume(sites, view, end, self).await.map(|()| INTERVAL);
        }
        // The revision jump of a failover is not recorded in any chain, so the standby needs a new
        // base.
        let needs_base = is_own || end.kind == ChainEndKind::Failover;
        let role = if needs_base { SiteRole::Filling } else { SiteRole::Standby };
        sites.change(SiteChange { role, chain, takeover: None, ..view.site.change() }).await?;
        Ok(Duration::ZERO)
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

/// Skips entries that cannot be read, if there is a base after them.
async fn skip_to_base(
    sites: &Sites,
    view: &SiteView,
    why: &str,
) -> Result<Duration, SiteStepError> {
    let (archive, sequence) =
        (sites.archive(view.chain.id), sites.consensus().read(Store::sequence));
    if let Some(name) = archive.usable_bases().await?.pop() {
        let base = archive.base(&name).await?;
        let is_new =
            view.site.base.is_none_or(|old| (old.index, old.upload) != (name.index, name.upload));
        if is_new && (base.at.sequence > sequence || base.next_segment > view.site.next_segment) {
            let event = Some(sites.event(SiteEventKind::Fill, why.to_owned()));
            let takeover = view.site.takeover.filter(|takeover| *takeover == Takeover::Forced);
            let role = SiteRole::Filling;
            sites.change(SiteChange { role, takeover, event, ..view.site.change() }).await?;
            return Ok(Duration::ZERO);
        }
    }
    let advice = match archive.end().await? {
        Some((end, _at)) if end.successor != view.identity.cluster_id => format!(
            "cluster {} has taken over since, so start this standby anew with empty data directories",
            end.successor
        ),
        _ => "if objects were lost, run mainstay backup now at the primary".to_owned(),
    };
    Err(SiteStepError::Blocked(format!("{why}; {advice}")))
}
