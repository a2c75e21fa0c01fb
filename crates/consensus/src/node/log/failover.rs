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
    /// Waits until the result of a linearizable read is safe to return. A read index only proves
    /// leadership within this cluster, but a second cluster (the standby site) could take over.
    ///
    /// Returns immediately if both of these hold:
    /// - No other site can have taken over, for example because this site holds the permit (a lease
    ///   at a third cluster).
    /// - A failover would keep the writes that the read depends on.
    ///
    /// Otherwise it commits a [barrier](Self::barrier), an empty entry that is acknowledged only
    /// once a failover would keep it.
    ///
    /// `epoch` is this site's epoch from before the read; every takeover raises it. `lock_release`
    /// returns the last write that may have released a lock among the keys that were read (see
    /// [`Store::lock_release_sequence`]).
    ///
    /// # Errors
    /// [`ReadIndexError`]; the result of the read must not be used.
    pub async fn confirm_read(
        &self,
        epoch: u64,
        lock_release: impl FnOnce(&Store) -> u64,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        // The write gate decides when this site may acknowledge. Its `rules` are the failover
        // settings, and its `facts` are what this node knows of the permit and the archive.
        let rules = self.replica.gate().rules();
        let facts = self.replica.gate().facts(epoch);
        // A failover must keep the writes up to this sequence (the store's count of applied
        // commands).
        let sequence = if rules.ack == ArchiveAck::After {
            // Writes are acknowledged only after they are archived, so a read must not show any
            // that a failover could lose.
            self.replica.read(Store::sequence)
        } else if rules.guards_locks() {
            // Recent writes may be lost, but not a lock release: the read may tell a waiter that it
            // now holds the lock.
            self.replica.read(lock_release)
        } else {
            0
        };
        if rules.may_read(&facts, sequence, Instant::now()) {
            return Ok(());
        }
        self.barrier(epoch, deadline).await.map_err(|error| match error {
            ProposeError::RequestRejection(rejection) => rejection.into(),
            // A read changes nothing, so an unconfirmed barrier is simply a rejection.
            ProposeError::OutcomeUnknown { .. } => RequestRejection::SITE_CLOSED.into(),
        })
    }

    /// Commits an entry without effect, and waits until it would survive an automatic failover to
    /// the standby site. Everything that was applied before it then would, too. `epoch` identifies
    /// this site's period as the primary; the barrier fails if that period has ended.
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
            // Remember how far the writes are safe from a failover, so that later reads of this
            // state need no barrier for that.
            self.replica.gate().note(epoch, |facts| facts.kept = facts.kept.max(applied.sequence));
            Ok(())
        })
    }

    /// The maximum time by which this node's store may be behind the primary site; `None` if there
    /// is no bound. Of two paired clusters, the primary takes writes and the standby follows it.
    ///
    /// On the standby, this depends on the wall clocks of both sites. On the primary, it is at
    /// least [`Self::staleness`].
    #[must_use]
    pub fn staleness_across_sites(&self) -> Option<Duration> {
        let site = self.replica.site();
        let facts = self.replica.gate().facts(site.chain.epoch);
        if site.role == SiteRole::Standby {
            // Both times are from the primary's clock: when this node last lacked no entry, and
            // when the newest applied entry was written. `age` is the time since the later one.
            // It ignores a time that lies in the future.
            return age(
                [facts.current_as_of_ms, self.replica.read(Store::wall_ms)],
                world::wall_clock_ms(),
            );
        }
        // The other site may have taken over unnoticed since this one last confirmed that it is the
        // primary, so that time counts as staleness too.
        let unconfirmed = self.replica.gate().rules().time_unconfirmed(&facts, Instant::now())?;
        let within_site = self.staleness()?;
        // A site that takes no writes may have been replaced already, so it has no bound.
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
