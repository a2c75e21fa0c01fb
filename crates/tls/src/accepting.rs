//! What the connections of one listener share: its present certificates, and the log of failed
//! handshakes.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mainstay_world::Instant;
use rustls::{
    ServerConfig,
    server::{NoServerSessionStorage, WebPkiClientVerifier},
};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use crate::{
    certificate::Certificate,
    cryptography,
    dialling::Protocol,
    error::TlsError,
    files::{Contents, Files, root_store},
    reloaded::Reloaded,
    server_options::{Certificates, Mode, ServerOptions},
    turns::Turns,
    verification::ClientVerifier,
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
        let ServerOptions { mode, files, certificates } = options;
        let make = move |files: &Files, contents: &Contents| {
            side(files, contents, certificates, protocols)
        };
        let side = Reloaded::open(files, make)?;
        Ok(Self { mode, side, turns: Turns::new(), answer_to_plain_text, told: Mutex::new(None) })
    }

    pub(crate) fn certificate(&self) -> Option<Certificate> {
        self.side.get().certificate.clone()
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
    certificate: Option<Certificate>,
}

fn side(
    files: &Files,
    contents: &Contents,
    certificates: Certificates,
    protocols: &[Protocol],
) -> Result<Side, TlsError> {
    let provider = cryptography();
    let unusable = |error: rustls::Error| files.refusal(&error);
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(unusable)?;
    let builder = if certificates == Certificates::NotAsked {
        builder.with_no_client_auth()
    } else {
        let trusted = files.authorities(contents)?;
        let roots = Arc::new(root_store(&trusted));
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider)
            .with_crls(files.revoked(contents)?)
            .allow_unknown_revocation_status();
        let verifier = match certificates {
            Certificates::Optional => verifier.allow_unauthenticated(),
            Certificates::NotAsked | Certificates::Required => verifier,
        };
        let standard = verifier.build().map_err(|error| files.refusal_of_lists(&error))?;
        builder.with_client_cert_verifier(Arc::new(ClientVerifier { standard, trusted }))
    };
    let (chain, key) = files.identity(contents)?.ok_or(TlsError::Incomplete)?;
    let certificate = chain.first().and_then(|certificate| Certificate::read(certificate));
    let mut config = builder.with_single_cert(chain, key).map_err(unusable)?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.name()).collect();
    // Every connection is verified anew, so that a revocation takes effect. Connections are kept
    // for long, so resuming sessions would save little.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Side { acceptor: TlsAcceptor::from(Arc::new(config)), certificate })
}
