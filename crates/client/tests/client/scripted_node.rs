//! A node that serves each request with the next reply of a script.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    io,
    sync::Arc,
    time::Duration,
};

use mainstay_client::{Client, ClientOptions, Endpoint};
use mainstay_world::{Listener, Net, NetFuture, Stream, spawn};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The reaction to one request.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    /// Respond and keep the connection open.
    Respond(String),
    /// Respond and close the connection, without announcing it in a header.
    RespondThenClose(String),
    /// Close the connection without a response.
    Drop,
    /// Never responds.
    Silence,
    /// Start a stream of events or results, and close the connection.
    EventsThenClose(String),
    /// Start such a stream, and then send nothing more.
    EventsThenSilence(String),
}

/// A received request.
#[derive(Debug, Clone)]
pub(crate) struct Seen {
    pub(crate) line: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
    /// The number of its connection, from 0.
    pub(crate) connection: usize,
}

/// A running node.
pub(crate) struct Node {
    pub(crate) endpoint: Endpoint,
    seen: Arc<Mutex<Vec<Seen>>>,
}

#[derive(Clone)]
struct Script {
    replies: Arc<Mutex<VecDeque<Reply>>>,
    seen: Arc<Mutex<Vec<Seen>>>,
    connections: usize,
}

thread_local! {
    /// The endpoints of the test that runs on this thread, by address; a dead one has no script.
    static ENDPOINTS: RefCell<BTreeMap<String, Option<Script>>> = RefCell::default();
}

fn new_endpoint(script: Option<Script>) -> Endpoint {
    ENDPOINTS.with_borrow_mut(|endpoints| {
        let address = format!("127.0.0.1:{}", 10_000 + endpoints.len());
        endpoints.insert(address.clone(), script);
        address.parse().expect("an endpoint")
    })
}

/// Connects to the scripted nodes of this test.
pub(crate) struct MemoryNet;

impl Net for MemoryNet {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        let connected = ENDPOINTS.with_borrow_mut(|endpoints| {
            let script = endpoints.get_mut(address)?.as_mut()?;
            let (near, far) = tokio::io::duplex(64 * 1024);
            spawn(serve(Box::new(far), script.clone(), script.connections));
            script.connections += 1;
            Some(Box::new(near) as Stream)
        });
        Box::pin(async { connected.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()) })
    }

    fn bind<'a>(&'a self, _address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        unreachable!("a client does not listen")
    }
}

impl Node {
    /// Starts a node with this script; after its end, requests get no response.
    pub(crate) fn start(replies: impl IntoIterator<Item = Reply>) -> Self {
        let replies = Arc::new(Mutex::new(replies.into_iter().collect()));
        let seen = Arc::new(Mutex::new(Vec::new()));
        let script = Script { replies, seen: Arc::clone(&seen), connections: 0 };
        Self { endpoint: new_endpoint(Some(script)), seen }
    }

    /// All requests received so far.
    pub(crate) fn seen(&self) -> Vec<Seen> {
        self.seen.lock().clone()
    }
}

async fn serve(mut stream: Stream, script: Script, connection: usize) {
    while let Some(request) = read_request(&mut stream, connection).await {
        script.seen.lock().push(request);
        let reply = script.replies.lock().pop_front();
        let (bytes, goes_on) = match reply.unwrap_or(Reply::Silence) {
            Reply::Respond(text) => (text, true),
            Reply::RespondThenClose(text) => (text, false),
            Reply::Drop => return,
            Reply::Silence => (String::new(), true),
            Reply::EventsThenClose(text) => (events(&text), false),
            Reply::EventsThenSilence(text) => (events(&text), true),
        };
        if stream.write_all(bytes.as_bytes()).await.is_err() || !goes_on {
            return;
        }
    }
}

async fn read_request(stream: &mut Stream, connection: usize) -> Option<Seen> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    let head = String::from_utf8(head).expect("a request is text");
    let mut lines = head.lines();
    let line = lines.next().expect("a request has a first line").to_owned();
    let headers: BTreeMap<_, _> = lines
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        .collect();
    let len = headers.get("content-length").map_or(0, |len| len.parse().expect("a length"));
    let mut body = vec![0; len];
    stream.read_exact(&mut body).await.ok()?;
    let body = String::from_utf8(body).expect("the tests send text");
    Some(Seen { line, headers, body, connection })
}

/// A successful response with a JSON body.
pub(crate) fn json(body: &str) -> Reply {
    Reply::Respond(response(200, &[("mainstay-revision", "9"), ("mainstay-term", "2")], body))
}

/// A problem document.
pub(crate) fn problem(status: u16, code: &str, took_effect: &str, more: &str) -> Reply {
    let body = format!(
        r#"{{"status":{status},"title":"title","detail":"detail of {code}","code":"{code}","took_effect":"{took_effect}"{more}}}"#
    );
    Reply::Respond(response(status, &[("mainstay-revision", "9")], &body))
}

/// The bytes of a response.
pub(crate) fn response(status: u16, headers: &[(&str, &str)], body: &str) -> String {
    let mut text = format!("HTTP/1.1 {status} Reason\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in headers {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    text + "\r\n" + body
}

fn events(text: &str) -> String {
    let len = text.len();
    format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{len:x}\r\n{text}\r\n")
}

/// A client with a timeout of a second and a half, without discovery and sessions.
pub(crate) fn client(endpoints: &[&Endpoint]) -> Client {
    Client::new(Arc::new(MemoryNet), options(endpoints))
}

pub(crate) fn options(endpoints: &[&Endpoint]) -> ClientOptions {
    ClientOptions {
        discover: false,
        sessions: false,
        timeout: Duration::from_millis(1500),
        attempt_timeout: Duration::from_millis(500),
        unreachable_patience: Duration::from_millis(100),
        watch_patience: Duration::from_millis(500),
        watch_silence_max: Duration::from_millis(300),
        ..ClientOptions::new(endpoints.iter().map(|endpoint| (*endpoint).clone()).collect())
    }
}

/// An endpoint without a listener.
pub(crate) fn dead_endpoint() -> Endpoint {
    new_endpoint(None)
}
