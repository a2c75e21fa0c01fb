//! What the planted bugs of this crate do that is too long for their hooks. Nothing here runs in
//! production.

use std::{collections::BTreeMap, time::Duration};

use mainstay_world as world;
use openraft::{ChangeMembers, Membership, Raft, storage::RaftStateMachine};

use crate::{
    raft::type_config::{EntryPayload, StoredMembership, TypeConfig},
    status::MemberRecord,
};

/// An id that a node gets again after its directory was lost.
pub(crate) fn id_of_name(name: &str) -> u64 {
    u64::from(mainstay_codec::checksum(0, name.as_bytes())).max(1)
}

/// Drops `permit` only after `time`.
pub(crate) fn keep<T: Send + 'static>(permit: T, time: Duration) {
    world::spawn(async move {
        world::sleep(time).await;
        drop(permit);
    });
}

/// Lets reserved ids be claimed again.
pub(crate) fn forget_claims<'a>(records: impl Iterator<Item = &'a mut MemberRecord>) {
    for reservation in records.filter_map(|record| record.reservation.as_mut()) {
        reservation.claimed_by = None;
    }
}

/// Replaces the voters in one step, without a joint configuration.
pub(crate) async fn replace_voters<M: RaftStateMachine<TypeConfig>>(
    raft: &Raft<TypeConfig, M>,
    membership: &StoredMembership,
    change: &ChangeMembers<u64, MemberRecord>,
) {
    let ChangeMembers::ReplaceAllVoters(voters) = change else { return };
    let goes = |id: &u64| membership.voter_ids().any(|voter| voter == *id) && !voters.contains(id);
    let stays = membership.nodes().filter(|(id, _record)| !goes(id));
    let nodes: BTreeMap<u64, MemberRecord> =
        stays.map(|(id, record)| (*id, record.clone())).collect();
    if let Ok(next) = Membership::new(vec![voters.clone()], nodes) {
        let _ = raft.append_membership(next, EntryPayload::Blank, []).await;
    }
}
