//! Alarms, which block writes through this API.
//!
//! The store raises an alarm when it reaches its quota, and a member whose store is damaged or
//! disputed has one until that ends. As in etcd, clients can raise and clear
//! others, each for a member and a kind of problem. The store has no command for that, so such an
//! alarm is stored as a lease without keys, with the longest time to live and an id from a reserved
//! range. That makes it replicated and part of snapshots. Each member reads the alarms twice a
//! second while its store changes, and refuses writes accordingly.

use std::{
    sync::{
        Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_diagnosis::{Fact, FactKind};
use mainstay_etcd_protocol::{
    convert::{ALARM_LEASE_PREFIX, ALARM_PREFIX_SHIFT},
    etcdserverpb::{AlarmMember, AlarmType},
};
use mainstay_kv::Store;
use mainstay_world::Instant;
use tonic::Status;

use crate::error;

/// The pause between two readings of the alarms.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The kinds of alarms.
const KINDS: [AlarmType; 2] = [AlarmType::Nospace, AlarmType::Corrupt];

/// The member id of an alarm for no particular member.
pub(crate) const NO_MEMBER: u64 = 0;

/// The effect of a write on the size of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreSizeEffect {
    /// It may grow.
    Grows,
    /// It does not grow.
    Frees,
}

/// The id of the lease that stores an alarm.
pub(crate) fn lease_of(alarm: &AlarmMember) -> u64 {
    let member = alarm.member_id << 1 & ((1 << ALARM_PREFIX_SHIFT) - 1);
    ALARM_LEASE_PREFIX << ALARM_PREFIX_SHIFT
        | member
        | u64::from(alarm.alarm() == AlarmType::Corrupt)
}

/// The alarms that clients have raised.
fn raised_by_clients(replica: &Replica, cluster: &Cluster) -> Vec<AlarmMember> {
    let members = cluster.status().members;
    let members = members.keys().copied().chain([NO_MEMBER]);
    let alarms = members
        .flat_map(|member_id| KINDS.map(|kind| AlarmMember { member_id, alarm: kind.into() }));
    replica.read(|store| alarms.filter(|alarm| store.lease(lease_of(alarm)).is_some()).collect())
}

/// All alarms, of clients, of the store and of members.
pub(crate) fn all(replica: &Replica, cluster: &Cluster) -> Vec<AlarmMember> {
    // The quota is reached on all members at once, so this member's id represents all.
    let full =
        AlarmMember { member_id: cluster.status().node_id, alarm: AlarmType::Nospace.into() };
    let mut alarms = raised_by_clients(replica, cluster);
    if replica.read(Store::space).full && !alarms.contains(&full) {
        alarms.push(full);
    }
    for (member_id, member) in cluster.integrity().members {
        let corrupt = AlarmMember { member_id, alarm: AlarmType::Corrupt.into() };
        if (member.is_store_damaged || member.is_disputed) && !alarms.contains(&corrupt) {
            alarms.push(corrupt);
        }
    }
    alarms
}

/// The kinds of alarms that clients have raised, as last read by this node. It reads the store for
/// the node itself, and shows handlers only whether a write is blocked.
pub(crate) struct AlarmGate {
    log: Log,
    replica: Replica,
    cluster: Cluster,
    no_space: AtomicBool,
    corrupt: AtomicBool,
}

impl AlarmGate {
    pub(crate) const fn new(log: Log, replica: Replica, cluster: Cluster) -> Self {
        Self {
            log,
            replica,
            cluster,
            no_space: AtomicBool::new(false),
            corrupt: AtomicBool::new(false),
        }
    }

    /// Refuses a write according to the alarms last read.
    pub(crate) fn check(&self, write: StoreSizeEffect) -> Result<(), Status> {
        if self.corrupt.load(Ordering::Relaxed) {
            return Err(error::corrupt());
        }
        let is_blocked = write == StoreSizeEffect::Grows && self.no_space.load(Ordering::Relaxed);
        if is_blocked { Err(error::no_space()) } else { Ok(()) }
    }

    /// A fact for each kind of alarm that blocks writes.
    pub(crate) fn facts(&self) -> impl Iterator<Item = Fact> {
        let alarms = [
            (&self.corrupt, FactKind::CorruptAlarm, "ALARM CORRUPT: a client has raised it"),
            (&self.no_space, FactKind::NoSpaceAlarm, "ALARM NOSPACE: a client has raised it"),
        ];
        let raised = alarms.into_iter().filter(|(is_raised, ..)| is_raised.load(Ordering::Relaxed));
        raised.map(|(_is_raised, kind, detail)| kind.fact(detail))
    }

    /// Reads the alarms after a change. This node may get the response to a write before it has
    /// applied the write itself.
    pub(crate) async fn catch_up(&self, deadline: Instant) {
        // If this node cannot catch up now, the next periodic read gets them.
        let _caught_up = self.log.read_index(deadline).await;
        self.refresh();
    }

    fn refresh(&self) {
        let alarms = raised_by_clients(&self.replica, &self.cluster);
        let is_raised = |kind| alarms.iter().any(|alarm| alarm.alarm() == kind);
        self.no_space.store(is_raised(AlarmType::Nospace), Ordering::Relaxed);
        self.corrupt.store(is_raised(AlarmType::Corrupt), Ordering::Relaxed);
    }
}

/// Keeps the gate up to date for as long as it exists.
pub(crate) async fn refresh_periodically(gate: Weak<AlarmGate>) {
    while let Some(gate) = gate.upgrade() {
        let mut applied = gate.replica.applied();
        applied.mark_unchanged();
        gate.refresh();
        drop(gate);
        mainstay_world::sleep_aligned(POLL_INTERVAL).await;
        let _ends_with_the_store = applied.changed().await;
    }
}

#[cfg(test)]
mod tests {
    use mainstay_etcd_protocol::convert::is_alarm;

    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_alarm_has_a_distinct_lease_id_that_clients_never_request() {
        let members = [NO_MEMBER, 1, 2, 1 << 46, u64::MAX, 8_926_327_417_036_424_895];
        let alarms = members
            .into_iter()
            .flat_map(|member_id| KINDS.map(|kind| AlarmMember { member_id, alarm: kind.into() }));
        let leases: BTreeSet<_> = alarms.map(|alarm| lease_of(&alarm)).collect();
        assert_eq!(leases.len(), members.len() * KINDS.len());
        assert!(leases.iter().all(|lease| is_alarm(*lease) && lease.cast_signed() < 0));
        assert!(!is_alarm(7_587_869_332_419_385_603));
    }
}
