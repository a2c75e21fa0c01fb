//! Leases: keys that are deleted unless their owner renews them.
//!
//! A lease lives until the replicated clock reaches its deadline. After that it can neither be
//! renewed nor get keys, even if it has not been removed yet. The keys of a lease are derived from
//! the newest versions of the keys, so they are not part of the hash.
//!
//! Deleting the keys of an ended lease is the caller's task, because it needs a revision.

mod lock_keys;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use bytes::Bytes;
use mainstay_kv_types::check_ttl;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::lock_keys::LockKeys;
use crate::{
    key::Key,
    outcome::Refusal,
    state_hash::{HashedRowKind, RowHasher, StateHash},
};

/// The most leases a store holds.
pub const LEASES_MAX: u64 = 10_000_000;

/// A lease as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseView {
    /// The lease.
    pub id: u64,
    /// The time to live that was granted, in milliseconds.
    pub ttl_ms: u64,
    /// The remaining time to live on the replicated clock, in milliseconds.
    pub remaining_ms: u64,
    /// The user that has granted it, if that is recorded.
    pub user: Option<String>,
    /// The attached keys, sorted.
    pub keys: Vec<Bytes>,
}

/// The user that has granted a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseOwner {
    pub(crate) user: Box<str>,
    /// The auth revision at the time of the grant.
    pub(crate) auth_revision: u64,
}

/// All leases.
#[derive(Debug, Default)]
pub(crate) struct LeaseTable {
    leases: BTreeMap<u64, Lease>,
    /// (deadline, id) of every lease.
    deadlines: BTreeSet<(u64, u64)>,
    /// By lease; only for leases that a user has granted.
    owners: BTreeMap<u64, LeaseOwner>,
    /// The same by user.
    by_user: BTreeMap<Box<str>, BTreeSet<u64>>,
    hash: StateHash,
    pub(crate) locks: LockKeys,
}

#[derive(Debug)]
struct Lease {
    ttl_ms: u64,
    deadline_ms: u64,
    keys: BTreeSet<Key>,
}

impl LeaseTable {
    /// Grants a lease and returns its id; for id 0 that is the first free one of `choices`.
    pub(crate) fn grant(
        &mut self,
        id: u64,
        ttl_ms: u64,
        clock_ms: u64,
        mut choices: impl Iterator<Item = u64>,
    ) -> Result<u64, Refusal> {
        self.check_grant(id, ttl_ms)?;
        let mut free_id = || choices.find(|id| !self.contains(*id));
        let id = if id == 0 { free_id().expect("there are more ids than leases") } else { id };
        self.insert(id, ttl_ms, clock_ms.saturating_add(ttl_ms));
        Ok(id)
    }

    pub(crate) fn check_grant(&self, id: u64, ttl_ms: u64) -> Result<(), Refusal> {
        check_ttl(ttl_ms)?;
        if self.leases.contains_key(&id) {
            return Err(Refusal::LeaseExists { id });
        }
        if self.count() >= LEASES_MAX {
            return Err(Refusal::TooManyLeases { limit: LEASES_MAX });
        }
        Ok(())
    }

    /// Adds a lease without keys; the id must be free.
    pub(crate) fn insert(&mut self, id: u64, ttl_ms: u64, deadline_ms: u64) {
        self.hash += row_hash(id, ttl_ms, deadline_ms);
        self.deadlines.insert((deadline_ms, id));
        let replaced = self.leases.insert(id, Lease { ttl_ms, deadline_ms, keys: BTreeSet::new() });
        assert!(replaced.is_none(), "a lease is granted only under a free id");
    }

    /// Records who has granted a lease; `None` if it does not exist or has an owner already.
    pub(crate) fn set_owner(&mut self, id: u64, owner: LeaseOwner) -> Option<()> {
        (self.contains(id) && !self.owners.contains_key(&id)).then(|| {
            self.hash += owner_hash(id, &owner);
            self.by_user.entry(owner.user.clone()).or_default().insert(id);
            self.owners.insert(id, owner);
        })
    }

    pub(crate) fn owner(&self, id: u64) -> Option<&LeaseOwner> {
        self.owners.get(&id)
    }

    /// The number of leases that `user` has granted.
    pub(crate) fn count_of(&self, user: &str) -> u64 {
        self.by_user.get(user).map_or(0, |ids| ids.len() as u64)
    }

    /// The same for every user that has any.
    pub(crate) fn counts_by_user(&self) -> impl Iterator<Item = (&str, u64)> {
        self.by_user.iter().map(|(user, ids)| (&**user, ids.len() as u64))
    }

    /// The ids from `first` on, ascending: of all leases, or of those that `user` has granted.
    pub(crate) fn ids_from(
        &self,
        first: u64,
        user: Option<&str>,
    ) -> impl Iterator<Item = u64> + use<'_> {
        let all = user.is_none().then(|| self.leases.range(first..).map(|(id, _lease)| *id));
        let own =
            user.and_then(|user| self.by_user.get(user)).map(|ids| ids.range(first..).copied());
        all.into_iter().flatten().chain(own.into_iter().flatten())
    }

    /// Lets at most `count_max` leases of `user` expire now; returns their number.
    pub(crate) fn expire_of(&mut self, user: &str, clock_ms: u64, count_max: usize) -> u64 {
        let alive = self.ids_from(0, Some(user)).filter(|id| self.is_alive(*id, clock_ms));
        let ids: Vec<u64> = alive.take(count_max).collect();
        for id in &ids {
            self.set_deadline(*id, |_ttl_ms| clock_ms, clock_ms);
        }
        ids.len() as u64
    }

    /// The owners, by lease.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (u64, &LeaseOwner)> {
        self.owners.iter().map(|(id, owner)| (*id, owner))
    }

    /// Renews a lease that has not expired and returns its time to live.
    pub(crate) fn renew(&mut self, id: u64, clock_ms: u64) -> Option<u64> {
        self.set_deadline(id, |ttl_ms| clock_ms.saturating_add(ttl_ms), clock_ms)
    }

    /// Gives a lease that has not expired the deadline that follows from its time to live, and
    /// returns that time.
    fn set_deadline(
        &mut self,
        id: u64,
        deadline_of: impl FnOnce(u64) -> u64,
        clock_ms: u64,
    ) -> Option<u64> {
        let lease = self.leases.get_mut(&id).filter(|lease| lease.deadline_ms > clock_ms)?;
        let deadline_ms = deadline_of(lease.ttl_ms);
        if deadline_ms != lease.deadline_ms {
            self.hash -= row_hash(id, lease.ttl_ms, lease.deadline_ms);
            self.hash += row_hash(id, lease.ttl_ms, deadline_ms);
            self.deadlines.remove(&(lease.deadline_ms, id));
            self.deadlines.insert((deadline_ms, id));
            lease.deadline_ms = deadline_ms;
        }
        Some(lease.ttl_ms)
    }

    /// As [`Self::renew`], with another time to live from now on.
    pub(crate) fn extend(&mut self, id: u64, ttl_ms: u64, clock_ms: u64) -> Option<u64> {
        self.is_alive(id, clock_ms).then_some(())?;
        self.set_ttl(id, ttl_ms)?;
        self.renew(id, clock_ms)
    }

    /// Changes the granted time to live of a lease, but not its deadline; `None` if it does not
    /// exist.
    pub(crate) fn set_ttl(&mut self, id: u64, ttl_ms: u64) -> Option<()> {
        let lease = self.leases.get_mut(&id)?;
        self.hash -= row_hash(id, lease.ttl_ms, lease.deadline_ms);
        self.hash += row_hash(id, ttl_ms, lease.deadline_ms);
        lease.ttl_ms = ttl_ms;
        Some(())
    }

    /// Renews every lease, including expired ones.
    pub(crate) fn renew_all(&mut self, clock_ms: u64) {
        self.deadlines.clear();
        for (id, lease) in &mut self.leases {
            self.hash -= row_hash(*id, lease.ttl_ms, lease.deadline_ms);
            lease.deadline_ms = clock_ms.saturating_add(lease.ttl_ms);
            self.deadlines.insert((lease.deadline_ms, *id));
            self.hash += row_hash(*id, lease.ttl_ms, lease.deadline_ms);
        }
    }

    /// Removes a lease and returns its keys in order; `None` if it does not exist.
    pub(crate) fn remove(&mut self, id: u64) -> Option<BTreeSet<Key>> {
        let lease = self.leases.remove(&id)?;
        self.deadlines.remove(&(lease.deadline_ms, id));
        self.hash -= row_hash(id, lease.ttl_ms, lease.deadline_ms);
        if let Some(owner) = self.owners.remove(&id) {
            self.hash -= owner_hash(id, &owner);
            let ids = self.by_user.get_mut(&owner.user).expect("both maps have the same owners");
            ids.remove(&id);
            if ids.is_empty() {
                self.by_user.remove(&owner.user);
            }
        }
        for key in &lease.keys {
            self.locks.detach(key, id);
        }
        Some(lease.keys)
    }

    /// The expired lease with the earliest deadline, if there is one; ties go to the lowest id.
    pub(crate) fn first_due(&self, clock_ms: u64) -> Option<u64> {
        self.deadlines
            .first()
            .filter(|(deadline_ms, _)| *deadline_ms <= clock_ms)
            .map(|(_, id)| *id)
    }

    /// All expired leases, in the order of [`Self::first_due`].
    pub(crate) fn due(&self, clock_ms: u64) -> impl Iterator<Item = u64> {
        self.deadlines.range(..=(clock_ms, u64::MAX)).map(|(_, id)| *id)
    }

    /// The earliest deadline.
    pub(crate) fn first_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// Whether a lease exists and has not expired, so that keys may be attached to it.
    pub(crate) fn is_alive(&self, id: u64, clock_ms: u64) -> bool {
        self.leases.get(&id).is_some_and(|lease| lease.deadline_ms > clock_ms)
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.leases.contains_key(&id)
    }

    /// The granted time to live of a lease, and the number of its keys.
    pub(crate) fn ttl_and_keys(&self, id: u64) -> Option<(u64, usize)> {
        self.leases.get(&id).map(|lease| (lease.ttl_ms, lease.keys.len()))
    }

    /// The number of keys of a lease; 0 if it does not exist.
    pub(crate) fn key_count(&self, id: u64) -> usize {
        self.leases.get(&id).map_or(0, |lease| lease.keys.len())
    }

    /// The keys of a lease after `last`, or all of them, in order.
    pub(crate) fn keys_after(&self, id: u64, last: Option<&Key>) -> impl Iterator<Item = &Key> {
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        let keys = self.leases.get(&id).map(|lease| lease.keys.range((start, Bound::Unbounded)));
        keys.into_iter().flatten()
    }

    /// Moves a key from one lease to another; 0 stands for no lease.
    pub(crate) fn move_key(&mut self, key: Key, from: u64, to: u64) {
        if from == to {
            return;
        }
        if from != 0 {
            self.detach(&key, from);
        }
        if to != 0 {
            self.attach(key, to).expect("writes are refused when their lease does not exist");
        }
    }

    /// Attaches a key to a lease; `None` if the lease does not exist.
    pub(crate) fn attach(&mut self, key: Key, id: u64) -> Option<()> {
        let lease = self.leases.get_mut(&id)?;
        self.locks.attach(&key, id);
        lease.keys.insert(key);
        Some(())
    }

    /// Detaches a key from a lease, if the lease still exists.
    pub(crate) fn detach(&mut self, key: &Key, id: u64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.remove(key);
            self.locks.detach(key, id);
        }
    }

    pub(crate) fn remaining_ms(&self, id: u64, clock_ms: u64) -> Option<u64> {
        self.leases.get(&id).map(|lease| lease.deadline_ms.saturating_sub(clock_ms))
    }

    pub(crate) fn view(&self, id: u64, clock_ms: u64, keys_max: usize) -> Option<LeaseView> {
        let lease = self.leases.get(&id)?;
        Some(LeaseView {
            id,
            ttl_ms: lease.ttl_ms,
            remaining_ms: lease.deadline_ms.saturating_sub(clock_ms),
            user: self.owner(id).map(|owner| owner.user.to_string()),
            keys: lease.keys.iter().take(keys_max).map(Key::to_bytes).collect(),
        })
    }

    /// Id, time to live and deadline of every lease, by id.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.leases.iter().map(|(id, lease)| (*id, lease.ttl_ms, lease.deadline_ms))
    }

    pub(crate) fn count(&self) -> u64 {
        self.leases.len() as u64
    }

    pub(crate) const fn hash(&self) -> StateHash {
        self.hash
    }

    /// The hash, computed from the rows.
    pub(crate) fn computed_hash(&self) -> StateHash {
        let mut sum = StateHash::default();
        self.rows().for_each(|(id, ttl_ms, deadline_ms)| sum += row_hash(id, ttl_ms, deadline_ms));
        self.owners().for_each(|(id, owner)| sum += owner_hash(id, owner));
        sum
    }

    /// Frees a lease of a table that is being discarded; returns the number of rows freed.
    pub(crate) fn drop_last(&mut self) -> usize {
        self.owners.pop_last();
        self.leases.pop_last().map_or(0, |(_id, lease)| 1 + lease.keys.len())
    }

    /// Changes a lease without updating the hash, as a memory error would.
    #[cfg(test)]
    pub(crate) fn damage(&mut self, id: u64) {
        self.leases.get_mut(&id).expect("there is such a lease").ttl_ms ^= 1;
    }
}

fn row_hash(id: u64, ttl_ms: u64, deadline_ms: u64) -> StateHash {
    RowHasher::new(HashedRowKind::Lease).word(id).word(ttl_ms).word(deadline_ms).finish()
}

fn owner_hash(id: u64, LeaseOwner { user, auth_revision }: &LeaseOwner) -> StateHash {
    let mut row = RowHasher::new(HashedRowKind::LeaseOwner);
    row.word(id).word(*auth_revision).bytes(user.as_bytes()).finish()
}

/// The only replicated format in which ids have a checksum: the id of a user's lease ends with a
/// checksum of its other bits and the user's name. Nothing reads that checksum, but replicas of all
/// versions have to choose the same id.
pub(crate) const CHECKSUM_FORMAT: u64 = 6;

/// The bits of the checksum.
const CHECKSUM_MASK: u64 = (1 << 24) - 1;

/// Endless ids that follow from `seed`, for a lease of `user`: positive, of 63 bits, and the same on
/// every replica.
pub(crate) fn id_choices(seed: u64, user: Option<&str>) -> impl Iterator<Item = u64> {
    (0_u64..)
        .map(move |attempt| xxh3_64(&[seed.to_le_bytes(), attempt.to_le_bytes()].concat()) >> 1)
        .map(move |id| user.map_or(id, |user| with_checksum(id, user)))
        .filter(|id| *id != 0)
}

fn with_checksum(id: u64, user: &str) -> u64 {
    let high = id & !CHECKSUM_MASK;
    high | xxh3_64_with_seed(user.as_bytes(), high) & CHECKSUM_MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas of all versions have to choose the same.
    #[test]
    fn the_choice_is_fixed() {
        assert_eq!(
            [None, Some("ann")].map(|user| id_choices(7, user).next()),
            [Some(2_587_749_873_546_980_831), Some(2_587_749_873_553_886_315)]
        );
    }
}
