//! Binds the sockets for clients, for peers, and for probes and metrics.

use std::io;

use mainstay_http::ProbeListener;
use mainstay_world::{Listener, Net};

use crate::{
    config::{Config, MetricsAccess},
    run_error::RunError,
};

/// The bound sockets of a node.
pub struct Listeners {
    /// For clients.
    pub client: Box<dyn Listener>,
    /// For peers.
    pub peer: Box<dyn Listener>,
}

impl Listeners {
    /// Binds both addresses of `config`. With port 0 the OS picks a free port, which
    /// [`Listener::local_addr`] returns.
    ///
    /// # Errors
    /// [`RunError::AddressInUse`] or [`RunError::Bind`], with the option that contains the address.
    pub async fn bind(net: &dyn Net, config: &Config) -> Result<Self, RunError> {
        Ok(Self {
            client: bind(net, "client_addr", &config.client_addr).await?,
            peer: bind(net, "peer_addr", &config.peer_addr).await?,
        })
    }
}

/// The listener for probes and metrics, bound if `config` asks for one.
pub(crate) async fn bind_probes(net: &dyn Net, config: &Config) -> Result<ProbeListener, RunError> {
    let listener = match &config.security.metrics_addr {
        Some(address) => Some(bind(net, "metrics_addr", address).await?),
        None => None,
    };
    Ok(ProbeListener::new(listener, config.security.metrics_access == MetricsAccess::All))
}

async fn bind(
    net: &dyn Net,
    option: &'static str,
    address: &str,
) -> Result<Box<dyn Listener>, RunError> {
    net.bind(address).await.map_err(|source| {
        let address = address.to_owned();
        if source.kind() == io::ErrorKind::AddrInUse {
            RunError::AddressInUse { option, address }
        } else {
            RunError::Bind { option, address, source }
        }
    })
}
