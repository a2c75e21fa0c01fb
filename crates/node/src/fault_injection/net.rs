//! A network whose connections to nodes and from clients can be cut and delayed.

use std::{io, net::SocketAddr, sync::Arc};

use mainstay_world::{Listener, Net, NetFuture, Stream, sleep};

use crate::fault_injection::{faults::Party, link::Link, stream::FaultyStream};

pub(crate) struct FaultyNet {
    pub(crate) net: Arc<dyn Net>,
    pub(crate) to_clients: Link,
    pub(crate) client_address: String,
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
