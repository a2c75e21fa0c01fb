//! What the planted bugs of this crate do that is too long for their hooks. Nothing here runs in
//! production.

use std::time::Duration;

use mainstay_peer::member_record::MemberRecord;
use mainstay_world as world;

use crate::status::ReplicationFailure;

/// A planted bug: derives the node id from the name, so that a node gets the same id again after
/// its directory was lost.
pub(crate) fn id_of_name(name: &str) -> u64 {
    u64::from(mainstay_codec::checksum(0, name.as_bytes())).max(1)
}

/// A planted bug: keeps `permit` for `time` instead of releasing it.
pub(crate) fn keep<T: Send + 'static>(permit: T, time: Duration) {
    #[expect(clippy::disallowed_methods, reason = "a task for a planted bug")]
    world::spawn(async move {
        world::sleep(time).await;
        drop(permit);
    });
}

/// A planted bug: forgets who has claimed the reserved member ids, so that they can be claimed
/// again.
pub(crate) fn forget_claims<'a>(records: impl Iterator<Item = &'a mut MemberRecord>) {
    for reservation in records.filter_map(|record| record.reservation.as_mut()) {
        reservation.claimed_by = None;
    }
}

/// A planted bug: keeps reporting every member to which replication has ever failed.
pub(crate) fn keep_failures(before: &[ReplicationFailure], now: &mut Vec<ReplicationFailure>) {
    now.retain(|new| before.iter().all(|old| old.member != new.member));
    now.extend_from_slice(before);
}
