//! The client, its options, and the state shared by its clones.

use std::{fmt, sync::Arc, time::Duration};

use http::Request;
use mainstay_resilience::RetryBudget;
use mainstay_world::{Buggify, Instant, Net};

use crate::{
    credentials::Credentials, endpoint::Endpoint, endpoints::Endpoints, sabotage::Sabotage,
    session::Numbering,
};

/// A client of one cluster. Clones are cheap and share connections, known members, the session for
/// writes, and the retry budget.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
}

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
    /// The timeout of a single attempt, for requests that can be retried.
    pub attempt_timeout: Duration,
    /// The timeout for connecting.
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
    /// How long a watch may be disconnected before it fails.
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

/// The state shared by the clones of a client.
pub(crate) struct Shared {
    pub(crate) options: ClientOptions,
    credentials: Option<Credentials>,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) endpoints: Endpoints,
    pub(crate) retries: RetryBudget,
    /// A budget of their own for leases, which other calls cannot use up.
    pub(crate) urgent_retries: RetryBudget,
    pub(crate) sabotage: Sabotage,
    /// The origin of the time in `retries`.
    pub(crate) started: Instant,
    /// The session for writes without an origin; opened when first needed.
    pub(crate) numbering: tokio::sync::Mutex<Option<Numbering>>,
}

impl Shared {
    /// Adds the credentials, if there are any.
    pub(crate) fn sign<B>(&self, mut request: Request<B>) -> Request<B> {
        if let Some(credentials) = &self.credentials {
            credentials.sign(&mut request);
        }
        request
    }
}

impl Client {
    /// A client of the cluster at `options.endpoints`. It connects with the first call.
    ///
    /// # Panics
    /// If there is no endpoint, or `connections_max` is 0.
    #[must_use]
    pub fn new(net: Arc<dyn Net>, options: ClientOptions) -> Self {
        Self::simulated(net, options, Buggify::none())
    }

    /// As [`Client::new`], with the planted bugs of a simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn simulated(net: Arc<dyn Net>, options: ClientOptions, buggify: Buggify) -> Self {
        Self::of(net, options, None, Sabotage(buggify))
    }

    fn of(
        net: Arc<dyn Net>,
        options: ClientOptions,
        credentials: Option<Credentials>,
        sabotage: Sabotage,
    ) -> Self {
        assert!(options.connections_max > 0, "a client needs a connection");
        let now = Instant::now();
        Self {
            shared: Arc::new(Shared {
                endpoints: Endpoints::new(Arc::clone(&net), &options, sabotage.clone(), now),
                net,
                credentials,
                retries: RetryBudget::new(),
                urgent_retries: RetryBudget::new(),
                sabotage,
                started: now,
                numbering: tokio::sync::Mutex::default(),
                options,
            }),
        }
    }

    /// The options of the client.
    #[must_use]
    pub fn options(&self) -> &ClientOptions {
        &self.shared.options
    }

    /// The endpoints known at present: the configured and the discovered ones.
    #[must_use]
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.shared.endpoints.all()
    }

    /// The endpoint for a URL that a member published: with TLS if all configured endpoints have it.
    /// `None` if the URL is invalid or needs TLS and this client has none.
    #[must_use]
    pub fn endpoint_of(&self, url: &str) -> Option<Endpoint> {
        self.shared.endpoints.published(url)
    }

    /// A client for this node only, for requests about the node itself.
    #[must_use]
    pub fn only(&self, endpoint: Endpoint) -> Self {
        self.with_options(ClientOptions {
            endpoints: vec![endpoint],
            discover: false,
            ..self.shared.options.clone()
        })
    }

    /// Another client on the same network, with the same certificates, and as the same user.
    ///
    /// # Panics
    /// As [`Client::new`].
    #[must_use]
    pub fn with_options(&self, options: ClientOptions) -> Self {
        Self::of(
            Arc::clone(&self.shared.net),
            options,
            self.shared.credentials.clone(),
            self.shared.sabotage.clone(),
        )
    }

    /// Another client with the same options that logs in with `credentials`; `None` is for a cluster
    /// without authentication, or a client with a certificate.
    #[must_use]
    pub fn with_credentials(&self, credentials: Option<Credentials>) -> Self {
        Self::of(
            Arc::clone(&self.shared.net),
            self.options().clone(),
            credentials,
            self.shared.sabotage.clone(),
        )
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").field("options", self.options()).finish_non_exhaustive()
    }
}
