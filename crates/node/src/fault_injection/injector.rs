//! Follows the file of faults, and wraps the network and the object store in them.

use std::{fs, io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{
    BoxFuture, Listener, Net, NetFuture, ObjectError, ObjectErrorKind, ObjectStore, Stream, sleep,
    spawn,
};
use tokio::sync::watch;
use tracing::warn;

use crate::fault_injection::{
    faults::{InjectedFaults, Party},
    link::Link,
    stream::FaultyStream,
};

/// How often a node reads the file.
pub const READ_INTERVAL: Duration = Duration::from_millis(50);

/// The faults of one node.
#[derive(Debug, Clone)]
pub struct FaultInjector {
    name: String,
    faults: watch::Receiver<InjectedFaults>,
}

impl FaultInjector {
    /// Follows the file at `path` for the node `name`, until all clones and wrappers are dropped.
    /// While the file cannot be read, the faults stay as they are.
    #[must_use]
    pub fn follow(path: PathBuf, name: String) -> Self {
        let (sender, faults) = watch::channel(InjectedFaults::default());
        let mut known = Vec::new();
        let mut read = move || {
            if let Some(bytes) = fs::read(&path).ok().filter(|bytes| *bytes != known) {
                match serde_json::from_slice::<InjectedFaults>(&bytes) {
                    Ok(faults) => drop(sender.send_replace(faults)),
                    Err(error) => {
                        warn!(%error, path = %path.display(), "the faults are unreadable")
                    }
                }
                known = bytes;
            }
            !sender.is_closed()
        };
        // A node that starts during a partition must not get through it first.
        read();
        #[expect(clippy::disallowed_methods, reason = "it ends with the injector")]
        spawn(async move {
            while read() {
                sleep(READ_INTERVAL).await;
            }
        });
        Self { name, faults }
    }

    /// What the active faults do, as clauses.
    #[must_use]
    pub fn descriptions(&self) -> Vec<String> {
        self.faults.borrow().faults.iter().map(|fault| fault.description.clone()).collect()
    }

    /// `net` with the faults. Connections that it accepts at `client_address` are those of clients.
    #[must_use]
    pub fn net(&self, net: Arc<dyn Net>, client_address: String) -> Arc<dyn Net> {
        Arc::new(FaultyNet { net, to_clients: self.link_to(Party::Clients), client_address })
    }

    /// `store` with the faults.
    #[must_use]
    pub fn store(&self, store: Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore> {
        Arc::new(FaultyStore { store, link: self.link_to(Party::Store) })
    }

    fn link_to(&self, to: Party) -> Link {
        Link {
            faults: self.faults.clone(),
            from: Party::Node(self.name.clone()),
            to,
            is_reversed: false,
        }
    }
}

/// A network whose connections to nodes and from clients can be cut and delayed.
struct FaultyNet {
    net: Arc<dyn Net>,
    to_clients: Link,
    client_address: String,
}

impl Net for FaultyNet {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        Box::pin(async move {
            let name = self.to_clients.faults.borrow().addresses.get(address).cloned();
            let Some(name) = name else { return self.net.connect(address).await };
            let outgoing = Link { to: Party::Node(name), ..self.to_clients.clone() };
            if !outgoing.connect_delay().is_zero() {
                sleep(outgoing.connect_delay()).await;
            }
            // The handshake of TCP.
            for link in [&outgoing, &outgoing.reversed()] {
                link.open().await;
                let delay = link.delay();
                if !delay.is_zero() {
                    sleep(delay).await;
                }
            }
            Ok(FaultyStream::around(self.net.connect(address).await?, outgoing))
        })
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        Box::pin(async move {
            let listener = self.net.bind(address).await?;
            if address != self.client_address {
                return Ok(listener);
            }
            let outgoing = self.to_clients.clone();
            Ok(Box::new(FaultyListener { listener, outgoing }) as Box<dyn Listener>)
        })
    }

    fn connections_max(&self) -> usize {
        self.net.connections_max()
    }
}

struct FaultyListener {
    listener: Box<dyn Listener>,
    outgoing: Link,
}

impl Listener for FaultyListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (stream, peer) = self.listener.accept().await?;
            Ok((FaultyStream::around(stream, self.outgoing.clone()), peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// An object store that can be out of reach, or far away.
struct FaultyStore {
    store: Arc<dyn ObjectStore>,
    link: Link,
}

type Call<'a, T> = BoxFuture<'a, Result<T, ObjectError>>;

impl FaultyStore {
    fn call<'a, T: 'a>(&'a self, call: impl FnOnce() -> Call<'a, T> + Send + 'a) -> Call<'a, T> {
        Box::pin(async move {
            let delay = self.link.delay();
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if self.link.is_cut() {
                let why = "`mainstay dev` has cut this node off from the store";
                return Err(ObjectError::new(ObjectErrorKind::Temporary, why));
            }
            call().await
        })
    }
}

impl ObjectStore for FaultyStore {
    fn location(&self) -> &str {
        self.store.location()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Call<'a, ()> {
        self.call(move || self.store.create(name, bytes))
    }

    fn get<'a>(&'a self, name: &'a str, bytes_max: usize) -> Call<'a, Bytes> {
        self.call(move || self.store.get(name, bytes_max))
    }

    fn list<'a>(&'a self, prefix: &'a str, after: &'a str) -> Call<'a, Vec<String>> {
        self.call(move || self.store.list(prefix, after))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.call(move || self.store.delete(name))
    }
}
