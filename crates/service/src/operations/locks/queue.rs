//! The queue of one lock, and the rule that says who holds it. No I/O.
//!
//! Each key has a limit: the most holders that its owner allows. A key holds the lock if the number
//! of keys ahead of it is below its own limit and below the limit of each of those keys. Only the
//! keys of semaphores have a limit above 1, so a client with etcd's recipe always holds alone. No
//! key is ever inserted ahead of another, so a key that holds keeps holding until it is deleted.
//!
//! A *plain* key is one without a lease. It never holds, and blocks all keys behind it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mainstay_kv::{EventKind, KeyValue, RangeQuery, Store};

use crate::operations::locks::request::{KEYS_MAX, LockError, LockName};

/// The heap that a key takes in the maps of a queue, besides its bytes.
const ENTRY_BYTES: usize = 256;

/// A key in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    /// The revision that created the key.
    pub(crate) token: u64,
    pub(crate) mod_revision: u64,
    /// 0 for a plain key.
    pub(crate) lease: u64,
    /// The most holders that the key's owner allows.
    pub(crate) limit: u32,
}

/// Orders the keys of a queue: by token, and by key among those that one transaction created.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    token: u64,
    key: Bytes,
}

impl Position {
    /// The lower bound of all positions that have `token`.
    const fn first_with(token: u64) -> Self {
        Self { token, key: Bytes::new() }
    }
}

/// The keys below the name of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Queue {
    name: LockName,
    entries: BTreeMap<Position, Entry>,
    /// The token of each key in `entries`.
    tokens: BTreeMap<Bytes, u64>,
    /// The entries without a lease.
    plain: BTreeSet<Position>,
    bytes: usize,
}

impl Queue {
    pub(crate) const fn empty(name: LockName) -> Self {
        Self {
            name,
            entries: BTreeMap::new(),
            tokens: BTreeMap::new(),
            plain: BTreeSet::new(),
            bytes: 0,
        }
    }

    /// Reads the current queue of the lock `name` from `store`. Fails if it has more than
    /// [`KEYS_MAX`] keys.
    pub(crate) fn load(store: &Store, name: LockName) -> Result<Self, LockError> {
        let query =
            RangeQuery { limit: KEYS_MAX, keys_only: true, ..RangeQuery::new(name.range()) };
        let page = store.stored_page(&query).ok().filter(|page| !page.more);
        let mut queue = Self::empty(name);
        for pair in page.ok_or(LockError::TooManyKeys)?.pairs {
            queue.apply(EventKind::Put, &pair.without_value);
        }
        Ok(queue)
    }

    /// Updates the queue for a put or a deletion of a key in the lock's range. A key's token is the
    /// revision that created it, and determines its position. If the event removes the key from the
    /// queue, this returns the token that it had.
    pub(crate) fn apply(&mut self, kind: EventKind, pair: &KeyValue) -> Option<u64> {
        let KeyValue { key, create_revision: token, mod_revision, lease, .. } = pair.clone();
        // Any old entry is removed first. A put inserts it again below, with its new attributes.
        let old_token = self.tokens.remove(&key);
        if let Some(token) = old_token {
            let position = Position { token, key: key.clone() };
            self.entries.remove(&position).expect("each key with a token has an entry");
            self.plain.remove(&position);
            self.bytes -= ENTRY_BYTES + key.len();
        }
        if kind == EventKind::Delete {
            return old_token;
        }
        let is_plain = lease == 0;
        let position = Position { token, key: key.clone() };
        if is_plain {
            self.plain.insert(position.clone());
        }
        let limit = if is_plain { 1 } else { self.name.limit_of(&key) };
        self.bytes += ENTRY_BYTES + key.len();
        self.tokens.insert(key.clone(), token);
        self.entries.insert(position, Entry { key, token, mod_revision, lease, limit });
        assert_eq!(self.entries.len(), self.tokens.len(), "a key is in the queue only once");
        None
    }

    pub(crate) const fn name(&self) -> &LockName {
        &self.name
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The approximate heap memory of the queue, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.tokens.contains_key(key)
    }

    /// The entry that has `token` and a lease, whether it holds the lock or waits.
    pub(crate) fn entry(&self, token: u64) -> Option<&Entry> {
        let from_token = self.entries.range(Position::first_with(token)..);
        let entries = from_token.map(|(_position, entry)| entry);
        entries.take_while(|entry| entry.token == token).find(|entry| entry.lease != 0)
    }

    /// Whether `token` belongs to a key in the queue that has no lease.
    pub(crate) fn is_plain(&self, token: u64) -> bool {
        let first = self.plain.range(Position::first_with(token)..).next();
        first.is_some_and(|position| position.token == token)
    }

    /// The keys that hold the lock, oldest first. Each key has a limit on the number of holders,
    /// which is above 1 only for a semaphore. The holders are the longest prefix of the queue in
    /// which every key has a lease and no key's limit is exceeded.
    pub(crate) fn holders(&self) -> impl Iterator<Item = &Entry> {
        let mut lowest_limit = u32::MAX;
        self.entries.values().zip(0..).map_while(move |(entry, keys_ahead)| {
            lowest_limit = lowest_limit.min(entry.limit);
            (keys_ahead < lowest_limit && entry.lease != 0).then_some(entry)
        })
    }

    pub(crate) fn holds(&self, token: u64) -> bool {
        self.holders().any(|holder| holder.token == token)
    }

    /// Whether a new key that allows `limit` holders would get the lock immediately. Its own limit
    /// and that of every key in the queue must allow one more holder.
    pub(crate) fn has_room(&self, limit: u32) -> bool {
        let allows_one_more = |limit: u32| self.len() < limit as usize;
        allows_one_more(limit) && self.entries.values().all(|entry| allows_one_more(entry.limit))
    }

    /// The most holders that the oldest holder allows; `None` if nobody holds the lock.
    pub(crate) fn limit(&self) -> Option<u32> {
        self.holders().next().map(|holder| holder.limit)
    }

    /// The number of keys with a lease that do not hold.
    pub(crate) fn waiting(&self) -> usize {
        self.len() - self.plain.len() - self.holders().count()
    }

    /// The oldest key without a lease.
    pub(crate) fn plain_key(&self) -> Option<&Bytes> {
        self.plain.first().map(|position| &position.key)
    }

    /// Checks that it makes sense to wait at the queue position `token`. Fails if a key without a
    /// lease is ahead of it, since that key never expires. Also fails if the caller's `limit` on
    /// the number of holders differs from the limit that the current holders use.
    pub(crate) fn check_waiter(&self, token: u64, limit: Option<u32>) -> Result<(), LockError> {
        if let Some(blocker) = self.plain.first().filter(|plain| plain.token < token) {
            return Err(LockError::Blocked { key: blocker.key.clone() });
        }
        match (limit, self.limit()) {
            (Some(wanted), Some(limit)) if wanted != limit => {
                Err(LockError::LimitDiffers { wanted, limit })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(key: &'static str, token: u64, lease: u64) -> KeyValue {
        let (key, value) = (Bytes::from(key), Bytes::new());
        KeyValue { key, value, create_revision: token, mod_revision: token, version: 1, lease }
    }

    /// The queue `q` with these keys, whose tokens count from 1; `q/plain` has no lease.
    fn queue(keys: &[&'static str]) -> Queue {
        let mut queue = Queue::empty(Bytes::from("q").into());
        for (key, token) in keys.iter().zip(1..) {
            queue.apply(EventKind::Put, &pair(key, token, u64::from(!key.ends_with("/plain"))));
        }
        queue
    }

    fn holders(queue: &Queue) -> Vec<u64> {
        queue.holders().map(|holder| holder.token).collect()
    }

    #[test]
    fn no_holder_has_more_company_than_it_allows() {
        for (keys, holding, has_room_for_3) in [
            (&[][..], &[][..], true),
            (&["q/b", "q/a"], &[1], false),
            (&["q/limit=3/b", "q/limit=3/a"], &[1, 2], true),
            (&["q/limit=2/c", "q/limit=2/b", "q/limit=2/a"], &[1, 2], false),
            (&["q/a", "q/limit=3/b"], &[1], false),
            (&["q/limit=3/a", "q/b", "q/limit=3/c"], &[1], false),
            (&["q/limit=2/a", "q/limit=3/b", "q/limit=3/c"], &[1, 2], false),
            (&["q/nested/limit=3/a", "q/limit=3/b"], &[1], false),
            (&["q//limit=3/a", "q/limit=3/b"], &[1], false),
            (&["q/plain", "q/a"], &[], false),
            (&["q/a", "q/plain"], &[1], false),
        ] {
            let queue = queue(keys);
            assert_eq!(
                (&holders(&queue)[..], queue.has_room(3)),
                (holding, has_room_for_3),
                "{keys:?}"
            );
        }
    }

    #[test]
    fn a_rewritten_key_keeps_its_place_and_a_deleted_one_hands_over() {
        let mut queue = queue(&["q/c", "q/b", "q/a"]);
        let rewritten = KeyValue { mod_revision: 9, ..pair("q/b", 2, 1) };
        assert_eq!(queue.apply(EventKind::Put, &rewritten), None);
        assert_eq!(queue.apply(EventKind::Delete, &pair("q/c", 0, 0)), Some(1));
        assert_eq!((holders(&queue), queue.waiting()), (vec![2], 1));
        assert_eq!(queue.entry(2).map(|entry| entry.mod_revision), Some(9));
        for key in ["q/a", "q/b"] {
            queue.apply(EventKind::Delete, &pair(key, 0, 0));
        }
        assert_eq!(queue, self::queue(&[]));
    }

    #[test]
    fn a_plain_key_blocks_only_later_keys_and_a_limit_must_be_that_of_the_holders() {
        let queue = queue(&["q/limit=2/a", "q/b", "q/plain", "q/c"]);
        assert_eq!(queue.check_waiter(2, None), Ok(()));
        assert_eq!(queue.check_waiter(4, None), Err(LockError::Blocked { key: "q/plain".into() }));
        let differs = LockError::LimitDiffers { wanted: 1, limit: 2 };
        assert_eq!(queue.check_waiter(2, Some(1)), Err(differs));
    }
}
