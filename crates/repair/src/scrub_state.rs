//! What the scrub shares with the rest of the node: its options, its results, and the requests for a
//! pass at full speed. The passes themselves are in `running::scrub`.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use mainstay_replica::damage::Damage;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// The pace of the scrub in the background.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubOptions {
    /// The bytes that are read of each part in a second; 0 for no scrub in the background.
    pub bytes_per_second: u64,
    /// The shortest time between the beginnings of two passes over a part.
    pub interval: Duration,
}

impl Default for ScrubOptions {
    /// A pass over a GiB takes 512 s.
    fn default() -> Self {
        Self { bytes_per_second: 2 * 1024 * 1024, interval: Duration::from_secs(180) }
    }
}

/// A part of a node's state that is verified by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScrubPart {
    /// The store in memory.
    Memory,
    /// The newest snapshot.
    Snapshot,
    /// The log.
    Log,
    /// The vote, the record of the directory and the secret.
    SmallFiles,
    /// The cold values.
    Values,
}

impl ScrubPart {
    /// All parts.
    pub const ALL: &'static [Self] =
        &[Self::Memory, Self::Snapshot, Self::Log, Self::SmallFiles, Self::Values];

    /// The part in one word, which is also the [kind](Damage::kind) of its damage.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Snapshot => "snapshot",
            Self::Log => "log",
            Self::SmallFiles => "small_files",
            Self::Values => "values",
        }
    }
}

/// A complete pass that found no damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubPass {
    /// When it ended, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The bytes that it verified; 0 if the part is empty.
    pub bytes: u64,
    /// How long it took.
    pub took: Duration,
}

/// Why a pass has ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScrubFailure {
    /// It found damage, which is reported.
    #[error("{0}")]
    Damaged(Damage),
    /// Nothing is known about the rest of the part, for this reason.
    #[error("{0}")]
    Interrupted(String),
}

/// The result of one pass over each part.
pub type ScrubResults = Vec<(ScrubPart, Result<ScrubPass, ScrubFailure>)>;

/// The results and the requests of one node.
#[derive(Debug)]
pub(crate) struct ScrubState {
    verified: Mutex<BTreeMap<ScrubPart, ScrubPass>>,
    requests: mpsc::Sender<oneshot::Sender<ScrubResults>>,
    /// Whether the scrub runs, which it does once the node is in a cluster.
    pub(crate) is_running: AtomicBool,
}

/// The requests for a pass over all parts, each with the way to its caller.
pub(crate) type ScrubRequests = mpsc::Receiver<oneshot::Sender<ScrubResults>>;

impl ScrubState {
    /// Returns the state, and the receiver from which the scrub's task takes its requests.
    pub(crate) fn new() -> (Self, ScrubRequests) {
        let (requests, received) = mpsc::channel(1);
        let is_running = AtomicBool::new(false);
        (Self { verified: Mutex::default(), requests, is_running }, received)
    }

    /// Keeps `pass` as the last sound one over `part`.
    pub(crate) fn note_verified(&self, part: ScrubPart, pass: ScrubPass) {
        self.verified.lock().insert(part, pass);
    }

    /// The last sound pass over each part.
    pub(crate) fn verified(&self) -> BTreeMap<ScrubPart, ScrubPass> {
        self.verified.lock().clone()
    }

    /// Asks the scrub's task to verify all parts at full speed, and waits for the results; `None`
    /// if that task does not run.
    pub(crate) async fn request(&self) -> Option<ScrubResults> {
        if !self.is_running.load(Relaxed) {
            return None;
        }
        let (reply, results) = oneshot::channel();
        self.requests.send(reply).await.ok()?;
        results.await.ok()
    }
}
