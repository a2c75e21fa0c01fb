//! Whether this node still learns of changes.
//!
//! A watch or a waiter at a node that is cut off hears nothing, and cannot tell that from a quiet
//! cluster. One task judges it for all of them. An election changes nothing.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use mainstay_consensus::{Log, LogFault, ReadOnlyReason, Replica, Role};
use mainstay_kv::SiteRole;
use mainstay_world::sleep_aligned;
use tokio::sync::watch;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The failed checks in a row after which the node is stale, and after which it has lost contact.
const STALE_CHECKS: u32 = 4;
const LOST_CHECKS: u32 = 12;

/// The contact of a node to a leader that a quorum follows, in a site that gets the newest writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderContact {
    /// It has one, or had one within the last second.
    Current,
    /// It has had none for a second.
    Stale,
    /// It has had none for three seconds; clients should go to another node.
    Lost,
    /// The node is stopping.
    Stopping,
}

/// Publishes the [`LeaderContact`] of a node.
pub(crate) struct ContactMonitor {
    log: Log,
    replica: Replica,
    contact: watch::Sender<LeaderContact>,
}

impl ContactMonitor {
    pub(crate) fn start(log: Log, replica: Replica) -> Arc<Self> {
        let contact = watch::Sender::new(LeaderContact::Current);
        let monitor = Arc::new(Self { log, replica, contact });
        let weak = Arc::downgrade(&monitor);
        mainstay_world::spawn_restarted("leader-contact", move || check(weak.clone()));
        monitor
    }

    /// The present contact; a leader that has just returned counts.
    pub(crate) fn now(&self) -> LeaderContact {
        let last = *self.contact.borrow();
        if last != LeaderContact::Current && self.has_leader() {
            self.publish(LeaderContact::Current);
        }
        *self.contact.borrow()
    }

    /// Returns the contact once it is `wanted`.
    pub(crate) fn until<F: Fn(LeaderContact) -> bool>(
        &self,
        wanted: F,
    ) -> impl Future<Output = LeaderContact> + use<F> {
        let mut contact = self.contact.subscribe();
        async move {
            let reached = contact.wait_for(move |it| wanted(*it)).await;
            reached.map_or(LeaderContact::Stopping, |it| *it)
        }
    }

    /// [`LeaderContact::Stopping`] is final.
    pub(crate) fn publish(&self, next: LeaderContact) {
        self.contact.send_if_modified(|last| {
            *last != LeaderContact::Stopping && std::mem::replace(last, next) != next
        });
    }

    fn has_leader(&self) -> bool {
        let Self { log, replica, .. } = self;
        let is_site_current = !replica.is_site_paired()
            || replica.is_site_open()
            || replica.site().role == SiteRole::Standby;
        is_site_current
            && log.raft_position().role != Role::Outsider
            && log.read_only_reason() != Some(ReadOnlyReason::NoQuorum)
            && !matches!(log.log_fault(), Some(LogFault::NoAppends | LogFault::Stuck))
            && log.storage_failure().borrow().is_none()
            && replica.check_store().is_ok()
    }
}

async fn check(monitor: Weak<ContactMonitor>) {
    let mut failed = 0;
    while let Some(monitor) = monitor.upgrade() {
        failed = if monitor.has_leader() { 0 } else { LOST_CHECKS.min(failed + 1) };
        monitor.publish(match failed {
            ..STALE_CHECKS => LeaderContact::Current,
            STALE_CHECKS..LOST_CHECKS => LeaderContact::Stale,
            _ => LeaderContact::Lost,
        });
        drop(monitor);
        sleep_aligned(CHECK_INTERVAL).await;
    }
}
