//! Who has a watch open on this node, for operators.
//!
//! Dispatching changes does not use this list. Its length is bounded by the limit on open watches.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mainstay_kv::KeyRange;

use crate::auth::authorizer::Caller;

/// The client of an open watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watcher {
    /// Its user; empty without authentication.
    pub user: String,
    /// Its address.
    pub client: SocketAddr,
    /// The watched keys.
    pub range: KeyRange,
}

/// The clients of all open watches, oldest first.
#[derive(Clone, Default)]
pub(crate) struct WatcherRegistry(Arc<Mutex<BTreeMap<u64, Watcher>>>);

/// An entry of [`WatcherRegistry`], removed when dropped.
pub(crate) struct WatcherRegistration {
    watchers: WatcherRegistry,
    id: u64,
}

impl WatcherRegistry {
    pub(crate) fn add(
        &self,
        caller: &Caller,
        client: SocketAddr,
        range: &KeyRange,
    ) -> WatcherRegistration {
        let (user, _auth_revision) = caller.signature();
        let mut all = self.all();
        let id = all.last_key_value().map_or(0, |(last, _watcher)| last + 1);
        all.insert(id, Watcher { user, client, range: range.clone() });
        WatcherRegistration { watchers: self.clone(), id }
    }

    /// The first `limit` watchers of `key`, and their total number.
    pub(crate) fn of(&self, key: &[u8], limit: usize) -> (Vec<Watcher>, usize) {
        let all = self.all();
        let watching = all.values().filter(|watcher| watcher.range.contains(key));
        (watching.clone().take(limit).cloned().collect(), watching.count())
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, Watcher>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WatcherRegistration {
    fn drop(&mut self) {
        self.watchers.all().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watcher_is_listed_for_the_keys_of_its_range_until_it_ends() {
        let (watchers, client) =
            (WatcherRegistry::default(), SocketAddr::from(([127, 0, 0, 1], 7)));
        let add = |user, range| watchers.add(&Caller::for_tests(user, 1), client, &range);
        let first = |key: &[u8]| {
            let (registration, count) = watchers.of(key, 1);
            (registration.into_iter().map(|watcher| watcher.user).collect::<String>(), count)
        };
        let ann = add("ann", KeyRange::key("app/a".into()));
        let _bob = add("bob", KeyRange::prefix("app/".into()));
        assert_eq!(first(b"app/a"), ("ann".to_owned(), 2));
        assert_eq!(first(b"other"), (String::new(), 0));
        drop(ann);
        assert_eq!(first(b"app/a"), ("bob".to_owned(), 1));
    }
}
