//! The endpoints, timeouts and limits of a client.

use std::time::Duration;

use crate::endpoint::Endpoint;

/// The options of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOptions {
    /// The nodes, in order of preference; at least one. They are always kept.
    pub endpoints: Vec<Endpoint>,
    /// Whether to discover the members' client URLs with `GET /v1/cluster`, to follow membership
    /// changes and to send requests to the leader.
    pub discover: bool,
    /// The interval of discovery; a possible change triggers it earlier.
    pub refresh_interval: Duration,
    /// Whether writes without an origin are numbered in a session that the client opens
    /// automatically, so that they can be retried and take effect exactly once. Otherwise, such a
    /// write is never retried if it may have reached a node.
    pub sessions: bool,
    /// The timeout of a call, including all retries.
    pub timeout: Duration,
    /// The timeout of a single attempt, for requests that can be retried. It grows, up to eightfold,
    /// at an endpoint that responds slowly or has missed it. A write gets another second for
    /// every 64 KiB of its body.
    pub attempt_timeout: Duration,
    /// The timeout for connecting; it grows likewise.
    pub connect_timeout: Duration,
    /// How long a call keeps trying while no endpoint is reachable.
    pub unreachable_patience: Duration,
    /// The pause before the first retry; it doubles with each further one.
    pub backoff: Duration,
    /// The longest pause between two attempts.
    pub backoff_max: Duration,
    /// The maximum number of connections to one endpoint, not counting watches and four that are
    /// reserved for renewing and revoking leases.
    pub connections_max: usize,
    /// How long a watch may be disconnected before it fails, and how long an outage may last for a
    /// program that waits for a lock or an office.
    pub watch_patience: Duration,
    /// How long the connection of a watch may be silent before it is replaced; nodes are asked to
    /// report progress three times as often. From 300 ms to 30 minutes.
    pub watch_silence_max: Duration,
    /// The size limit in bytes of a watch message, which contains all events of one revision.
    pub watch_message_bytes_max: usize,
}

impl ClientOptions {
    /// The default options for these endpoints: a timeout of 5 seconds, with discovery and
    /// sessions.
    #[must_use]
    pub const fn new(endpoints: Vec<Endpoint>) -> Self {
        Self {
            endpoints,
            discover: true,
            refresh_interval: Duration::from_secs(30),
            sessions: true,
            timeout: Duration::from_secs(5),
            attempt_timeout: Duration::from_secs(2),
            connect_timeout: Duration::from_millis(500),
            unreachable_patience: Duration::from_secs(1),
            backoff: Duration::from_millis(20),
            backoff_max: Duration::from_millis(250),
            connections_max: 64,
            watch_patience: Duration::from_secs(60),
            watch_silence_max: Duration::from_secs(6),
            watch_message_bytes_max: 256 * 1024 * 1024,
        }
    }
}
