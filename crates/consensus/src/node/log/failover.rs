//! Whether what a request has read or written still holds if another site takes over. The rules
//! are in [`mainstay_replica::write_gate`].

use std::time::Duration;

use mainstay_kv::{ArchiveAck, Command, Proposal, SiteCommand, SiteRole, Store};
use mainstay_world::{self as world, BoxFuture, Instant};

use crate::{
    error::{ProposeError, ReadIndexError, RequestRejection},
    node::log::Log,
    propose::priority_lanes::ProposeOptions,
};

impl Log {
    /// Waits until it is certain that no other site had taken over when a read was made. A read
    /// index alone does not prove that. `epoch` is this site's epoch before the read.
    ///
    /// A site that holds the permit normally returns immediately. The exception is a read that may
    /// tell a waiter that a lock was released, while a failover could still undo that release.
    /// `lock_release` returns the [`Store::lock_release_sequence`] of what was read.
    ///
    /// # Errors
    /// [`ReadIndexError`]; the result of the read must not be used.
    pub async fn confirm_read(
        &self,
        epoch: u64,
        lock_release: impl FnOnce(&Store) -> u64,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        let rules = self.replica.gate().rules();
        let facts = self.replica.gate().facts(epoch);
        // The read may be returned once a failover would keep the writes up to this sequence.
        let sequence = if rules.ack == ArchiveAck::After {
            self.replica.read(Store::sequence)
        } else if rules.guards_locks() {
            self.replica.read(lock_release)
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

    /// Commits an entry without effect, and waits until an automatic failover would keep everything
    /// that was applied in `epoch` so far.
    ///
    /// # Errors
    /// [`ProposeError`]: it is unknown what a failover would keep.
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
            self.replica.gate().note(epoch, |facts| facts.kept = facts.kept.max(applied.sequence));
            Ok(())
        })
    }

    /// Like [`Self::staleness`], but against the primary site. On a standby it is measured with the
    /// wall clocks of both sites, and is unknown while they contradict each other.
    #[must_use]
    pub fn staleness_across_sites(&self) -> Option<Duration> {
        let site = self.replica.site();
        let facts = self.replica.gate().facts(site.chain.epoch);
        if site.role == SiteRole::Standby {
            return age(
                [facts.current_as_of_ms, self.replica.read(Store::wall_ms)],
                world::wall_clock_ms(),
            );
        }
        // A primary may have been replaced since it last confirmed its role.
        let unconfirmed = self.replica.gate().rules().time_unconfirmed(&facts, Instant::now())?;
        let within_site = self.staleness()?;
        self.replica.is_site_open().then(|| within_site.max(unconfirmed))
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
