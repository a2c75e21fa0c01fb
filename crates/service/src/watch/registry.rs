//! The open watches of this node, for operators, and their sets, for what concerns all of them.
//!
//! Dispatching changes does not use these lists. Their length is bounded by the account of watches.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use mainstay_kv::KeyRange;
use parking_lot::Mutex;

use crate::{
    accounts::{Account, Resource},
    watch::{inbox::Inbox, selector::Selector},
};

/// The watches that are compared with a key before other tasks run.
const SLICE_WATCHES: usize = 8_192;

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

/// The heap that a watch takes in all maps together. Maps that grow at one end are little more than
/// half full.
pub(super) const WATCH_BYTES: usize = 288;

/// Who has opened watches; shared by those of a set.
#[derive(Debug)]
pub(crate) struct WatchClient {
    pub(crate) account: Arc<Account>,
    pub(crate) address: SocketAddr,
}

/// All open watches and sets, oldest first; cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct WatcherRegistry(Arc<Mutex<Registered>>);

#[derive(Default)]
struct Registered {
    watches: BTreeMap<u64, (Arc<WatchClient>, Arc<Selector>)>,
    sets: BTreeMap<u64, Arc<Inbox>>,
    last_number: u64,
}

/// What a watch counts for its client, as if it shared its keys with no other.
fn charged_bytes(selector: &Selector) -> u64 {
    (WATCH_BYTES + selector.bytes()) as u64
}

impl WatcherRegistry {
    /// Adds a watch; returns the number by which it is removed.
    pub(crate) fn add(&self, client: Arc<WatchClient>, selector: Arc<Selector>) -> u64 {
        client.account.add(Resource::Watches, 1);
        client.account.add(Resource::WatchBytes, charged_bytes(&selector));
        let mut all = self.0.lock();
        all.last_number += 1;
        let number = all.last_number;
        all.watches.insert(number, (client, selector));
        number
    }

    pub(crate) fn remove(&self, number: u64) {
        let Some((client, selector)) = self.0.lock().watches.remove(&number) else { return };
        client.account.subtract(Resource::Watches, 1);
        client.account.subtract(Resource::WatchBytes, charged_bytes(&selector));
    }

    /// The number of open watches.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().watches.len()
    }

    /// Adds a set; returns its inbox.
    pub(crate) fn add_set(&self) -> Arc<Inbox> {
        let mut all = self.0.lock();
        all.last_number += 1;
        let inbox = Arc::new(Inbox::new(all.last_number));
        all.sets.insert(inbox.set, Arc::clone(&inbox));
        inbox
    }

    pub(crate) fn remove_set(&self, inbox: &Inbox) {
        self.0.lock().sets.remove(&inbox.set);
    }

    /// The inboxes of all sets; the registry is not locked between two of them.
    pub(crate) fn inboxes(&self) -> impl Iterator<Item = Arc<Inbox>> + use<> {
        let (registry, mut next) = (self.clone(), 0);
        std::iter::from_fn(move || {
            let inbox = Arc::clone(registry.0.lock().sets.range(next..).next()?.1);
            next = inbox.set + 1;
            Some(inbox)
        })
    }

    /// The first `limit` watchers of `key`, and their total number.
    pub(crate) async fn of(&self, key: &[u8], limit: usize) -> (Vec<Watcher>, usize) {
        let (mut first, mut count, mut next) = (Vec::new(), 0, 0);
        loop {
            {
                let all = self.0.lock();
                let mut watches = all.watches.range(next..);
                for (_number, (client, selector)) in watches.by_ref().take(SLICE_WATCHES) {
                    let is_watching = selector.range.contains(key);
                    count += usize::from(is_watching);
                    if is_watching && first.len() < limit {
                        let user = if client.account.is_user() {
                            client.account.name.to_string()
                        } else {
                            String::new()
                        };
                        let range = selector.range.clone();
                        first.push(Watcher { user, client: client.address, range });
                    }
                }
                let Some((number, _watch)) = watches.next() else { return (first, count) };
                next = *number;
            }
            tokio::task::yield_now().await;
        }
    }
}
