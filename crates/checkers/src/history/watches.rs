//! The recorded watches: their ranges, and every message as received.

use bytes::Bytes;

/// A watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watcher {
    /// Its number.
    pub watcher: u32,
    /// The prefix of the watched keys.
    pub prefix: Bytes,
    /// The first requested revision; at least 1.
    pub from_revision: u64,
}

/// A message of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedWatchMessage {
    /// The watch; see [`History::watch_opened`](super::History::watch_opened).
    pub watcher: u32,
    /// The node that sent it.
    pub node: u32,
    /// The time of arrival in microseconds.
    pub at_us: u64,
    /// On the first message of a new connection: the first requested revision.
    pub resumed_from: Option<u64>,
    /// The content.
    pub message: WatchMessage,
}

/// The content of a watch message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchMessage {
    /// All changes of one revision within the watched range.
    Changed {
        /// The revision.
        revision: u64,
        /// The changes, in order.
        events: Vec<WatchEvent>,
    },
    /// All changes up to this revision have been sent.
    Progress {
        /// The revision.
        revision: u64,
    },
    /// The revisions below this one are compacted. The watch continues from it.
    Compacted {
        /// The compaction revision.
        compact_revision: u64,
    },
}

/// A message on a watch stream of the etcd API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedStreamMessage {
    /// The number of the stream. Each connection has its own.
    pub stream: u32,
    /// The watcher id; `None` if the message concerns the whole stream.
    pub watch_id: Option<i64>,
    /// The node that sent it.
    pub node: u32,
    /// The time of arrival in microseconds.
    pub at_us: u64,
    /// The revision in the header.
    pub header_revision: u64,
    /// The content.
    pub message: EtcdWatchMessage,
}

/// The content of a message on a watch stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EtcdWatchMessage {
    /// The watcher was created.
    Created {
        /// The requested start revision; 0 for the next one.
        from_revision: u64,
    },
    /// Changes of keys.
    Events(Vec<EtcdWatchEvent>),
    /// A progress notification.
    Progress,
    /// The watcher was cancelled because its next revision is compacted.
    Compacted {
        /// The compaction revision.
        compact_revision: u64,
    },
    /// The watcher was cancelled or could not be created.
    Cancelled,
}

/// A watch event of the etcd API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdWatchEvent {
    /// The new key-value pair; without a value for a deletion.
    pub pair: WatchedKeyValue,
    /// Whether the key was deleted.
    pub deleted: bool,
    /// The previous key-value pair, if the event contains one.
    pub previous: Option<WatchedKeyValue>,
}

/// A key-value pair with its revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedKeyValue {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The revision that created it; 0 for a deletion.
    pub create_revision: u64,
    /// The mod revision.
    pub mod_revision: u64,
    /// The number of writes since its creation; 0 for a deletion.
    pub version: u64,
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchEvent {
    /// The key.
    pub key: Bytes,
    /// The new value; `None` if the key was deleted.
    pub value: Option<Bytes>,
}
