//! Relays the command's connections to the nodes, so that its calls can be counted.
//!
//! Only a listener that outlives a node sees the requests that are sent while the node is down. So this
//! process listens at the client addresses, as a load balancer does. With TLS it presents the nodes'
//! certificate, and opens a second TLS connection under the name in the client's certificate.

use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use mainstay_tls::{
    Acceptor, AllowedNames, Certificates, Files, Mode, Protocol, ServerOptions, TlsNet, TlsPolicy,
    authority::{Authority, IssuedCertificate},
    certified_client,
};
use mainstay_world::{Listener, Net, RealNet, Stream, sleep, spawn};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};

use super::{call_counter::CallCounter, http_messages::HttpConnection};
use crate::commands::dev::local_cluster::layout::{DevClusterLayout, TLS_DIRECTORY};

const BUFFER_BYTES: usize = 16 * 1024;

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What a client gets that does not use TLS although it must.
const PLAIN_TEXT_RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n\
    This port uses TLS. Use the https URLs in MAINSTAY_ENDPOINTS, and trust MAINSTAY_CACERT.\n";

/// The relay in front of one node.
#[derive(Clone)]
struct Relay {
    node: u32,
    /// Where the node really listens.
    address: String,
    tls: Option<Arc<TlsToNodes>>,
    calls: CallCounter,
}

/// The name in a client's certificate, and whether the client uses HTTP/2.
type ClientKind = (Option<Arc<str>>, bool);

/// Opens TLS connections to the nodes on behalf of clients.
struct TlsToNodes {
    directory: PathBuf,
    nets: Mutex<BTreeMap<ClientKind, Arc<dyn Net>>>,
}

/// Listens in place of the hidden nodes of the layout.
pub(super) async fn listen(layout: &DevClusterLayout) -> anyhow::Result<CallCounter> {
    let calls = CallCounter::new();
    let acceptor = layout.certificates.as_ref().map(|certificates| {
        let options = ServerOptions {
            mode: Mode::Require,
            files: files(certificates.authority.clone(), Some(&certificates.node)),
            certificates: Certificates::Optional,
            allowed: AllowedNames::default(),
            reports_name: true,
            policy: TlsPolicy::default(),
        };
        Acceptor::open(options, &[Protocol::Http2, Protocol::Http1], PLAIN_TEXT_RESPONSE)
    });
    let acceptor = acceptor.transpose()?;
    let directory = layout.directory.join(TLS_DIRECTORY);
    let tls =
        acceptor.is_some().then(|| Arc::new(TlsToNodes { directory, nets: Mutex::default() }));
    for (node, plan) in (0..).zip(&layout.nodes) {
        let public = &plan.client_addr;
        let Some(address) = layout.hidden_addresses.get(public).cloned() else { continue };
        let mut listener =
            RealNet.bind(public).await.with_context(|| format!("listen on {public}"))?;
        if let Some(acceptor) = &acceptor {
            listener = acceptor.wrap(listener);
        }
        spawn(Relay { node, address, tls: tls.clone(), calls: calls.clone() }.accept(listener));
    }
    Ok(calls)
}

fn files(authority: PathBuf, own: Option<&IssuedCertificate>) -> Files {
    Files {
        certificate: own.map(|own| own.certificate.clone()),
        key: own.map(|own| own.key.clone()),
        authorities: Some(authority),
        revoked: None,
    }
}

impl Relay {
    async fn accept(self, mut listener: Box<dyn Listener>) {
        loop {
            let Ok((client, _address)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let relay = self.clone();
            // Every error closes the connection, which is how the client learns of it.
            spawn(async move { drop(relay.relay(client).await) });
        }
    }

    async fn relay(self, mut client: Stream) -> anyhow::Result<()> {
        let mut first_bytes = vec![0; BUFFER_BYTES];
        let read = client.read(&mut first_bytes).await;
        first_bytes.truncate(*read.as_ref().unwrap_or(&0));
        let Some(http) = HttpConnection::recognise(&first_bytes) else {
            // A connection that is closed without a byte has only checked the port.
            if !matches!(read, Ok(0)) {
                self.calls.note_failed_handshake();
            }
            return Ok(());
        };
        let is_http2 = matches!(http, HttpConnection::Http2 { .. });
        let calls = Mutex::new(self.calls.connection(self.node, http));
        calls.lock().note_sent(&first_bytes);

        let name = certified_client(&client).and_then(|client| client.name().cloned());
        let net = self
            .tls
            .as_ref()
            .map_or(Ok(Arc::new(RealNet) as _), |tls| tls.net((name, is_http2)))?;
        let mut node = net.connect(&self.address).await?;
        node.write_all(&first_bytes).await?;
        node.flush().await?;
        let ((from_client, to_client), (from_node, to_node)) = (split(client), split(node));
        tokio::try_join!(
            copy(from_client, to_node, |bytes| calls.lock().note_sent(bytes)),
            copy(from_node, to_client, |bytes| calls.lock().note_received(bytes)),
        )?;
        Ok(())
    }
}

impl TlsToNodes {
    fn net(&self, kind: ClientKind) -> anyhow::Result<Arc<dyn Net>> {
        let mut nets = self.nets.lock();
        if let Some(net) = nets.get(&kind) {
            return Ok(Arc::clone(net));
        }
        let ((name, is_http2), authority) = (&kind, Authority::open(&self.directory)?);
        // The name comes from a client's certificate, so it may not be fit for a file.
        let issue = |name: &str| {
            let file = format!("relay-{:x}", Bytes::copy_from_slice(name.as_bytes()));
            authority.issue_if_due(&file, name, &[])
        };
        let files =
            files(authority.certificate(), name.as_deref().map(issue).transpose()?.as_ref());
        let protocol = if *is_http2 { Protocol::Http2 } else { Protocol::Http1 };
        let net =
            TlsNet::new(Arc::new(RealNet), files, protocol)?.secured().context("set up TLS")?;
        nets.insert(kind, Arc::clone(&net));
        Ok(net)
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    note: impl Fn(&[u8]),
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let len = from.read(&mut buffer).await?;
        if len == 0 {
            return to.shutdown().await;
        }
        note(&buffer[..len]);
        to.write_all(&buffer[..len]).await?;
        to.flush().await?;
    }
}
