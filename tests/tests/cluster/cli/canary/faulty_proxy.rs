//! A proxy for the client port of a node that breaks one guarantee for the keys with a prefix.

use std::{collections::BTreeMap, io, sync::Arc};

use mainstay_tests::{Client, free_port, from_base64};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Every read of a key gets the response of the first one.
    StaleReads,
    /// The same, but these responses come from another epoch, as after a failover that lost writes.
    NewEpoch,
    /// Watches leave out deletions.
    DroppedDeletions,
    /// The lease of the key `expiring` ends as soon as the key is written.
    EarlyLeaseEnd,
}

#[derive(Default)]
struct State {
    faults: Vec<(String, Fault)>,
    first_responses: BTreeMap<String, Vec<u8>>,
}

pub(super) struct FaultyProxy {
    port: u16,
    state: Arc<Mutex<State>>,
    accepting: JoinHandle<()>,
}

impl FaultyProxy {
    pub(super) async fn to(node_port: u16) -> Self {
        let (port, state) = (free_port(), Arc::<Mutex<State>>::default());
        let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("the port is free");
        let shared = Arc::clone(&state);
        let accepting = tokio::spawn(async move {
            while let Ok((client, _from)) = listener.accept().await {
                tokio::spawn(serve(client, node_port, Arc::clone(&shared)));
            }
        });
        Self { port, state, accepting }
    }

    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(super) fn plant(&self, prefix: &str, fault: Fault) {
        self.state.lock().faults.push((prefix.to_owned(), fault));
    }
}

impl Drop for FaultyProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Serves one request, and asks the node to close the connection after its response.
async fn serve(client: TcpStream, node_port: u16, state: Arc<Mutex<State>>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut client = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    let len = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; len.map_or(0, |len| len.parse().expect("a length"))];
    client.read_exact(&mut body).await?;
    let (line, headers) = head.split_once(" HTTP/1.1\r\n").expect("a request");
    let key = key_of(line);
    let fault = state.lock().faults.iter().find(|(it, _)| key.starts_with(it)).map(|it| it.1);

    let drops = fault == Some(Fault::DroppedDeletions) && line.starts_with("GET /v1/watch");
    let filter = if drops { "&filter=no_delete" } else { "" };
    let head = format!("{line}{filter} HTTP/1.1\r\nconnection: close\r\n{headers}");
    let mut node = TcpStream::connect(("127.0.0.1", node_port)).await?;
    node.write_all(&[head.as_bytes(), &body].concat()).await?;
    if line.starts_with("GET /v1/watch") {
        return tokio::io::copy(&mut node, &mut client).await.map(|_bytes| ());
    }
    let mut response = Vec::new();
    node.read_to_end(&mut response).await?;
    if fault == Some(Fault::NewEpoch) && line.starts_with("GET ") {
        let text = String::from_utf8(response).expect("the canary's values are text");
        response = text.replace("mainstay-epoch: ", "mainstay-epoch: 1").into_bytes();
    }
    if matches!(fault, Some(Fault::StaleReads | Fault::NewEpoch)) && line.starts_with("GET ") {
        response = state.lock().first_responses.entry(key).or_insert(response).clone();
    }
    if fault == Some(Fault::EarlyLeaseEnd)
        && let Some((_path, lease)) = line.split_once("/expiring?lease=")
    {
        let node = Client::new(&format!("http://127.0.0.1:{node_port}"));
        node.request("DELETE", &format!("/v1/leases/{lease}")).response().await;
    }
    client.write_all(&response).await
}

/// The key of a request for one key, or the prefix of a watch; otherwise empty.
fn key_of(line: &str) -> String {
    if let Some(query) = line.strip_prefix("GET /v1/watch?prefix_base64=") {
        let encoded = query.split('&').next().unwrap_or_default();
        let prefix = encoded.replace("%3D", "=").replace("%2F", "/").replace("%2B", "+");
        return String::from_utf8(from_base64(&prefix)).expect("the prefix is text");
    }
    line.split_once(" /v1/kv/").map(|(_method, key)| key.to_owned()).unwrap_or_default()
}
