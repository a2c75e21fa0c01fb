//! An HTTP server on loopback that stands in for a webhook, a collector or a failing object store.

use std::{collections::BTreeMap, io, sync::Arc};

use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

/// Records requests, and responds to each with a status that the test chooses. It ends with the
/// test.
pub(crate) struct HttpReceiver {
    pub(crate) url: String,
    state: Arc<Mutex<ReceiverState>>,
}

struct ReceiverState {
    status: u16,
    requests: Vec<ReceivedRequest>,
}

#[derive(Debug, Clone)]
pub(crate) struct ReceivedRequest {
    /// The request line.
    pub(crate) line: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Value,
    /// The status of the response.
    pub(crate) status: u16,
}

impl HttpReceiver {
    pub(crate) async fn start(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let state = Arc::new(Mutex::new(ReceiverState { status, requests: Vec::new() }));
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((stream, _address)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Self { url, state }
    }

    pub(crate) fn respond_with(&self, status: u16) {
        self.state.lock().status = status;
    }

    /// All requests so far, oldest first.
    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        self.state.lock().requests.clone()
    }
}

async fn serve(stream: TcpStream, state: Arc<Mutex<ReceiverState>>) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    let Some(line) = lines.next_line().await? else { return Ok(()) };
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = lines.next_line().await?.unwrap_or_default().split_once(": ") {
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let length = headers.get("content-length").and_then(|length| length.parse().ok());
    let (mut stream, mut body) = (lines.into_inner(), vec![0; length.unwrap_or(0)]);
    stream.read_exact(&mut body).await?;
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let status = {
        let ReceiverState { status, requests } = &mut *state.lock();
        requests.push(ReceivedRequest { line, headers, body, status: *status });
        *status
    };
    let response = format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    stream.write_all(response.as_bytes()).await
}
