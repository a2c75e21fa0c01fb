//! Binds the sockets for clients, for peers, and for probes and metrics. The sockets of each kind
//! are merged into one listener, so the rest of the node does not know their number.

use std::io;

use mainstay_http::{ListenerKind, ProbeListener};
use mainstay_tls::Acceptor;
use mainstay_world::{Listener, Net, SharedListener, bind_unix_socket, merge_listeners};
use tracing::info;

use crate::{
    config::{Config, ListenUrl, MetricsAccess},
    run_error::RunError,
    tls::NodeTls,
};

/// The bound sockets of a node.
pub struct Listeners {
    /// For clients.
    pub client: Box<dyn Listener>,
    /// For peers.
    pub peer: Box<dyn Listener>,
}

impl Listeners {
    /// Binds the addresses of `config`, without TLS. With port 0 the OS picks a free port, which
    /// [`Listener::local_addr`] returns.
    ///
    /// # Errors
    /// [`RunError::AddressInUse`] or [`RunError::Bind`], with the option that contains the address.
    pub async fn bind(net: &dyn Net, config: &Config) -> Result<Self, RunError> {
        Self::bind_with_tls(net, config, &NodeTls::default()).await
    }

    /// As [`Self::bind`], with TLS where it is configured.
    pub(crate) async fn bind_with_tls(
        net: &dyn Net,
        config: &Config,
        tls: &NodeTls,
    ) -> Result<Self, RunError> {
        let client = bind_all(net, config, config.client_sockets(), tls.client.as_ref()).await?;
        let peer = bind_all(net, config, config.peer_sockets(), tls.peer.as_ref()).await?;
        let (client, peer) = client.zip(peer).expect("there is a socket of each kind");
        Ok(Self { client, peer })
    }
}

/// The listener for probes and metrics, bound if `config` asks for one.
pub(crate) async fn bind_probes(
    net: &dyn Net,
    config: &Config,
    tls: &NodeTls,
) -> Result<Option<Box<dyn Listener>>, RunError> {
    bind_all(net, config, config.metrics_sockets(), tls.probes.as_ref()).await
}

/// What serves that listener.
pub(crate) fn probe_listener(listener: Option<SharedListener>, config: &Config) -> ProbeListener {
    let listener = listener.map(|listener| Box::new(listener) as _);
    ProbeListener::new(listener, config.security.metrics_access == MetricsAccess::All)
}

/// The bound address: the host as configured, because users know it in that form, with the actual
/// port.
pub(crate) fn bound_address(listener: &dyn Listener, configured: &str) -> String {
    match (listener.local_addr(), configured.rsplit_once(':')) {
        (Ok(address), Some((host, _port))) => format!("{host}:{}", address.port()),
        (Ok(address), None) => address.to_string(),
        (Err(_unknown), _) => configured.to_owned(),
    }
}

async fn bind_all(
    net: &dyn Net,
    config: &Config,
    sockets: Vec<ListenUrl>,
    acceptor: Option<&Acceptor>,
) -> Result<Option<Box<dyn Listener>>, RunError> {
    let mut listeners = Vec::new();
    for socket in sockets {
        let bound = match socket.unix_path() {
            Some(path) => bind_unix_socket(path, config.listen.unix_socket_mode).await,
            None => net.bind(&socket.bind_address).await,
        };
        let listener = bound.map_err(|source| bind_error(&socket, source))?;
        let acceptor = acceptor.filter(|_acceptor| socket.serves_tls);
        let address = bound_address(listener.as_ref(), &socket.address);
        info!(option = socket.option, url = %ListenUrl::written(&address, acceptor.is_some()), "listening");
        let listener = match acceptor {
            Some(acceptor) if socket.serves_plain_text => acceptor.wrap_with_plain_text(listener),
            Some(acceptor) => acceptor.wrap(listener),
            None => listener,
        };
        // Only the server for clients takes the mark off again.
        if !config.client_sockets().contains(&socket) {
            listeners.push(listener);
            continue;
        }
        let is_http_only = config.listen.client_http.contains(&socket);
        let is_loopback = socket.unix_path().is_none()
            && listener.local_addr().is_ok_and(|bound| bound.ip().to_canonical().is_loopback());
        listeners.push(ListenerKind { is_http_only, is_loopback }.mark(listener));
    }
    Ok(merge_listeners(listeners))
}

fn bind_error(socket: &ListenUrl, source: io::Error) -> RunError {
    let (option, address) = (socket.option, socket.address.clone());
    if source.kind() == io::ErrorKind::AddrInUse {
        RunError::AddressInUse { option, address }
    } else {
        RunError::Bind { option, address, source }
    }
}
