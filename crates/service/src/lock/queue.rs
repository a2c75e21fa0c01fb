//! The queue of one lock, and the rule that says who holds it. No I/O.
//!
//! A key holds if fewer keys are ahead of it than its own limit and that of each of them allow. Any
//! key that is not named as that of a semaphore has the limit 1, so a client with etcd's recipe is
//! always alone. Keys ahead can only go, so a key that holds does so until it is deleted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mainstay_kv::{EventKind, KeyValue, RangeQuery, Store};

use crate::lock::{LockError, LockName};

/// The most keys below the name of a lock.
pub(crate) const KEYS_MAX: u64 = 100_000;

/// The heap that a key takes in the maps of a queue, besides its bytes.
const ENTRY_BYTES: usize = 256;

/// A key in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) token: u64,
    pub(crate) mod_revision: u64,
    pub(crate) lease: u64,
    pub(crate) limit: u32,
}

/// The keys below the name of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Queue {
    name: LockName,
    /// By token, and by key among those that one transaction created.
    entries: BTreeMap<(u64, Bytes), Entry>,
    tokens: BTreeMap<Bytes, u64>,
    /// The entries without a lease.
    plain: BTreeSet<(u64, Bytes)>,
    bytes: usize,
}

impl Queue {
    pub(crate) fn empty(name: LockName) -> Self {
        let (entries, tokens, plain) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        Self { name, entries, tokens, plain, bytes: 0 }
    }

    /// The present queue `name`.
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

    /// Applies a change of a key below the name; returns the token of a key that it removes.
    pub(crate) fn apply(&mut self, kind: EventKind, pair: &KeyValue) -> Option<u64> {
        let KeyValue { key, create_revision: token, mod_revision, lease, .. } = pair.clone();
        let replaced = self.tokens.remove(&key);
        if let Some(token) = replaced {
            self.entries.remove(&(token, key.clone()));
            self.plain.remove(&(token, key.clone()));
            self.bytes -= ENTRY_BYTES + key.len();
        }
        if kind == EventKind::Delete || lease == 0 && !self.name.is_blocked_by(&key) {
            return replaced;
        }
        let limit = if lease == 0 { 1 } else { self.name.limit_of(&key) };
        if lease == 0 {
            self.plain.insert((token, key.clone()));
        }
        self.bytes += ENTRY_BYTES + key.len();
        self.tokens.insert(key.clone(), token);
        self.entries.insert((token, key.clone()), Entry { key, token, mod_revision, lease, limit });
        None
    }

    pub(crate) const fn name(&self) -> &LockName {
        &self.name
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The heap that it takes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.tokens.contains_key(key)
    }

    /// The key with a lease that has this token.
    pub(crate) fn entry(&self, token: u64) -> Option<&Entry> {
        let from_token = self.entries.range((token, Bytes::new())..).map(|(_order, entry)| entry);
        from_token.take_while(|entry| entry.token == token).find(|entry| entry.lease != 0)
    }

    /// Whether a key without a lease was created at `revision`.
    pub(crate) fn is_plain(&self, revision: u64) -> bool {
        self.plain.range((revision, Bytes::new())..).next().is_some_and(|first| first.0 == revision)
    }

    /// The holders, the oldest first.
    pub(crate) fn holders(&self) -> impl Iterator<Item = &Entry> {
        let mut limit = u32::MAX;
        self.entries.values().zip(0..).map_while(move |(entry, ahead)| {
            limit = limit.min(entry.limit);
            (ahead < limit && entry.lease != 0).then_some(entry)
        })
    }

    pub(crate) fn holds(&self, token: u64) -> bool {
        self.holders().any(|holder| holder.token == token)
    }

    /// Whether a new key with `limit` would hold at once.
    pub(crate) fn has_room(&self, limit: u32) -> bool {
        let allows = |limit: u32| self.len() < limit as usize;
        allows(limit) && self.entries.values().all(|entry| allows(entry.limit))
    }

    /// The limit of the first holder.
    pub(crate) fn limit(&self) -> Option<u32> {
        self.holders().next().map(|holder| holder.limit)
    }

    /// The number of keys with a lease that do not hold.
    pub(crate) fn waiting(&self) -> usize {
        self.len() - self.plain.len() - self.holders().count()
    }

    /// The oldest key without a lease.
    pub(crate) fn plain_key(&self) -> Option<&Bytes> {
        self.plain.first().map(|(_token, key)| key)
    }

    /// Refuses a caller with `token` that would wait for ever, or has another `limit` than the holders.
    pub(crate) fn check_waiter(&self, token: u64, limit: Option<u32>) -> Result<(), LockError> {
        if let Some((_token, key)) = self.plain.first().filter(|(ahead, _key)| *ahead < token) {
            return Err(LockError::Blocked { key: key.clone() });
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
        queue_of(Bytes::from("q").into(), keys)
    }

    fn queue_of(name: LockName, keys: &[&'static str]) -> Queue {
        let mut queue = Queue::empty(name);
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
    fn a_name_with_an_optional_slash_shares_the_queue_of_both_spellings() {
        for (keys, holding) in [
            (&["q/a", "q//b"][..], &[1][..]),
            (&["q//a", "q/b"], &[1]),
            (&["q/limit=2/a", "q//limit=2/b", "q//limit=2/c"], &[1, 2]),
            (&["q/plain", "q//a"], &[2]),
            (&["q//plain", "q//a"], &[]),
        ] {
            let queue = queue_of(LockName::with_optional_slash("q/".into()), keys);
            assert_eq!(holders(&queue), holding, "{keys:?}");
        }
        assert_eq!(holders(&queue(&["q//limit=2/a", "q/limit=2/b", "q/limit=2/c"])), [1, 2]);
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
