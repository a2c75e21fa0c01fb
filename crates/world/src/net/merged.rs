//! Several listeners as one, so that all of them share limits, start and shutdown.

use std::{io, net::SocketAddr};

use futures_util::future::select_all;

use crate::net::{Listener, NetFuture, Stream};

/// A listener that accepts the connections of all `listeners` and has the address of the first;
/// `None` if there is none. They must lose no connection when a pending `accept` is dropped.
#[must_use]
pub fn merge_listeners(mut listeners: Vec<Box<dyn Listener>>) -> Option<Box<dyn Listener>> {
    if listeners.len() <= 1 {
        return listeners.pop();
    }
    Some(Box::new(MergedListener { listeners, next: 0 }))
}

struct MergedListener {
    listeners: Vec<Box<dyn Listener>>,
    /// The one that is asked first. They take turns, so that a busy one starves no other.
    next: usize,
}

impl Listener for MergedListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (earlier, later) = self.listeners.split_at_mut(self.next);
            let accepting = later.iter_mut().chain(earlier).map(|listener| listener.accept());
            let (accepted, at, others) = select_all(accepting).await;
            drop(others);
            self.next = (self.next + at + 1) % self.listeners.len();
            accepted
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listeners[0].local_addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Always has a connection, from the port that it is named after.
    struct Busy(u16);

    impl Listener for Busy {
        fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
            Box::pin(
                async move { Ok((Box::new(tokio::io::empty()) as Stream, self.local_addr()?)) },
            )
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], self.0).into())
        }
    }

    #[tokio::test]
    async fn busy_listeners_take_turns() {
        let listeners = (1..=3).map(|port| Box::new(Busy(port)) as _).collect();
        let mut merged = merge_listeners(listeners).expect("there are some");
        for port in [1, 2, 3, 1] {
            assert_eq!(merged.accept().await.expect("accepts").1.port(), port);
            assert_eq!(merged.local_addr().expect("has one").port(), 1);
        }
    }
}
