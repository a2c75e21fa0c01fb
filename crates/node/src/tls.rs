//! How a node uses TLS: the certificates for clients and peers, and the networks on which it dials.
//!
//! The configuration says which files and modes; `mainstay_tls` does the rest. A simulated node has
//! none of this.

use std::sync::Arc;

use mainstay_api::CertificateReport;
use mainstay_tls::{
    Acceptor, Certificate, Files, Protocol, ServerOptions, TlsError, TlsNet, peer_net,
};
use mainstay_world::{Net, World, whole_ms};

use crate::{config::Config, listeners::Listeners};

/// The answer to plain HTTP where TLS is required. The connection ends after it.
const TLS_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\
    content-type: application/problem+json\r\n\
    connection: close\r\n\r\n\
    {\"type\":\"about:blank\",\"title\":\"This port speaks TLS\",\"status\":400,\
    \"detail\":\"this port speaks TLS, and nothing was done; write https:// instead of http://\",\
    \"code\":\"tls_required\",\"took_effect\":\"no\"}";

/// The protocols for clients, by preference: gRPC needs HTTP/2.
const FOR_CLIENTS: &[Protocol] = &[Protocol::Http2, Protocol::Http1];

/// TLS of a node; the default is plain text.
#[derive(Clone, Default)]
pub(crate) struct NodeTls {
    client: Option<Acceptor>,
    peer: Option<Acceptor>,
    /// The network for dialling peers, if it is another one than for everything else.
    peer_net: Option<Arc<dyn Net>>,
}

impl NodeTls {
    /// Reads the certificates that `config` names. `net` is the network without TLS.
    pub(crate) fn open(config: &Config, net: &Arc<dyn Net>) -> Result<Self, TlsError> {
        let open = |options: &Option<ServerOptions>, protocols, answer| {
            let open = |options| Acceptor::open(options, protocols, answer);
            options.clone().map(open).transpose()
        };
        let security = &config.security;
        let dial_peers = |options: &ServerOptions| {
            peer_net(Arc::clone(net), options.files.clone(), options.mode)
        };
        Ok(Self {
            client: open(&security.client, FOR_CLIENTS, TLS_REQUIRED)?,
            peer: open(&security.peer, &[Protocol::Peer], b"")?,
            peer_net: security.peer.as_ref().map(dial_peers).transpose()?,
        })
    }

    /// The same sockets, with TLS where it is configured.
    pub(crate) fn wrap(&self, listeners: Listeners) -> Listeners {
        let wrap = |acceptor: &Option<Acceptor>, listener| match acceptor {
            Some(acceptor) => acceptor.wrap(listener),
            None => listener,
        };
        Listeners {
            client: wrap(&self.client, listeners.client),
            peer: wrap(&self.peer, listeners.peer),
        }
    }

    /// The world of consensus, which dials peers only.
    pub(crate) fn world_of_peers(&self, world: &World) -> World {
        let net = self.peer_net.as_ref().unwrap_or(&world.net);
        World { net: Arc::clone(net), ..world.clone() }
    }

    /// The scheme of the URLs of peers.
    pub(crate) fn peer_scheme(&self) -> &'static str {
        if self.peer_net.is_some() { "https" } else { "http" }
    }

    /// The certificates in use, by listener.
    pub(crate) fn certificates(&self) -> Vec<(&'static str, Certificate)> {
        let listeners = [("client", &self.client), ("peer", &self.peer)];
        let certificates = listeners
            .into_iter()
            .filter_map(|(listener, acceptor)| Some((listener, acceptor.as_ref()?.certificate()?)));
        certificates.collect()
    }
}

impl NodeTls {
    /// The certificates in use, as the API reports them.
    pub(crate) fn reports(&self) -> Vec<CertificateReport> {
        let report = |(listener, certificate): (&str, Certificate)| CertificateReport {
            listener: listener.to_owned(),
            name: certificate.name.map(|name| name.to_string()),
            expires_at_ms: whole_ms(certificate.not_after),
        };
        self.certificates().into_iter().map(report).collect()
    }
}

/// The network on which the node calls other nodes as a client, for example to join a cluster. It
/// dials `https` with the files for clients, or those for peers.
pub(crate) fn client_net(config: &Config, net: Arc<dyn Net>) -> Result<Arc<dyn Net>, TlsError> {
    let dials = config.birth.join_url().is_some_and(|url| url.starts_with("https://"))
        || config.sites.witness.iter().any(mainstay_client::Endpoint::is_secured);
    let options = [&config.security.client, &config.security.peer];
    let mut files = options.into_iter().flatten().map(|options| options.files.clone());
    let first = files.next();
    if first.is_none() && !dials {
        return Ok(net);
    }
    let first = first.unwrap_or_default();
    let authorities = first.authorities.clone().or_else(|| files.next()?.authorities);
    let files = Files { authorities, ..first };
    match TlsNet::new(Arc::clone(&net), files, Protocol::Http1) {
        Ok(net) => Ok(Arc::new(net)),
        // Only a node that joins or has a witness needs to trust another one.
        Err(TlsError::NoAuthorities) if !dials => Ok(net),
        Err(error) => Err(error),
    }
}
