//! What the connections of one listener share: its present certificates, and the log of failed
//! handshakes.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mainstay_world::Instant;
use rustls::{ServerConfig, server::NoServerSessionStorage};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use crate::{
    acceptor::handshake_limiter::Turns,
    certificate::Certificate,
    connector::Protocol,
    cryptography,
    error::TlsError,
    pem_files::{Contents, Files},
    reloader::Reloaded,
    revocation::OpenConnections,
    server_options::{Certificates, Mode, ServerOptions},
    verification::Verifier,
};

/// The shortest time between two log messages about refused connections, and between two with the
/// same text.
const TELL_AFTER: Duration = Duration::from_secs(1);
const TELL_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// What all connections of an [`Acceptor`](crate::Acceptor) share.
pub(crate) struct Accepting {
    mode: Mode,
    side: Arc<Reloaded<Side>>,
    pub(crate) turns: Turns,
    pub(crate) open: Arc<OpenConnections>,
    /// The answer to plain text where TLS is required.
    pub(crate) answer_to_plain_text: &'static [u8],
    told: Mutex<Option<(Instant, String)>>,
}

impl Accepting {
    /// Reads the files of `options`.
    pub(crate) fn open(
        options: ServerOptions,
        protocols: &'static [Protocol],
        answer_to_plain_text: &'static [u8],
    ) -> Result<Self, TlsError> {
        let (mode, files) = (options.mode, options.files.clone());
        let open = Arc::new(OpenConnections::default());
        let connections = Arc::clone(&open);
        let make = move |_files: &Files, contents: &Contents| {
            side(&options, contents, protocols, &connections)
        };
        let (side, turns) = (Reloaded::open(files, make)?, Turns::new());
        Ok(Self { mode, side, turns, open, answer_to_plain_text, told: Mutex::new(None) })
    }

    pub(crate) fn expiring(&self) -> Vec<Certificate> {
        self.side.get().expiring.clone()
    }

    pub(crate) fn refresh(&self) {
        self.side.refresh();
    }

    pub(crate) fn serves_plain_text(&self) -> bool {
        self.mode == Mode::Allow
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.side.get().acceptor.clone()
    }

    /// Logs a connection that failed before its first request. Clients retry, so repetitions are
    /// logged once a minute.
    pub(crate) fn tell(&self, from: SocketAddr, error: &io::Error) {
        let why = error.to_string();
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        let is_news = told.as_ref().is_none_or(|(at, before)| {
            at.elapsed() >= if *before == why { TELL_AGAIN_AFTER } else { TELL_AFTER }
        });
        if is_news {
            warn!(%from, %why, "a connection was refused");
            *told = Some((Instant::now(), why));
        } else {
            debug!(%from, %why, "a connection was refused");
        }
    }
}

/// The TLS configuration that is built from the files.
struct Side {
    acceptor: TlsAcceptor,
    expiring: Vec<Certificate>,
}

fn side(
    ServerOptions { files, certificates, allowed, .. }: &ServerOptions,
    contents: &Contents,
    protocols: &[Protocol],
    open: &OpenConnections,
) -> Result<Side, TlsError> {
    let builder = ServerConfig::builder_with_provider(cryptography())
        .with_safe_default_protocol_versions()
        .map_err(|error| files.refusal(&error))?;
    let (builder, lists) = if *certificates == Certificates::NotAsked {
        (builder.with_no_client_auth(), None)
    } else {
        let (trusted, lists) = (files.authorities(contents)?, files.revoked(contents)?);
        let verifier = Verifier::new(trusted, lists.clone().unwrap_or_default(), allowed.clone());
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
    Ok(Side { acceptor: TlsAcceptor::from(Arc::new(config)), expiring: contents.expiring() })
}
