//! Serves TLS on a listener.

pub(crate) mod handshake_limiter;
pub(crate) mod state;
pub(crate) mod stream;

use std::{io, net::SocketAddr, sync::Arc};

use mainstay_world::{Listener, NetFuture, Stream};

use self::{state::AcceptorState, stream::AcceptedStream};
use crate::{
    certificate::Certificate,
    connector::Protocol,
    error::TlsError,
    server_options::{Mode, ServerOptions},
};

/// Serves TLS with certificates that are reloaded when their files change. Cheap to clone.
#[derive(Clone)]
pub struct Acceptor(pub(crate) Arc<AcceptorState>);

impl Acceptor {
    /// Reads the files of `options`. Clients that speak plain text where TLS is required get
    /// `plain_text_response`.
    ///
    /// # Errors
    /// [`TlsError`] names the file that cannot be used.
    pub fn open(
        options: ServerOptions,
        protocols: &'static [Protocol],
        plain_text_response: &'static [u8],
    ) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(AcceptorState::open(options, protocols, plain_text_response)?)))
    }

    /// A listener whose connections speak TLS.
    #[must_use]
    pub fn wrap(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(TlsListener { listener, state: Arc::clone(&self.0), mode: self.0.mode })
    }

    /// A listener whose connections speak TLS or plain text, whatever the mode of the options.
    #[must_use]
    pub fn wrap_with_plain_text(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(TlsListener { listener, state: Arc::clone(&self.0), mode: Mode::Allow })
    }

    /// The certificate that is presented to new connections, then the first of its chain and of the
    /// trusted authorities to expire, if that is earlier.
    #[must_use]
    pub fn expiring(&self) -> Vec<Certificate> {
        self.0.tls.get().expiring.clone()
    }

    /// Reads the files at once, instead of within a few seconds.
    pub fn refresh(&self) {
        self.0.tls.refresh();
    }
}

struct TlsListener {
    listener: Box<dyn Listener>,
    state: Arc<AcceptorState>,
    mode: Mode,
}

impl Listener for TlsListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (stream, from) = self.listener.accept().await?;
            let stream = AcceptedStream::new(stream, from, Arc::clone(&self.state), self.mode);
            Ok((Box::new(stream) as Stream, from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
