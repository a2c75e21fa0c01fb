//! The leader of a standby reads the chain and proposes its entries.
//!
//! Each entry carries its sequence, so one that is proposed twice or out of order is refused, and a
//! new leader simply reads the unfinished segment again. A checkpoint after each segment has every
//! replica compare its hash with the primary's.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use mainstay_kv::{Command, Refusal, SiteChange, SiteCommand, SiteEventKind, SiteRole, Store};
use mainstay_world::{self as world, Instant};
use tracing::error;

use crate::{
    Archive, ArchiveError,
    lineage::chain_after,
    segment::{End, EndKind, Segment},
    sites::{Moment, Sites, StepError, takeover},
};

/// How often the next segment is polled.
const INTERVAL: Duration = Duration::from_millis(200);

/// How often a listing verifies that the next segment has not been written yet, rather than
/// deleted.
const LISTING_INTERVAL: Duration = Duration::from_secs(30);

/// The most segments that are read at once.
const AHEAD_MAX: u64 = 16;

/// The most entries that are proposed at once.
const PROPOSALS_MAX: usize = 2048;

/// The pause before a standby whose hash differed is filled again, which may not help.
const PAUSE_AFTER_DIVERGENCE: Duration = Duration::from_secs(30);

/// What the leader of a standby remembers between two steps.
#[derive(Default)]
pub(super) struct Follower {
    /// How many segments the last step found.
    found: u64,
    listed_at: Option<Instant>,
    /// The version of the primary's report for which an expired permit was recorded.
    pub(super) observed: u64,
}

impl Follower {
    /// Returns the time until the next step.
    pub(super) async fn step(
        &mut self,
        sites: &Sites,
        now: &Moment,
    ) -> Result<Duration, StepError> {
        let (archive, next) = (sites.archive(now.chain.id), now.site.next_segment);
        let ahead = (2 * std::mem::take(&mut self.found)).clamp(1, AHEAD_MAX);
        for read in join_all((next..next + ahead).map(|number| archive.segment(number))).await {
            let segment = match read {
                Ok(Some((segment, _digest))) => segment,
                Ok(None) => break,
                Err(error @ ArchiveError::Store { .. }) => return Err(error.into()),
                Err(damaged) => {
                    return skip_to_base(sites, now, &archive, &damaged.to_string()).await;
                }
            };
            self.found += 1;
            if segment.from.sequence > sites.consensus().read(Store::sequence) {
                let why = format!("entries are missing before segment {}", segment.number);
                return skip_to_base(sites, now, &archive, &why).await;
            }
            match segment.end() {
                Some(end) => return pass_end(sites, now, end).await.map(|()| Duration::ZERO),
                None => apply(sites, now, &segment).await?,
            }
        }
        if self.found > 0 {
            return Ok(Duration::ZERO);
        }
        if self.listed_at.is_none_or(|at| at.elapsed() > LISTING_INTERVAL) {
            // A listing may miss a segment that is created while it runs.
            if !archive.segments_after(next).await?.is_empty()
                && archive.segment(next).await?.is_none()
            {
                return skip_to_base(sites, now, &archive, &format!("segment {next} is gone"))
                    .await;
            }
            self.listed_at = Some(Instant::now());
        }
        takeover::step(sites, now, self).await?;
        Ok(INTERVAL)
    }
}

async fn apply(sites: &Sites, now: &Moment, segment: &Segment) -> Result<(), StepError> {
    let (epoch, applied) = (now.chain.epoch, sites.consensus().read(Store::sequence));
    let envelopes = segment.entries().iter().filter(|entry| !entry.payload.is_empty());
    let mut commands = Vec::new();
    for (source_sequence, entry) in (segment.from.sequence + 1..).zip(envelopes) {
        if source_sequence > applied {
            let (source_term, envelope) = (entry.term, entry.payload.clone());
            let command =
                Command::Replicated { source_epoch: epoch, source_sequence, source_term, envelope };
            sites.consensus().versions().check_command(&command, || false)?;
            commands.push(command);
        }
    }
    let (number, hash) = (segment.number, segment.to.state.map(|state| state.hash));
    let checkpoint =
        SiteCommand::Checkpoint { epoch, segment: number, sequence: segment.to.sequence, hash };
    commands.push(Command::Site(Box::new(checkpoint)));
    for commands in commands.chunks(PROPOSALS_MAX) {
        let proposed =
            try_join_all(commands.iter().map(|command| sites.propose(command.clone()))).await;
        if matches!(proposed, Err(StepError::Refused(Refusal::Diverged))) {
            let detail =
                format!("the state hash differs from the primary's after segment {number}");
            error!(detail, "the standby cannot take over until it is filled again");
            sites.record(sites.event(SiteEventKind::Fill, detail)).await;
            world::sleep(PAUSE_AFTER_DIVERGENCE).await;
        }
        proposed?;
    }
    Ok(())
}

/// Continues after the end of the chain: as the primary if it names this site, else in the next
/// chain.
async fn pass_end(sites: &Sites, now: &Moment, end: &End) -> Result<(), StepError> {
    if end.successor == now.identity.cluster_id {
        return takeover::resume(sites, now, end).await;
    }
    // The revision jump of a failover is not recorded in any chain, so the standby needs a new
    // base.
    let role = if end.kind == EndKind::Failover { SiteRole::Filling } else { SiteRole::Standby };
    let chain = chain_after(now.chain, end);
    sites.change(SiteChange { role, chain, takeover: None, ..now.site.change() }).await
}

/// Skips entries that cannot be read, if there is a base after them.
async fn skip_to_base(
    sites: &Sites,
    now: &Moment,
    archive: &Archive,
    why: &str,
) -> Result<Duration, StepError> {
    if let Some(name) = archive.bases().await?.pop()
        && archive.base(&name).await?.at.sequence > sites.consensus().read(Store::sequence)
    {
        let event = Some(sites.event(SiteEventKind::Fill, why.to_owned()));
        sites.change(SiteChange { role: SiteRole::Filling, event, ..now.site.change() }).await?;
        return Ok(Duration::ZERO);
    }
    Err(StepError::Blocked(format!("{why}; run mainstay backup now at the primary")))
}
