//! Reads a queue with etcd's recipe, for nodes of a release without the routes for locks.
//!
//! It reads all keys at every turn, and lets only the first one hold, whatever its limit.

use std::time::Duration;

use mainstay_api::ErrorCode;
use mainstay_kv::{lock_key, query::KeyValue};
use mainstay_world::timeout;

use crate::{
    client::Client,
    error::{CallError, Failure},
    kv::{
        keys::PageRequest,
        watch::{WatchMessage, WatchRequest},
    },
    recipes::wait_queue::QueueError,
};

/// Whether no route of an older node serves the lock.
pub(crate) fn lacks_route(error: &CallError) -> bool {
    error.has_code(ErrorCode::UnknownRoute) || matches!(error.failure, Failure::Unsendable { .. })
}

/// The revision at which `token` is first. If it is not, this returns `None` when the key before it
/// changes, or after `wait`.
pub(super) async fn look(
    client: &Client,
    name: &[u8],
    token: u64,
    wait: Duration,
) -> Result<Option<u64>, QueueError> {
    let (mut keys, revision) = read(client, name, true).await?;
    let own = keys.iter().position(|pair| pair.create_revision == token).ok_or(QueueError::Lost)?;
    let Some(before) = own.checked_sub(1) else { return Ok(Some(revision)) };
    let request = WatchRequest::key(keys.swap_remove(before).key);
    let mut watch =
        client.watch(WatchRequest { from_revision: Some(revision + 1), ..request }).await?;
    let changed = async { while let Ok(WatchMessage::Progress { .. }) = watch.next().await {} };
    let _read_again_anyway = timeout(wait, changed).await;
    Ok(None)
}

/// The keys of the queue `name`, the oldest first, and the revision at which they were read.
pub(crate) async fn read(
    client: &Client,
    name: &[u8],
    keys_only: bool,
) -> Result<(Vec<KeyValue>, u64), CallError> {
    let request =
        PageRequest { prefix: lock_key::prefix(name), keys_only, ..PageRequest::default() };
    let (mut pages, mut pairs, mut revision) = (client.pages(request), Vec::new(), 0);
    while let Some(page) = pages.next().await? {
        revision = page.revision;
        pairs.extend(page.pairs);
    }
    pairs.sort_by_key(|pair| pair.create_revision);
    Ok((pairs, revision))
}
