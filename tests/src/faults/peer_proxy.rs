//! A proxy for the peer port of a node.
//!
//! All frames are forwarded, except that the replication of the log can be stopped right after an
//! entry with a certain content. So a test can cut a leader off between two entries. The proxy only
//! knows the framing of the peer protocol and the kind of frame that carries log entries.

use std::sync::Arc;

use tokio::{
    io::{self, AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
    task::JoinHandle,
};

use crate::free_ports::free_port;

/// The kind of the frames with log entries.
const APPEND: u8 = 5;

/// A limit above the size of any valid frame. A longer one means that the proxy misreads the
/// protocol.
const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The treatment of frames with log entries.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Gate {
    /// All are forwarded.
    Open,
    /// They are forwarded up to and including the first one that contains these bytes.
    Until(Vec<u8>),
    /// None is forwarded.
    Closed,
}

/// A port that forwards to a node's peer port until it is dropped.
#[derive(Debug)]
pub struct PeerProxy {
    port: u16,
    gate: Arc<watch::Sender<Gate>>,
    accepting: JoinHandle<()>,
}

impl PeerProxy {
    /// Creates a proxy for the peer port at `target`, which forwards all frames.
    ///
    /// # Panics
    /// If no port is available.
    pub async fn to(target: String) -> Self {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("the port is free");
        let gate = Arc::new(watch::Sender::new(Gate::Open));
        let shared = Arc::clone(&gate);
        let accepting = tokio::spawn(async move {
            while let Ok((dialler, _from)) = listener.accept().await {
                // If the node is not running, the connection is closed.
                let Ok(node) = TcpStream::connect(&target).await else { continue };
                tokio::spawn(forward(dialler, node, Arc::clone(&shared)));
            }
        });
        Self { port, gate, accepting }
    }

    /// The address that peers must use for the node.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Stops the log right after the next frame that contains `mark`.
    pub fn close_after(&self, mark: &[u8]) {
        self.gate.send_replace(Gate::Until(mark.to_vec()));
    }

    /// Whether the log is stopped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        *self.gate.borrow() == Gate::Closed
    }

    /// Forwards log entries again. The stopped frames are lost, because their connections are
    /// closed.
    pub fn open(&self) {
        self.gate.send_replace(Gate::Open);
    }
}

impl Drop for PeerProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Forwards one connection until either end closes it or a frame is stopped.
async fn forward(dialler: TcpStream, node: TcpStream, gate: Arc<watch::Sender<Gate>>) {
    for stream in [&dialler, &node] {
        // Without `TCP_NODELAY` frames may be delayed, but they still arrive.
        let _set = stream.set_nodelay(true);
    }
    let (from_dialler, mut to_dialler) = dialler.into_split();
    let (mut from_node, to_node) = node.into_split();
    tokio::select! {
        _ended = forward_frames(from_dialler, to_node, &gate) => {}
        _ended = io::copy(&mut from_node, &mut to_dialler) => {}
    }
}

async fn forward_frames(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    gate: &watch::Sender<Gate>,
) -> io::Result<()> {
    loop {
        let mut head = [0; 8];
        from.read_exact(&mut head).await?;
        let len = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
        assert!(len <= FRAME_BYTES_MAX, "{len} bytes are no frame of a peer");
        let mut rest = vec![0; len];
        from.read_exact(&mut rest).await?;
        if rest.first() == Some(&APPEND) && is_stopped(gate, &rest) {
            // The connection stays open without an error until the gate is opened, and is closed
            // then.
            let mut changes = gate.subscribe();
            let _opened = changes.wait_for(|gate| *gate != Gate::Closed).await;
            return Ok(());
        }
        to.write_all(&head).await?;
        to.write_all(&rest).await?;
    }
}

/// Whether a frame with log entries is stopped. Closes the gate after a frame with the expected
/// content.
fn is_stopped(gate: &watch::Sender<Gate>, frame: &[u8]) -> bool {
    let mut stopped = false;
    gate.send_if_modified(|gate| match gate {
        Gate::Open => false,
        Gate::Closed => {
            stopped = true;
            false
        }
        Gate::Until(mark) => {
            let holds = frame.windows(mark.len()).any(|bytes| bytes == &mark[..]);
            if holds {
                *gate = Gate::Closed;
            }
            holds
        }
    });
    stopped
}
