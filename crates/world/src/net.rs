//! The network: dial, listen, accept.
//!
//! Addresses are `host:port` strings and are resolved when connecting. There are no built-in
//! timeouts: connecting through a partitioned network may hang for ever.

pub(crate) mod merged;
pub(crate) mod real;
pub(crate) mod shared;
pub(crate) mod unix;

use std::{any::Any, future::Future, io, net::SocketAddr, pin::Pin, sync::Arc};

use tokio::io::{AsyncRead, AsyncWrite};

/// The beginning of an address that is the path of a Unix socket, which the real network can dial.
pub const UNIX_PREFIX: &str = "unix://";

/// The host with which the real network listens on every address of IPv4 and IPv6.
pub const EVERY_HOST: &str = "*";

/// The most connections that wait to be accepted.
const BACKLOG: u32 = 1_024;

/// The future of a network call.
pub type NetFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A connected, ordered stream of bytes. Code that wrapped a stream can recover its type by
/// downcasting.
pub trait Transport: AsyncRead + AsyncWrite + Any + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Any + Send + Sync + Unpin> Transport for T {}

/// A connection over any transport.
pub type Stream = Box<dyn Transport>;

/// A bound socket that accepts connections.
pub trait Listener: Send {
    /// The next connection and its peer's address. An error affects only one connection: call
    /// again.
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)>;

    /// The bound address, with the actual port if port 0 was requested.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A network. Nagle's algorithm is disabled on every stream.
pub trait Net: Send + Sync + 'static {
    /// Connects to `address`, a `host:port`.
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream>;

    /// Listens on `address`, a `host:port`; port 0 selects a free port.
    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>>;

    /// The limit of concurrent client connections, which keeps file descriptors free for the log
    /// and the peers; unlimited by default.
    fn connections_max(&self) -> usize {
        usize::MAX
    }

    /// Tells a network for peers the URLs that the cluster has for its members, in the place of the
    /// earlier ones. It may dial their addresses as the schemes say; by default they are ignored.
    fn set_peer_urls(&self, _urls: Vec<String>) {}

    /// The same network with TLS on every connection; `None`, the default, if it was not given
    /// certificates.
    fn secured(&self) -> Option<Arc<dyn Net>> {
        None
    }
}
