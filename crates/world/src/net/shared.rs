//! A listener that several users take turns with; its socket stays bound while one of them has it.

use std::{io, net::SocketAddr, sync::Arc};

use tokio::sync::Mutex;

use crate::net::{Listener, NetFuture, Stream};

/// A handle to a listener; each connection is accepted through one of its clones.
#[derive(Clone)]
pub struct SharedListener {
    listener: Arc<Mutex<Box<dyn Listener>>>,
    address: Result<SocketAddr, io::ErrorKind>,
}

impl SharedListener {
    /// Shares `listener`.
    #[must_use]
    pub fn new(listener: Box<dyn Listener>) -> Self {
        let address = listener.local_addr().map_err(|error| error.kind());
        Self { listener: Arc::new(Mutex::new(listener)), address }
    }
}

impl Listener for SharedListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move { self.listener.lock().await.accept().await })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address?)
    }
}
