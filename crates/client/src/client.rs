//! The client, and the state shared by its clones.

use std::{fmt, sync::Arc};

use mainstay_resilience::RetryBudget;
use mainstay_world::{Buggify, Instant, Net};

use crate::{
    credentials::Credentials, endpoint::Endpoint, options::ClientOptions,
    transport::endpoint_pool::EndpointPool, write_origin::OwnSessions,
};

/// A client of one cluster. Clones are cheap and share connections, known members, the session for
/// writes, and the retry budget.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<ClientState>,
    /// The header `Mainstay-If-Lock` of its writes.
    pub(crate) if_lock: Option<http::HeaderValue>,
    /// Whether its changes may have an empty prefix.
    pub(crate) is_forced: bool,
    /// Whether puts, deletions and transactions are only checked.
    pub(crate) is_dry_run: bool,
    /// Whether concurrent calls share requests.
    pub(crate) sends_batches: bool,
}

/// The state shared by the clones of a client.
pub(crate) struct ClientState {
    pub(crate) options: ClientOptions,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) endpoints: EndpointPool,
    pub(crate) retries: RetryBudget,
    /// A separate retry budget for leases, which other calls cannot use up.
    pub(crate) urgent_retries: RetryBudget,
    pub(crate) buggify: Buggify,
    /// The origin of the time in `retries`.
    pub(crate) started: Instant,
    /// The sessions for writes without an origin; opened when first needed.
    pub(crate) sessions: OwnSessions,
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
        Self::of(net, options, None, buggify)
    }

    fn of(
        net: Arc<dyn Net>,
        options: ClientOptions,
        credentials: Option<Credentials>,
        buggify: Buggify,
    ) -> Self {
        assert!(options.connections_max > 0, "a client needs a connection");
        let now = Instant::now();
        Self {
            shared: Arc::new(ClientState {
                endpoints: EndpointPool::new(Arc::clone(&net), &options, buggify.clone(), now),
                net,
                credentials,
                retries: RetryBudget::new(),
                urgent_retries: RetryBudget::new(),
                buggify,
                started: now,
                sessions: OwnSessions::default(),
                options,
            }),
            if_lock: None,
            is_forced: false,
            is_dry_run: false,
            sends_batches: true,
        }
    }

    /// The options of the client.
    #[must_use]
    pub fn options(&self) -> &ClientOptions {
        &self.shared.options
    }

    /// The user that the client logs in as.
    #[must_use]
    pub fn credentials(&self) -> Option<&Credentials> {
        self.shared.credentials.as_ref()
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
        self.with(options, self.shared.credentials.clone())
    }

    /// Another client with the same options that logs in with `credentials`; `None` is for a cluster
    /// without authentication, or a client with a certificate.
    #[must_use]
    pub fn with_credentials(&self, credentials: Option<Credentials>) -> Self {
        self.with(self.options().clone(), credentials)
    }

    /// The same client, in whose transactions, grants and restores of keys an empty prefix stands for
    /// all keys. Otherwise a node rejects such a change, because the prefix may be empty by mistake.
    #[must_use]
    pub fn forced(&self) -> Self {
        Self { is_forced: true, ..self.clone() }
    }

    /// A clone whose puts, deletions and transactions are checked and answered, but change nothing.
    /// Its other calls take effect.
    #[doc(hidden)]
    #[must_use]
    pub fn with_dry_writes(&self) -> Self {
        Self { is_dry_run: true, ..self.clone() }
    }

    /// A clone whose concurrent calls share requests, as by default, or do not. Commands and nodes
    /// switch that off, because they also call nodes of 0.1.4 during an upgrade.
    #[doc(hidden)]
    #[must_use]
    pub fn with_batches(&self, sends_batches: bool) -> Self {
        Self { sends_batches, ..self.clone() }
    }

    /// Another client on the same network, whose writes have the same guard.
    fn with(&self, options: ClientOptions, credentials: Option<Credentials>) -> Self {
        let (net, buggify) = (Arc::clone(&self.shared.net), self.shared.buggify.clone());
        Self {
            if_lock: self.if_lock.clone(),
            is_forced: self.is_forced,
            is_dry_run: self.is_dry_run,
            sends_batches: self.sends_batches,
            ..Self::of(net, options, credentials, buggify)
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Client").field("options", self.options()).finish_non_exhaustive()
    }
}
