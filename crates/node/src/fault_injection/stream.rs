//! A connection that is used directly until a fault concerns it, and through a relay from then on.
//!
//! So a development cluster without faults is as fast as any other.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, Waker},
};

use mainstay_world::{Instant, Stream, sleep_until, spawn};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf, duplex, split},
    sync::mpsc,
};

use crate::fault_injection::link::Link;

const CHUNK_BYTES: usize = 64 * 1024;

/// The chunks in transit in one direction; a sender of more waits.
const CHUNKS_MAX: usize = 128;

/// The most bytes that arrive together over a link with a limited bandwidth.
const PIECE_BYTES: usize = 4 * 1024;

pub(crate) struct FaultyStream {
    stream: Stream,
    /// `None` once `stream` leads to the relay.
    outgoing: Option<Link>,
    /// The tasks that have last read and written. The relay takes their place at the socket.
    wakers: [Waker; 2],
}

const READER: usize = 0;
const WRITER: usize = 1;

impl FaultyStream {
    pub(crate) fn around(stream: Stream, outgoing: Link) -> Stream {
        let wakers = [Waker::noop().clone(), Waker::noop().clone()];
        Box::new(Self { stream, outgoing: Some(outgoing), wakers })
    }

    /// The stream to use now.
    fn current(&mut self, user: usize, context: &Context<'_>) -> Pin<&mut Stream> {
        if let Some(outgoing) = self.outgoing.take_if(|link| link.is_affected()) {
            let (own, relayed) = duplex(CHUNK_BYTES);
            let socket = std::mem::replace(&mut self.stream, Box::new(own));
            #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
            spawn(async move {
                let ((from_node, to_node), (from_socket, to_socket)) =
                    (split(relayed), split(socket));
                let incoming = outgoing.reversed();
                tokio::join!(
                    relay(from_node, to_socket, outgoing),
                    relay(from_socket, to_node, incoming)
                );
            });
            self.wakers.iter().for_each(Waker::wake_by_ref);
        }
        if self.outgoing.is_some() {
            self.wakers[user].clone_from(context.waker());
        }
        Pin::new(&mut self.stream)
    }
}

/// Copies one direction until either side ends. The end, too, is delayed and held back.
async fn relay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, link: Link) {
    let (sender, mut in_transit) = mpsc::channel(CHUNKS_MAX);
    let read = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let len = from.read(&mut buffer).await.unwrap_or(0);
            let chunk = (Instant::now() + link.delay(), buffer[..len].to_vec());
            if sender.send(chunk).await.is_err() || len == 0 {
                return std::future::pending::<()>().await;
            }
        }
    };
    let write = async {
        while let Some((due, bytes)) = in_transit.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            link.open_for(bytes.len()).await;
            if bytes.is_empty() || write_at_bandwidth(&mut to, &bytes, &link).await.is_err() {
                break;
            }
        }
        let _closed_already = to.shutdown().await;
    };
    tokio::select! {
        () = read => {}
        () = write => {}
    }
}

async fn write_at_bandwidth(
    to: &mut (impl AsyncWrite + Unpin),
    mut bytes: &[u8],
    link: &Link,
) -> io::Result<()> {
    let mut due = Instant::now();
    while !bytes.is_empty() {
        let (piece, rest) = bytes.split_at(bytes.len().min(PIECE_BYTES));
        let Some(time) = link.transfer_time(piece.len()) else { return to.write_all(bytes).await };
        due += time;
        sleep_until(due).await;
        to.write_all(piece).await?;
        bytes = rest;
    }
    Ok(())
}

impl AsyncRead for FaultyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.current(READER, context).poll_read(context, buffer)
    }
}

impl AsyncWrite for FaultyStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.current(WRITER, context).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.current(WRITER, context).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.current(WRITER, context).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mainstay_world::{Scope, timeout};
    use tokio::sync::watch;

    use super::*;
    use crate::fault_injection::faults::{InjectedFaults, LinkEffect, LinkFault, Party};

    #[tokio::test(start_paused = true)]
    async fn a_cut_holds_bytes_and_the_end_back_in_its_direction_and_a_delay_keeps_their_order() {
        let test = async {
            let (faults, receiver) = watch::channel(InjectedFaults::default());
            let (from, to) = (Party::Node("n1".to_owned()), Party::Clients);
            let inject = |effect| {
                let link = LinkFault { from: from.clone(), to: to.clone(), effect };
                faults.send_modify(|faults| faults.distances = vec![link]);
            };
            let (socket, mut client) = duplex(64);
            let link =
                Link { faults: receiver, from: from.clone(), to: to.clone(), is_reversed: false };
            let mut node = FaultyStream::around(Box::new(socket), link);
            node.write_all(b"a").await.expect("is written");
            assert_eq!(client.read_u8().await.expect("arrives"), b'a');

            inject(LinkEffect::Delay(100..=900));
            let sent = Instant::now();
            node.write_all(b"b").await.expect("is written");
            assert_eq!(client.read_u8().await.expect("arrives"), b'b');
            assert!(sent.elapsed() >= Duration::from_millis(100));

            inject(LinkEffect::Cut);
            node.write_all(b"cd").await.expect("is written");
            node.shutdown().await.expect("is closed");
            client.write_all(b"e").await.expect("is written");
            assert_eq!(node.read_u8().await.expect("arrives"), b'e');
            assert!(timeout(Duration::from_secs(60), client.read_u8()).await.is_err());

            faults.send_replace(InjectedFaults::default());
            let mut rest = Vec::new();
            client.read_to_end(&mut rest).await.expect("ends");
            assert_eq!(rest, b"cd");
        };
        Scope::production().run(Box::pin(test)).await;
    }

    /// How long a message of `bytes` takes from n1, which has dialled, to n2; `None` if it is held.
    async fn time_to_n2(from: &str, to: &str, effect: LinkEffect, bytes: usize) -> Option<u128> {
        let node = |name: &str| Party::Node(name.to_owned());
        let distances = vec![LinkFault { from: node(from), to: node(to), effect }];
        let (_faults, faults) = watch::channel(InjectedFaults { distances, ..Default::default() });
        let (socket, mut n2) = duplex(CHUNK_BYTES);
        let link = Link { faults, from: node("n1"), to: node("n2"), is_reversed: false };
        let (mut n1, sent) = (FaultyStream::around(Box::new(socket), link), Instant::now());
        n1.write_all(&vec![0; bytes]).await.expect("is written");
        timeout(Duration::from_secs(60), n2.read_exact(&mut vec![0; bytes])).await.ok()?.ok()?;
        Some(sent.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_is_held_or_slowed_by_its_size_and_by_who_has_dialled() {
        let test = async {
            for (from, to, effect, bytes, ms) in [
                ("n1", "n2", LinkEffect::Bandwidth(128), 32_000, Some(2_000)),
                ("n1", "n2", LinkEffect::DropLarge(1_400), 1_400, Some(0)),
                ("n1", "n2", LinkEffect::DropLarge(1_400), 1_401, None),
                ("n1", "n2", LinkEffect::Undialable, 1, None),
                ("n2", "n1", LinkEffect::Undialable, 1, Some(0)),
            ] {
                assert_eq!(time_to_n2(from, to, effect.clone(), bytes).await, ms, "{effect:?}");
            }
        };
        Scope::production().run(Box::pin(test)).await;
    }
}
