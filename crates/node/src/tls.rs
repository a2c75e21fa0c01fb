//! How a node uses TLS: the certificates for clients and peers, and the networks on which it dials.
//!
//! The configuration says which files and modes; `mainstay_tls` does the rest. A simulated node has
//! none of this.

use std::sync::Arc;

use mainstay_api::CertificateReport;
use mainstay_tls::{
    Acceptor, Certificate, Dialling, Files, PeerNet, Protocol, ServerOptions, TlsError, TlsNet,
    common_authority,
};
use mainstay_world::{Net, World, whole_ms, with_causes};
use tracing::warn;

use crate::config::{Config, Security};

/// The response to plain HTTP where TLS is required. The connection ends after it.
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
    pub(crate) client: Option<Acceptor>,
    pub(crate) peer: Option<Acceptor>,
    /// The certificates of `client` without HTTP/2, which the listener for probes does not speak.
    pub(crate) probes: Option<Acceptor>,
    /// The network for dialling peers, if it is another one than for everything else.
    peer_net: Option<Arc<PeerNet>>,
}

impl NodeTls {
    /// Reads the certificates that `config` names. `net` is the network without TLS.
    pub(crate) fn open(config: &Config, net: &Arc<dyn Net>) -> Result<Self, TlsError> {
        let open = |options: &Option<ServerOptions>, protocols, response| {
            let open = |options| Acceptor::open(options, protocols, response);
            options.clone().map(open).transpose()
        };
        let security = &config.security;
        let peer_net = match config.peer_net(Arc::clone(net), Protocol::Peer) {
            Err(error) if security.peer.is_none() => {
                let error = with_causes(&error);
                warn!(error, "peers are dialled in plain text, also those whose URL has https");
                None
            }
            peer_net => peer_net?,
        };
        check_own_authority(security)?;
        let secures_probes = config.listen.metrics.iter().any(|url| url.serves_tls);
        let of_probes = security.client.clone().filter(|_options| secures_probes);
        Ok(Self {
            client: open(&security.client, FOR_CLIENTS, TLS_REQUIRED)?,
            peer: open(&security.peer, &[Protocol::Peer], b"")?,
            probes: open(&of_probes, &[Protocol::Http1], TLS_REQUIRED)?,
            peer_net: peer_net.map(Arc::new),
        })
    }

    /// The world of consensus, which dials peers only.
    pub(crate) fn world_of_peers(&self, world: &World) -> World {
        let net = self.peer_net.clone().map_or_else(|| Arc::clone(&world.net), |net| net as _);
        World { net, ..world.clone() }
    }

    /// The scheme of the URLs of peers.
    pub(crate) fn peer_scheme(&self) -> &'static str {
        if self.peer.is_some() { "https" } else { "http" }
    }

    /// By listener, the certificates that are presented, and those that expire before them.
    fn expiring(&self) -> [(&'static str, Vec<Certificate>); 2] {
        let of =
            |acceptor: &Option<Acceptor>| acceptor.iter().flat_map(Acceptor::expiring).collect();
        let mut of_peers: Vec<Certificate> = of(&self.peer);
        for dialling in self.peer_net.iter().flat_map(|net| net.expiring()) {
            if !of_peers.contains(&dialling) {
                of_peers.push(dialling);
            }
        }
        [("client", of(&self.client)), ("peer", of_peers)]
    }

    /// The certificates in use, as the API reports them.
    pub(crate) fn reports(&self) -> Vec<CertificateReport> {
        let report = |(listener, certificate): (&str, Certificate)| CertificateReport {
            listener: listener.to_owned(),
            name: certificate.name.map(|name| name.to_string()),
            expires_at_ms: whole_ms(certificate.not_after),
        };
        let all = self.expiring().into_iter();
        all.flat_map(|(listener, all)| all.into_iter().map(move |one| (listener, one)))
            .map(report)
            .collect()
    }
}

/// With `join_by_peer_cert`, an application's certificate must not be that of a peer.
fn check_own_authority(security: &Security) -> Result<(), TlsError> {
    if let (Some(client), Some(peer)) = (&security.client, &security.peer)
        && security.joins_by_peer_cert()
        && let Some(authority) = common_authority(&client.files, &peer.files)?
    {
        let why = format!(
            "it has the authority {authority}, which also signs for clients, so any client could join; \
             give the peers an authority of their own, or remove the option join_by_peer_cert"
        );
        return Err(TlsError::Unusable {
            file: peer.files.authorities.clone().unwrap_or_default(),
            why,
        });
    }
    Ok(())
}

impl Config {
    /// The network on which the node dials its peers; `None` if that is `plain` itself.
    ///
    /// # Errors
    /// [`TlsError`] names the file that cannot be used.
    pub fn peer_net(
        &self,
        plain: Arc<dyn Net>,
        protocol: Protocol,
    ) -> Result<Option<PeerNet>, TlsError> {
        let Some(options) = &self.security.of_dialled_peers else { return Ok(None) };
        let files = self.security.files_to_dial_peers(options);
        let dialling = if self.security.dials_by_url {
            let configured = self.initial_peer_urls.clone();
            Dialling::ByUrl { serves_tls: self.is_dialled_with_tls(), configured }
        } else {
            Dialling::ByMode
        };
        PeerNet::new(plain, ServerOptions { files, ..options.clone() }, dialling, protocol)
            .map(Some)
    }
}

/// The network on which the node calls other nodes as a client, for example to join a cluster. It
/// dials `https` with the files for clients, or those for peers.
pub(crate) fn client_net(config: &Config, net: Arc<dyn Net>) -> Result<Arc<dyn Net>, TlsError> {
    let dials = config.birth.join_url().is_some_and(|urls| urls.contains("https://"))
        || config.sites.witness.iter().any(mainstay_client::Endpoint::is_secured);
    let security = &config.security;
    let of_clients = security.client.as_ref().map(|options| options.files.clone());
    let of_peers = security.peer.as_ref().map(|options| security.files_to_dial_peers(options));
    let mut files = of_clients.into_iter().chain(of_peers);
    let first = files.next();
    if first.is_none() && !dials {
        return Ok(net);
    }
    let first = first.unwrap_or_default();
    let authorities = first.authorities.clone().or_else(|| files.next()?.authorities);
    let files = Files { authorities, ..first };
    match TlsNet::with_policy(Arc::clone(&net), files, Protocol::Http1, security.tls_policy.clone())
    {
        Ok(net) => Ok(Arc::new(net)),
        // Only a node that joins or has a witness needs to trust another one.
        Err(TlsError::NoAuthorities) if !dials => Ok(net),
        Err(error) => Err(error),
    }
}
