//! The network on which a node dials its peers, and the choice between TLS and plain text.

use std::sync::Arc;

use mainstay_world::{Listener, Net, NetFuture, Stream};
use parking_lot::Mutex;
use tracing::warn;

use crate::{
    certificate::Certificate,
    connector::{AlwaysTlsNet, Protocol},
    error::TlsError,
    server_options::{Mode, ServerOptions},
};

/// How a node dials its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dialling {
    /// All alike, as the mode of its own listener says.
    ByMode,
    /// Each as the scheme of its URL says, as etcd does.
    ByUrl {
        /// Whether the node itself is dialled with TLS. A peer without a URL is taken to be like it.
        serves_tls: bool,
        /// The URLs in the node's options. They may be outdated, and count until the cluster has one.
        configured: Vec<String>,
    },
}

/// How one connection is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    Plain,
    Tls,
    /// Plain text only if the peer does not speak TLS.
    TlsOrPlain,
}

impl Dialling {
    /// `stored` are the URLs that the cluster has.
    fn transport(&self, mode: Mode, stored: &[String], address: &str) -> Transport {
        let Self::ByUrl { serves_tls, configured } = self else {
            return if mode == Mode::Require { Transport::Tls } else { Transport::TlsOrPlain };
        };
        let has_https = |urls: &[String]| {
            let mut parts = urls.iter().filter_map(|url| url.split_once("://"));
            parts.find(|(_scheme, of)| *of == address).map(|(scheme, _of)| scheme == "https")
        };
        let stored = has_https(stored);
        match (stored.or_else(|| has_https(configured)).unwrap_or(*serves_tls), serves_tls) {
            (true, true) => Transport::Tls,
            (false, false) => Transport::Plain,
            (true, false) if stored.is_some() => Transport::Tls,
            // Up to release 0.1.2 the scheme had no effect, so a stored `http` may be outdated, too.
            (true, false) | (false, true) => Transport::TlsOrPlain,
        }
    }
}

/// The network on which a node dials its peers.
pub struct PeerNet {
    secured: AlwaysTlsNet,
    mode: Mode,
    dialling: Dialling,
    stored: Mutex<StoredUrls>,
}

#[derive(Default)]
struct StoredUrls {
    urls: Vec<String>,
    /// Whether the log has said, since they changed, that one has `http` for a peer with TLS.
    has_warned: bool,
}

impl PeerNet {
    /// `options` has the files with which peers are dialled. A node speaks [`Protocol::Peer`].
    ///
    /// # Errors
    /// [`TlsError`] names the file that cannot be used.
    pub fn new(
        plain: Arc<dyn Net>,
        options: ServerOptions,
        dialling: Dialling,
        protocol: Protocol,
    ) -> Result<Self, TlsError> {
        let ServerOptions { mode, files, allowed, policy, .. } = options;
        let secured = AlwaysTlsNet::new(plain, files, protocol, allowed, policy)?;
        Ok(Self { secured, mode, dialling, stored: Mutex::default() })
    }

    /// As [`Acceptor::expiring`](crate::Acceptor::expiring).
    #[must_use]
    pub fn expiring(&self) -> Vec<Certificate> {
        self.secured.expiring()
    }

    fn warn_if_outdated(&self, address: &str) {
        let (url, mut stored) = (format!("http://{address}"), self.stored.lock());
        if self.dialling != Dialling::ByMode && stored.urls.contains(&url) && !stored.has_warned {
            stored.has_warned = true;
            warn!(
                url,
                "this member speaks TLS, but its peer URL allows plain text; give it https with \
                 `etcdctl member update`"
            );
        }
    }
}

impl Net for PeerNet {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        let transport = self.dialling.transport(self.mode, &self.stored.lock().urls, address);
        match transport {
            Transport::Plain => self.secured.plain().connect(address),
            Transport::Tls => self.secured.connect(address),
            Transport::TlsOrPlain => Box::pin(async move {
                let (stream, has_tls) = self.secured.connect_or_plain(address).await?;
                if has_tls {
                    self.warn_if_outdated(address);
                }
                Ok(stream)
            }),
        }
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        self.secured.bind(address)
    }

    fn connections_max(&self) -> usize {
        self.secured.connections_max()
    }

    fn set_peer_urls(&self, urls: Vec<String>) {
        let mut stored = self.stored.lock();
        if stored.urls != urls {
            *stored = StoredUrls { urls, has_warned: false };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Transport::{Plain, Tls, TlsOrPlain},
        *,
    };

    #[test]
    fn the_stored_url_decides_then_the_configured_one_and_then_the_nodes_own_listener() {
        let urls = |scheme: &str| vec!["http://other:1".to_owned(), format!("{scheme}h:1")];
        // For a node without TLS on its listener, and for one with it.
        for (stored, configured, expected) in [
            ("https://", "http://", [Tls, Tls]),
            ("http://", "https://", [Plain, TlsOrPlain]),
            ("", "https://", [TlsOrPlain, Tls]),
            ("", "http://", [Plain, TlsOrPlain]),
            ("", "", [Plain, Tls]),
        ] {
            let found = [false, true].map(|serves_tls| {
                let dialling = Dialling::ByUrl { serves_tls, configured: urls(configured) };
                dialling.transport(Mode::Require, &urls(stored), "h:1")
            });
            assert_eq!(found, expected, "{stored:?}, {configured:?}");
        }
        assert_eq!(Dialling::ByMode.transport(Mode::Require, &urls("http://"), "h:1"), Tls);
    }
}
