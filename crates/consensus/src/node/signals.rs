//! State that the tasks of a node share, as values that can be awaited.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use mainstay_peer::{membership::StoredMembership, message::BootstrapPeer};
use mainstay_world::{self as world, Instant};
use tokio::sync::watch;

use crate::{status::known_leader::KnownLeader, write_trace::WriteRecorder};

/// The pause before a request without a leader is tried again, unless the leader changes sooner.
pub(super) const PAUSE: Duration = Duration::from_millis(25);

/// What prevents a node from taking part in a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Trouble {
    /// The reason, as a sentence.
    pub(crate) text: Arc<str>,
    /// The founders that it waits for, if that is the reason.
    pub(crate) missing_founders: Vec<BootstrapPeer>,
    /// The client URL of a founder that is in a cluster without it, if that is the reason.
    pub(crate) founder_in_cluster: Option<String>,
}

impl Trouble {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.into(), missing_founders: Vec::new(), founder_in_cluster: None }
    }
}

/// The senders; readers subscribe.
#[derive(Default)]
pub(crate) struct NodeWatchSenders {
    pub(crate) leadership: watch::Sender<KnownLeader>,
    pub(crate) membership: watch::Sender<Arc<StoredMembership>>,
    /// What prevents the node from taking part.
    pub(crate) trouble: watch::Sender<Option<Trouble>>,
    /// The client URLs of the other founders, if they are in a running cluster without this node.
    pub(crate) excluded_from_bootstrap: watch::Sender<Option<Vec<String>>>,
    /// The newest format that all founders know; 0 unless this process has heard them all.
    pub(crate) founders_format: watch::Sender<u64>,
    /// Set when the storage has failed for good, to the reason.
    pub(crate) storage_failure: watch::Sender<Option<String>>,
    /// Set when the node neither leads nor accepts leadership any more.
    pub(crate) leaving: watch::Sender<bool>,
    /// Whether the cluster removed this node.
    pub(crate) removal: watch::Sender<bool>,
    /// Set when the node accepts no new proposals and is about to end.
    pub(crate) stopping: watch::Sender<bool>,
    /// Set once the node has been seen in a cluster with a quorum.
    pub(crate) has_had_quorum: AtomicBool,
    /// Set when the node serves clients, and so its write gate has all its facts.
    pub(crate) is_serving: AtomicBool,
    /// Where the tasks note the stages of timed writes.
    pub(crate) recorder: Arc<WriteRecorder>,
}

/// Waits until leadership changes, but at most for a short pause. Returns whether the caller may
/// try again: `false` if `deadline` had already passed, or if the channel is closed.
pub(super) async fn pause_before_retry(
    leadership: &mut watch::Receiver<KnownLeader>,
    deadline: Instant,
) -> bool {
    let left = deadline.since(Instant::now());
    if left.is_zero() {
        return false;
    }
    tokio::select! {
        changed = leadership.changed() => changed.is_ok(),
        () = world::sleep(PAUSE.min(left)) => true,
    }
}
