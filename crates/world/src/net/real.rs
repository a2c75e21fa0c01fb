//! TCP sockets of the operating system, with Nagle's algorithm disabled.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixStream};

use crate::{
    net::{BACKLOG, EVERY_HOST, Listener, Net, NetFuture, Stream, UNIX_PREFIX},
    process_limits,
};

/// TCP keep-alive: the idle time before the first probe, the interval of the probes, and the number
/// of unanswered probes after which the connection is closed; a minute and a half in total.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_PROBES: u32 = 6;

/// TCP sockets of the operating system with `TCP_NODELAY`. Without it, a small write waits for the
/// peer's delayed acknowledgement, 40 ms on Linux.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealNet;

impl Net for RealNet {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        Box::pin(async move {
            if let Some(path) = address.strip_prefix(UNIX_PREFIX) {
                return Ok(Box::new(UnixStream::connect(path).await?) as Stream);
            }
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Stream)
        })
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        Box::pin(async move {
            let listener = match address.split_once(':').map(|(host, port)| (host, port.parse())) {
                Some((EVERY_HOST, Ok(port))) => bind_every_address(port).await?,
                _ => TcpListener::bind(address).await?,
            };
            Ok(Box::new(RealListener(listener)) as Box<dyn Listener>)
        })
    }

    fn connections_max(&self) -> usize {
        process_limits::connections_max()
    }
}

/// Listens on IPv6 and IPv4 with one socket, or on IPv4 alone on a machine without IPv6.
async fn bind_every_address(port: u16) -> io::Result<TcpListener> {
    let both = TcpSocket::new_v6().and_then(|socket| {
        sockopt::set_ipv6_v6only(&socket, false)?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
        socket.listen(BACKLOG)
    });
    match both {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
        }
        both => both,
    }
}

/// Enables TCP keep-alive, to detect that the peer of an accepted connection is gone.
fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEP_ALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(stream, KEEP_ALIVE_PROBES)?)
}

struct RealListener(TcpListener);

impl Listener for RealListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (stream, mut peer) = self.0.accept().await?;
            // A socket for both families reports clients of IPv4 as `::ffff:a.b.c.d`.
            peer.set_ip(peer.ip().to_canonical());
            stream.set_nodelay(true)?;
            keep_alive(&stream)?;
            Ok((Box::new(stream) as Stream, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn tcp_keep_alive_is_enabled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("has an address");
        let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (stream, _peer) = accepted.expect("accepts");
        keep_alive(&stream).expect("is set");
        assert!(sockopt::socket_keepalive(&stream).expect("is told"));
        assert_eq!(sockopt::tcp_keepidle(&stream).expect("is told"), KEEP_ALIVE_IDLE);
        drop(client);
    }

    #[tokio::test]
    async fn bytes_travel_both_ways() {
        let mut listener = RealNet.bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("has an address").to_string();
        let client = async {
            let mut stream = RealNet.connect(&address).await.expect("connects");
            stream.write_all(b"ping").await.expect("writes");
            let mut response = [0; 4];
            stream.read_exact(&mut response).await.expect("reads");
            response
        };
        let server = async {
            let (mut stream, _peer) = listener.accept().await.expect("accepts");
            let mut request = [0; 4];
            stream.read_exact(&mut request).await.expect("reads");
            stream.write_all(b"pong").await.expect("writes");
            request
        };
        let (response, request) = tokio::join!(client, server);
        assert_eq!((&request, &response), (b"ping", b"pong"));
    }
}
