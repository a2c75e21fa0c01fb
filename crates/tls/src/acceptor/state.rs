//! What the connections of one listener share: its present certificates, and the log of failed
//! handshakes.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use mainstay_world::Instant;
use parking_lot::Mutex;
use rustls::{ServerConfig, server::NoServerSessionStorage};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use crate::{
    acceptor::handshake_limiter::HandshakeLimiter,
    certificate::Certificate,
    connector::Protocol,
    error::TlsError,
    pem_files::{Files, PemContents},
    reloader::Reloader,
    revocation::OpenConnections,
    server_options::{Certificates, Mode, ServerOptions},
    verification::CertificateVerifier,
};

/// The shortest time between two log messages about refused connections, and between two with the
/// same text.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// What all connections of an [`Acceptor`](crate::Acceptor) share.
pub(crate) struct AcceptorState {
    pub(crate) mode: Mode,
    pub(crate) reports_name: bool,
    pub(crate) tls: Arc<Reloader<ServerTls>>,
    pub(crate) limiter: HandshakeLimiter,
    pub(crate) open: Arc<OpenConnections>,
    /// The response to plain text where TLS is required.
    pub(crate) plain_text_response: &'static [u8],
    last_logged: Mutex<Option<(Instant, String)>>,
}

impl AcceptorState {
    /// Reads the files of `options`.
    pub(crate) fn open(
        options: ServerOptions,
        protocols: &'static [Protocol],
        plain_text_response: &'static [u8],
    ) -> Result<Self, TlsError> {
        let (mode, reports_name, files) =
            (options.mode, options.reports_name, options.files.clone());
        let open = Arc::new(OpenConnections::default());
        let connections = Arc::clone(&open);
        let make = move |_files: &Files, contents: &PemContents| {
            server_tls(&options, contents, protocols, &connections)
        };
        let (tls, limiter) = (Reloader::open(files, make)?, HandshakeLimiter::new());
        Ok(Self {
            mode,
            reports_name,
            tls,
            limiter,
            open,
            plain_text_response,
            last_logged: Mutex::new(None),
        })
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.tls.get().acceptor.clone()
    }

    /// Logs a connection that failed before its first request. Clients retry, so repetitions are
    /// logged once a minute.
    pub(crate) fn log_refusal(&self, from: SocketAddr, error: &io::Error) {
        let why = error.to_string();
        let mut last_logged = self.last_logged.lock();
        let should_log = last_logged.as_ref().is_none_or(|(at, before)| {
            at.elapsed() >= if *before == why { REPEAT_LOG_INTERVAL } else { LOG_INTERVAL }
        });
        if should_log {
            warn!(%from, %why, "a connection was refused");
            *last_logged = Some((Instant::now(), why));
        } else {
            debug!(%from, %why, "a connection was refused");
        }
    }
}

/// The TLS configuration that is built from the files.
pub(crate) struct ServerTls {
    acceptor: TlsAcceptor,
    pub(crate) expiring: Vec<Certificate>,
}

fn server_tls(
    ServerOptions { files, certificates, allowed, policy, .. }: &ServerOptions,
    contents: &PemContents,
    protocols: &[Protocol],
    open: &OpenConnections,
) -> Result<ServerTls, TlsError> {
    let (cryptography, versions) = policy.cryptography();
    let builder = ServerConfig::builder_with_provider(cryptography)
        .with_protocol_versions(&versions)
        .map_err(|error| files.refusal(&error))?;
    let (builder, lists) = if *certificates == Certificates::NotAsked {
        (builder.with_no_client_auth(), None)
    } else {
        let (trusted, lists) = (files.authorities(contents)?, files.revoked(contents)?);
        let verifier =
            CertificateVerifier::new(trusted, lists.clone().unwrap_or_default(), allowed.clone());
        let mut verifier = verifier.ok_or_else(|| files.refusal_of_authorities())?;
        verifier.demands_certificate = *certificates == Certificates::Required;
        (builder.with_client_cert_verifier(Arc::new(verifier)), lists)
    };
    let identity = files.identity(contents)?.ok_or(TlsError::Incomplete)?;
    let mut config = builder.with_cert_resolver(identity);
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.name()).collect();
    // Every connection is verified anew, so that a revocation takes effect. Connections are kept
    // for long, so resuming sessions would save little.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    if let Some(lists) = lists {
        open.enforce(lists);
    }
    Ok(ServerTls { acceptor: TlsAcceptor::from(Arc::new(config)), expiring: contents.expiring() })
}
