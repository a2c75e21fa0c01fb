//! A copy of the keys with a prefix, which a watch keeps up to date: for discovery and
//! configuration.
//!
//! It is always the state at one revision. After a gap, as by a compaction or a failover, the whole
//! state is read again and replaces it at once.

use std::collections::BTreeMap;

use bytes::Bytes;
use mainstay_kv_types::{EventKind, RevisionChanges, query::KeyValue};
use mainstay_world::{sleep, spawn};
use tokio::sync::watch;

use crate::{
    client::Client,
    kv::watch::{Watch, WatchError, WatchMessage, WatchRequest},
};

/// The keys with a prefix, kept up to date until this and its clones are dropped.
#[derive(Debug, Clone)]
pub struct PrefixCache(watch::Receiver<CacheState>);

#[derive(Debug, Default)]
struct CacheState {
    pairs: BTreeMap<Bytes, KeyValue>,
    revision: u64,
    is_current: bool,
}

impl Client {
    /// Reads the keys with `prefix`, and keeps that copy up to date.
    ///
    /// # Errors
    /// [`WatchError`] if they cannot be read. Later failures only make the cache
    /// [not current](PrefixCache::is_current) until they are over.
    pub async fn cache(&self, prefix: impl Into<Bytes>) -> Result<PrefixCache, WatchError> {
        let request = WatchRequest::prefix(prefix);
        let (mut watch, mut state) =
            (self.watch_with_state(request.clone()), CacheState::default());
        if let WatchMessage::Change(present) = watch.next().await? {
            state.apply(present);
        }
        let ((publisher, cache), client) = (watch::channel(state), self.clone());
        spawn(async move {
            tokio::select! {
                biased;
                () = publisher.closed() => {}
                () = follow(&client, request, watch, &publisher) => {}
            }
        });
        Ok(PrefixCache(cache))
    }
}

impl PrefixCache {
    /// The pair of a key, if it exists.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<KeyValue> {
        self.0.borrow().pairs.get(key.as_ref()).cloned()
    }

    /// All pairs at one revision, by key.
    #[must_use]
    pub fn pairs(&self) -> Vec<KeyValue> {
        self.0.borrow().pairs.values().cloned().collect()
    }

    /// The revision up to which it has all changes.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.borrow().revision
    }

    /// Whether its watch runs. If not, it has the last state that it knew. A node that is cut off
    /// or hangs takes some seconds to notice.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.0.borrow().is_current
    }

    /// Waits until the keys or [`Self::is_current`] have changed since the last call.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl CacheState {
    fn apply(&mut self, change: RevisionChanges) {
        for event in change.events {
            match event.kind {
                EventKind::Put => self.pairs.insert(event.pair.key.clone(), event.pair),
                EventKind::Delete => self.pairs.remove(&event.pair.key),
            };
        }
        (self.revision, self.is_current) = (change.revision, true);
    }
}

/// Applies the messages of `watch`, and replaces it whenever it ends.
async fn follow(
    client: &Client,
    request: WatchRequest,
    mut watch: Watch,
    publisher: &watch::Sender<CacheState>,
) {
    let mut awaits_state = false;
    loop {
        let step = watch.step().await;
        let is_current = !awaits_state && step.is_ok() && watch.is_connected();
        publisher
            .send_if_modified(|it| std::mem::replace(&mut it.is_current, is_current) != is_current);
        match step {
            Ok(Some(WatchMessage::Change(change))) => publisher.send_modify(|state| {
                if std::mem::take(&mut awaits_state) {
                    state.pairs.clear();
                }
                state.apply(change);
            }),
            Ok(Some(WatchMessage::Progress { revision })) => {
                publisher.send_if_modified(|state| {
                    state.revision = state.revision.max(revision);
                    false
                });
            }
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(%error, "a cache reads its keys again");
                sleep(client.options().backoff_max).await;
                (watch, awaits_state) = (client.watch_with_state(request.clone()), true);
            }
        }
    }
}
