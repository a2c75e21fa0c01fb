//! Tries the certificates in handshakes within this process, with the rules of a running node.
//!
//! etcd accepts some certificates that a node refuses. A member is both ends of this handshake for
//! peers; `members` tries those with the others.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use mainstay_node::Config;
use mainstay_tls::{
    Acceptor, Certificates, Dialling, Files, PeerNet, Protocol, ServerOptions, TlsError, TlsNet,
};
use mainstay_world::{Listener, Net, NetFuture, Stream, timeout, wall_clock_ms, with_causes};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

use super::finding::{Finding, Status};
use crate::flags::tls::CertificateArguments;

const CHECK: &str = "certificates";

/// Longer than a handshake may take.
const DEADLINE: Duration = Duration::from_secs(30);

/// Room for a whole flight of a handshake.
const PIPE_BYTES: usize = 256 * 1024;

/// A certificate that expires within this time gets a warning.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3_600);

/// `peer_address` is where the other members dial this one; `client` is a client's certificate.
pub(super) async fn check(
    config: &Config,
    peer_address: &str,
    client: &CertificateArguments,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let refused = |error: TlsError| Finding::new(Status::Fail, CHECK, with_causes(&error));
    if let Some(options) = &config.security.peer {
        let files = config.security.files_to_dial_peers(options);
        let tried = of_peers(options, files, peer_address).await;
        findings.extend(tried.unwrap_or_else(|error| vec![refused(error)]));
    }
    if let Some(options) = &config.security.client {
        let urls = config.advertise_client_urls.iter();
        let address = urls.filter_map(|url| url.strip_prefix("https://")).next();
        let address = address.unwrap_or(&config.client_addr).trim_end_matches('/');
        let tried = of_clients(options, client, address).await;
        findings.extend(tried.unwrap_or_else(|error| vec![refused(error)]));
    }
    if findings.is_empty() {
        findings.push(Finding::new(Status::Ok, CHECK, "no listener has TLS"));
    }
    findings
}

async fn of_peers(
    options: &ServerOptions,
    files: Files,
    address: &str,
) -> Result<Vec<Finding>, TlsError> {
    let acceptor = Acceptor::open(options.clone(), &[Protocol::Peer], b"")?;
    let (near, far) = PipeEnd::pair();
    let dialled = ServerOptions { files, ..options.clone() };
    let net = PeerNet::new(Arc::new(near), dialled, Dialling::ByMode, Protocol::Peer)?;
    let what = format!("a handshake between peers with this member's certificate at {address}");
    let tried = handshake(&what, &net, address, acceptor.wrap(Box::new(far))).await;
    Ok([tried].into_iter().chain(expiry("peers", &acceptor)).collect())
}

async fn of_clients(
    options: &ServerOptions,
    client: &CertificateArguments,
    address: &str,
) -> Result<Vec<Finding>, TlsError> {
    let acceptor = Acceptor::open(options.clone(), &[Protocol::Http2], b"")?;
    let tried = if let Some(certificate) = &client.cert {
        let files = Files {
            certificate: Some(certificate.clone()),
            key: client.key.clone(),
            authorities: client.cacert.clone().or_else(|| options.files.authorities.clone()),
            revoked: None,
        };
        let (near, far) = PipeEnd::pair();
        let net = TlsNet::new(Arc::new(near), files, Protocol::Http2)?;
        let net = net.secured().expect("it was made with certificates");
        let what = format!("a handshake of the client {} at {address}", certificate.display());
        handshake(&what, net.as_ref(), address, acceptor.wrap(Box::new(far))).await
    } else if options.certificates == Certificates::NotAsked {
        Finding::new(Status::Ok, CHECK, "the certificate for clients can be served")
    } else {
        let found = "clients present certificates, and none was tried; name one with --cert and \
            --key before the `--`";
        Finding::new(Status::Unknown, CHECK, found)
    };
    Ok([tried].into_iter().chain(expiry("clients", &acceptor)).collect())
}

/// Dials `listener` as `address`, and sends a byte each way: TLS 1.3 refuses a client only then.
async fn handshake(
    what: &str,
    net: &dyn Net,
    address: &str,
    mut listener: Box<dyn Listener>,
) -> Finding {
    let dial = async {
        let mut stream = net.connect(address).await?;
        stream.write_u8(0).await?;
        stream.flush().await?;
        stream.read_u8().await.map(drop)
    };
    let accept = async {
        let (mut stream, _from) = listener.accept().await?;
        let byte = stream.read_u8().await?;
        stream.write_u8(byte).await?;
        stream.flush().await
    };
    let (status, outcome) = match timeout(DEADLINE, async { tokio::join!(dial, accept) }).await {
        Ok((Ok(()), Ok(()))) => (Status::Ok, "succeeds".to_owned()),
        Ok((dialled, accepted)) => {
            let ends = [("the dialling end", dialled), ("the listening end", accepted)];
            let said = ends.into_iter().filter_map(|(end, result)| {
                result.err().map(|error| format!("{end} says: {}", with_causes(&error)))
            });
            (Status::Fail, format!("fails; {}", said.collect::<Vec<_>>().join("; ")))
        }
        Err(_elapsed) => (Status::Unknown, "did not end".to_owned()),
    };
    Finding::new(status, CHECK, format!("{what} {outcome}"))
}

fn expiry(port: &str, acceptor: &Acceptor) -> Option<Finding> {
    let first = acceptor.expiring().into_iter().min_by_key(|it| it.not_after)?;
    let name = first.name.as_deref().unwrap_or("without a name");
    let (status, when) = match first.not_after.checked_sub(Duration::from_millis(wall_clock_ms())) {
        None => (Status::Fail, "has expired"),
        Some(left) if left < EXPIRY_WARNING => (Status::Warn, "expires within 30 days"),
        Some(_left) => return None,
    };
    Some(Finding::new(status, CHECK, format!("the certificate {name} for {port} {when}; renew it")))
}

/// One end of a connection in memory: a network that dials it once, or a listener that accepts it.
struct PipeEnd(Mutex<Option<Stream>>);

impl PipeEnd {
    fn pair() -> (Self, Self) {
        let (near, far) = duplex(PIPE_BYTES);
        (Self(Mutex::new(Some(Box::new(near)))), Self(Mutex::new(Some(Box::new(far)))))
    }

    fn take(&self) -> io::Result<Stream> {
        let stream = self.0.lock().take();
        stream.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }
}

impl Net for PipeEnd {
    fn connect<'a>(&'a self, _address: &'a str) -> NetFuture<'a, Stream> {
        Box::pin(async { self.take() })
    }

    fn bind<'a>(&'a self, _address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

impl Listener for PipeEnd {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async { Ok((self.take()?, self.local_addr()?)) })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, 0).into())
    }
}
