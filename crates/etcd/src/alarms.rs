//! Alarms, which block writes through this API.
//!
//! The store raises an alarm when it reaches its quota. As in etcd, clients can raise and clear
//! others, each for a member and a kind of problem. The store has no command for that, so such an
//! alarm is stored as a lease without keys, with the longest time to live and an id from a reserved
//! range. That makes it replicated and part of snapshots. Each member reads the alarms twice a
//! second and refuses writes accordingly.

use std::{
    sync::{Weak, atomic::Ordering},
    time::Duration,
};

use mainstay_etcd_protocol::etcdserverpb::{AlarmMember, AlarmType};
use mainstay_kv::{LEASE_TTL_MS_MAX, Refusal, Store};
use mainstay_service::{DoorError, RequestContext};
use tonic::Status;

use crate::{error, state::ApiState};

/// The interval at which the alarms are read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The first 16 bits of the ids of leases that store alarms. In etcd's signed notation these ids
/// are negative, and its clients never request negative ones.
const LEASE_PREFIX: u64 = 0xa1a2;
const PREFIX_SHIFT: u32 = 48;

/// The kinds of alarms.
const KINDS: [AlarmType; 2] = [AlarmType::Nospace, AlarmType::Corrupt];

/// The member id of an alarm for no particular member.
const NO_MEMBER: u64 = 0;

/// The effect of a write on the size of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteEffect {
    /// It may grow.
    Grows,
    /// It does not grow.
    Frees,
}

/// Whether a lease stores an alarm.
pub(crate) const fn is_alarm(lease: u64) -> bool {
    lease >> PREFIX_SHIFT == LEASE_PREFIX
}

/// The id of the lease that stores an alarm.
fn lease_of(alarm: &AlarmMember) -> u64 {
    let member = alarm.member_id << 1 & ((1 << PREFIX_SHIFT) - 1);
    LEASE_PREFIX << PREFIX_SHIFT | member | u64::from(alarm.alarm() == AlarmType::Corrupt)
}

/// Updates the alarms for [`ApiState::may_write`] for as long as the API exists.
pub(crate) async fn refresh_periodically(api: Weak<ApiState>) {
    while let Some(api) = api.upgrade() {
        api.look_for_alarms();
        drop(api);
        mainstay_world::sleep(POLL_INTERVAL).await;
    }
}

impl ApiState {
    /// Refuses a write that is blocked by an alarm of a client.
    ///
    /// # Errors
    /// The error that etcd returns for the alarm.
    pub(crate) async fn may_write(
        &self,
        context: &RequestContext,
        write: WriteEffect,
    ) -> Result<(), Status> {
        if self.forbidden(write).is_none() {
            return Ok(());
        }
        // Another member may have cleared it a moment ago. Boxed: rarely needed, and it keeps the
        // futures of writes small.
        Box::pin(self.see_alarms(context)).await;
        self.forbidden(write).map_or(Ok(()), Err)
    }

    /// The error for a write according to the alarms last read.
    fn forbidden(&self, write: WriteEffect) -> Option<Status> {
        if self.raised.corrupt.load(Ordering::Relaxed) {
            return Some(error::corrupt());
        }
        let no_space = write == WriteEffect::Grows && self.raised.no_space.load(Ordering::Relaxed);
        no_space.then(error::no_space)
    }

    /// All alarms, of clients and of the store.
    pub(crate) fn alarms(&self) -> Vec<AlarmMember> {
        let (_, member_id) = self.identity();
        // The quota is reached on all members at once, so this member's id represents all.
        let full = AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
        let mut alarms = self.alarms_of_clients();
        if self.service.store(Store::space).full && !alarms.contains(&full) {
            alarms.push(full);
        }
        alarms
    }

    /// Raises an alarm.
    ///
    /// # Errors
    /// The member does not exist, or the write failed.
    pub(crate) async fn raise(
        &self,
        context: &RequestContext,
        alarm: &AlarmMember,
    ) -> Result<(), Status> {
        let is_member = self.consensus().status().members.contains_key(&alarm.member_id);
        if alarm.member_id != NO_MEMBER && !is_member {
            return Err(error::member_not_found());
        }
        let raised = self.service.lease_grant(context, lease_of(alarm), LEASE_TTL_MS_MAX).await;
        self.see_alarms(context).await;
        match raised {
            Ok(_) | Err(DoorError::Refused(Refusal::LeaseExists { .. })) => Ok(()),
            Err(error) => Err(error::from_service(error)),
        }
    }

    /// Clears an alarm that a client raised; returns whether it was raised.
    ///
    /// # Errors
    /// The write failed.
    pub(crate) async fn end(
        &self,
        context: &RequestContext,
        alarm: &AlarmMember,
    ) -> Result<bool, Status> {
        let ended = self.service.lease_revoke(context, lease_of(alarm)).await;
        self.see_alarms(context).await;
        match ended {
            Ok(_) => Ok(true),
            Err(DoorError::Refused(Refusal::LeaseNotFound { .. })) => Ok(false),
            Err(error) => Err(error::from_service(error)),
        }
    }

    /// Reads the alarms after a change. This node may get the response to a write before it has
    /// applied the write itself.
    async fn see_alarms(&self, context: &RequestContext) {
        // If this node cannot catch up now, the next periodic read gets them.
        let _caught_up = self.catch_up(context).await;
        self.look_for_alarms();
    }

    fn look_for_alarms(&self) {
        let alarms = self.alarms_of_clients();
        let is_raised = |kind| alarms.iter().any(|alarm| alarm.alarm() == kind);
        self.raised.no_space.store(is_raised(AlarmType::Nospace), Ordering::Relaxed);
        self.raised.corrupt.store(is_raised(AlarmType::Corrupt), Ordering::Relaxed);
    }

    fn alarms_of_clients(&self) -> Vec<AlarmMember> {
        let members = self.consensus().status().members;
        let members = members.keys().copied().chain([NO_MEMBER]);
        let alarms = members
            .flat_map(|member_id| KINDS.map(|kind| AlarmMember { member_id, alarm: kind.into() }));
        let alarms: Vec<_> = alarms.collect();
        self.service.store(|store| {
            let is_raised = |alarm: &AlarmMember| store.lease(lease_of(alarm)).is_some();
            alarms.into_iter().filter(is_raised).collect()
        })
    }
}

#[cfg(test)]
mod tests {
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
