//! Tells a holder that its key was deleted, which lets the next program hold although the lease
//! lives.

use bytes::Bytes;
use mainstay_kv_types::EventKind;
use mainstay_world::{sleep, spawn};
use tokio::sync::watch;

use crate::{
    client::Client,
    kv::{
        keys::GetRequest,
        watch::{WatchMessage, WatchRequest},
    },
};

/// The deletion of a key, which a task watches for until this is dropped.
#[derive(Debug)]
pub(super) struct KeyDeletion(watch::Receiver<bool>);

impl KeyDeletion {
    /// For the key that was created at `token`, and existed at `revision`.
    pub(super) fn watch(client: &Client, key: Bytes, token: u64, revision: u64) -> Self {
        let ((report, deletion), client) = (watch::channel(false), client.clone());
        spawn(async move {
            tokio::select! {
                biased;
                () = report.closed() => {}
                () = deleted(&client, key, token, revision) => drop(report.send(true)),
            }
        });
        Self(deletion)
    }

    pub(super) fn has_happened(&self) -> bool {
        *self.0.borrow()
    }

    pub(super) async fn happened(&self) {
        // It fails if the task has ended with its runtime, and then nothing is certain either.
        drop(self.0.clone().wait_for(|has_happened| *has_happened).await);
    }
}

async fn deleted(client: &Client, key: Bytes, token: u64, mut revision: u64) {
    loop {
        let request =
            WatchRequest { from_revision: Some(revision + 1), ..WatchRequest::key(key.clone()) };
        if let Ok(mut watch) = client.watch(request).await {
            while let Ok(message) = watch.next().await {
                if let WatchMessage::Change(change) = message
                    && change.events.iter().any(|event| event.kind == EventKind::Delete)
                {
                    return;
                }
            }
        }
        // The watch has a gap, as after a compaction, a restore or a failover.
        match client.get(GetRequest::new(key.clone())).await {
            Ok(read) if read.value.as_ref().is_some_and(|it| it.create_revision == token) => {
                revision = read.header.revision;
            }
            Ok(_gone) => return,
            Err(error) => tracing::debug!(%error, "the key of a lock was not read"),
        }
        sleep(client.options().backoff_max).await;
    }
}
