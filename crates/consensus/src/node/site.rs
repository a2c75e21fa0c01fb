//! The site as requests see it: whether it is open, and whether what they read or wrote still holds
//! if another site has taken over. The rules are in `write_gate`.

use std::{sync::Arc, time::Duration};

use mainstay_kv::{ArchiveAck, Command, Proposal, Site, SiteCommand, SiteRole, Store};
use mainstay_replica::{
    proposed_options::{LeadObstacle, VoterOptions},
    write_gate::WriteGate,
};
use mainstay_world::{self as world, BoxFuture, Instant};
use tokio::sync::watch;

use crate::{
    error::{ProposeError, ReadIndexError, RequestRejection},
    node::Consensus,
    propose::priority_lanes::ProposeOptions,
};

impl Consensus {
    /// The role of this cluster, as far as this node has applied.
    #[must_use]
    pub fn site(&self) -> Arc<Site> {
        self.core.store.site()
    }

    /// The same, to wait for changes.
    #[must_use]
    pub fn site_changes(&self) -> watch::Receiver<Arc<Site>> {
        self.core.store.site_changes()
    }

    /// The write gate of this node.
    #[must_use]
    pub fn gate(&self) -> &WriteGate {
        &self.core.options().gate
    }

    /// Whether this node has applied an entry of `term`, and so everything of earlier terms.
    #[must_use]
    pub fn has_applied_term(&self, term: u64) -> bool {
        self.core.store.applied_term() >= term
    }

    /// The options of all voters, as far as this node knows them.
    #[must_use]
    pub fn voter_options(&self) -> VoterOptions {
        self.core.running().map(|running| running.options.of_voters()).unwrap_or_default()
    }

    /// Why this node leads only if no other voter can.
    #[must_use]
    pub fn lead_obstacle(&self) -> Option<LeadObstacle> {
        let running = self.core.running()?;
        running.options.obstacle(running.peers.node_id)
    }

    /// Whether the site takes writes, as far as this node knows.
    #[must_use]
    pub fn is_site_open(&self) -> bool {
        self.gate().is_open(&self.site(), self.core.store.format().now())
    }

    /// Whether this node knows of another site that can take over, or has done so.
    #[must_use]
    pub fn is_site_paired(&self) -> bool {
        let (site, rules) = (self.site(), self.gate().rules());
        let facts = self.gate().facts(site.chain.epoch);
        rules.is_paired
            || rules.begins_as_standby
            || site.opened_at.is_some()
            || facts.has_ended
            || facts.is_fenced
    }

    /// The epoch that clients are shown. Every change of roles raises it, unlike
    /// [`crate::Status::epoch`], which identifies the data directories and never changes.
    #[must_use]
    pub fn site_epoch(&self) -> u64 {
        self.core.local_identity().epoch.max(self.site().chain.epoch)
    }

    /// The epoch for [`Self::confirm_read`]; call it between the read index and the read.
    ///
    /// # Errors
    /// If this site is not the primary.
    pub fn primary_epoch(&self) -> Result<u64, RequestRejection> {
        let site = self.site();
        let is_primary = self.gate().rules().is_primary(&site);
        is_primary.then_some(site.chain.epoch).ok_or(RequestRejection::SITE_CLOSED)
    }

    /// Returns when it is certain that no other site had taken over when a read was made, which a
    /// read index alone does not prove. With the permit, that is at once, unless the read may tell a
    /// waiter that it has a lock by a deletion that a failover would undo: `lock_release` is the
    /// [`Store::lock_release_sequence`] of what was read.
    ///
    /// # Errors
    /// [`ReadIndexError`]; the result of the read must not be used.
    pub async fn confirm_read(
        &self,
        epoch: u64,
        lock_release: impl FnOnce(&Store) -> u64,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        let (rules, facts) = (self.gate().rules(), self.gate().facts(epoch));
        let sequence = if rules.ack == ArchiveAck::After {
            self.read(Store::sequence)
        } else if rules.guards_locks() {
            self.read(lock_release)
        } else {
            0
        };
        if rules.may_read(&facts, sequence, Instant::now()) {
            return Ok(());
        }
        self.barrier(epoch, deadline).await.map_err(|error| match error {
            ProposeError::RequestRejection(rejection) => rejection.into(),
            ProposeError::OutcomeUnknown { .. } => RequestRejection::SITE_CLOSED.into(),
        })
    }

    /// Returns when an automatic failover would keep everything that was applied in `epoch` so far.
    ///
    /// # Errors
    /// [`ProposeError`]; nothing is known then.
    pub fn barrier(
        &self,
        epoch: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let command = Command::Site(Box::new(SiteCommand::Barrier { epoch }));
            let applied = self
                .try_propose(&Proposal::by_system(command), &ProposeOptions::default(), deadline)
                .await?;
            // Later reads of this state then need no barrier.
            self.gate().note(epoch, |facts| facts.kept = facts.kept.max(applied.sequence));
            Ok(())
        })
    }

    /// As [`Self::staleness`], but measured against the primary if that is another site, by the
    /// wall clocks of both. It is unknown while they contradict each other.
    #[must_use]
    pub fn staleness_across_sites(&self) -> Option<Duration> {
        let site = self.site();
        if site.role == SiteRole::Standby {
            let reported_ms = self.gate().facts(site.chain.epoch).current_as_of_ms;
            return age([reported_ms, self.read(Store::wall_ms)], world::wall_clock_ms());
        }
        let facts = self.gate().facts(site.chain.epoch);
        let unconfirmed = self.gate().rules().time_unconfirmed(&facts, Instant::now())?;
        Some(self.staleness().filter(|_staleness| self.is_site_open())?.max(unconfirmed))
    }
}

/// The time since the newest of `times_ms`, in which 0 is no time. One in the future proves
/// nothing: its clock or this one is wrong.
fn age(times_ms: [u64; 2], now_ms: u64) -> Option<Duration> {
    let possible = 1..=now_ms.saturating_add(mainstay_kv::WALL_SKEW_MS_MAX);
    let newest_ms = times_ms.into_iter().filter(|time_ms| possible.contains(time_ms)).max()?;
    Some(Duration::from_millis(now_ms.saturating_sub(newest_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_in_the_future_does_not_make_a_standby_look_current() {
        let (now_ms, future_ms) = (100_000, 5_000_000_000);
        assert_eq!(age([97_000, 98_000], now_ms), Some(Duration::from_secs(2)));
        assert_eq!(age([97_000, future_ms], now_ms), Some(Duration::from_secs(3)));
        assert_eq!(age([0, future_ms], now_ms), None);
        assert_eq!(age([0, 100_200], now_ms), Some(Duration::ZERO), "ordinary skew");
    }
}
