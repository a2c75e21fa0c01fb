//! A node of one member in a temporary directory, and a client that sends requests exactly as given.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use mainstay_node::{Config, ExitReason, Listeners, Options, Profile, RunError};
use mainstay_world::{
    Buggify, Disk, MemoryHistory, Net, RealDisk, RealNet, Scope, World,
    test_support::{WAIT_TIMEOUT, temporary_directory},
};
use serde_json::Value;
use tokio::{sync::oneshot, task::JoinHandle};

/// A running node.
pub(crate) struct Node {
    pub(crate) address: String,
    pub(crate) history: Arc<MemoryHistory>,
    pub(crate) scope: Scope,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<ExitReason, RunError>>,
    pub(crate) directory: tempfile::TempDir,
}

/// The response of a node.
#[derive(Debug)]
pub(crate) struct TestResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl TestResponse {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error} in {:?}", self.body))
    }

    /// The body without the line break with which all JSON must end.
    pub(crate) fn json_line(&self) -> &str {
        let text = str::from_utf8(&self.body).expect("is text");
        text.strip_suffix('\n').expect("JSON ends with a line break")
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().expect("headers are text"))
    }

    /// The code of a problem document; asserts that the rest of the document is well-formed.
    pub(crate) fn code(&self) -> String {
        let document = self.json();
        assert_eq!(self.header("content-type"), "application/problem+json");
        assert_eq!(document["status"], self.status.as_u16());
        for member in ["type", "title", "detail", "code", "took_effect"] {
            assert!(document[member].is_string(), "{member} is missing in {document}");
        }
        assert_eq!(document["retry_after_ms"].is_number(), !self.header("retry-after").is_empty());
        document["code"].as_str().expect("a code is a string").to_owned()
    }
}

/// Runs a test against a node that leads its cluster of one.
pub(crate) fn with_node<F: Future<Output = Node>>(test: impl FnOnce(Node) -> F) {
    let reason = with_node_on(|disk| disk, test);
    assert_eq!(reason, ExitReason::Requested);
}

/// Runs a test against a node whose disks are wrapped; returns why the node ended.
pub(crate) fn with_node_on<F: Future<Output = Node>>(
    wrap: impl Fn(Arc<dyn Disk>) -> Arc<dyn Disk>,
    test: impl FnOnce(Node) -> F,
) -> ExitReason {
    run(&wrap, Arc::new(RealNet), Box::new(|node| Box::pin(test(node))))
}

/// Runs a test against a node on a network of the test's choice.
pub(crate) fn with_node_on_net<F: Future<Output = Node>>(
    net: Arc<dyn Net>,
    test: impl FnOnce(Node) -> F,
) {
    let reason = run(&|disk| disk, net, Box::new(|node| Box::pin(test(node))));
    assert_eq!(reason, ExitReason::Requested);
}

/// A type-erased test, so that the code that runs it is compiled once instead of once per test.
type Test<'a> = Box<dyn FnOnce(Node) -> Pin<Box<dyn Future<Output = Node> + 'a>> + 'a>;

fn run(
    wrap: &dyn Fn(Arc<dyn Disk>) -> Arc<dyn Disk>,
    net: Arc<dyn Net>,
    test: Test<'_>,
) -> ExitReason {
    let runtime = mainstay_node::runtime(mainstay_node::RuntimeKind::CurrentThread);
    runtime.expect("a runtime").block_on(Box::pin(async {
        let node = Node::start(wrap, net, Buggify::none()).await;
        let node = test(node).await;
        node.stop().await
    }))
}

impl Node {
    pub(crate) async fn start(
        wrap: &dyn Fn(Arc<dyn Disk>) -> Arc<dyn Disk>,
        net: Arc<dyn Net>,
        buggify: Buggify,
    ) -> Self {
        let directory = temporary_directory();
        let disk = |name| {
            let disk = RealDisk::start(directory.path(), name).expect("a disk thread");
            wrap(Arc::new(disk))
        };
        let history = Arc::new(MemoryHistory::default());
        let world = World {
            log_disk: disk("log-disk"),
            snapshot_disk: disk("snapshot-disk"),
            net,
            history: Arc::clone(&history) as _,
            archive: None,
            buggify,
        };
        let listeners = Listeners {
            client: RealNet.bind("127.0.0.1:0").await.expect("binds"),
            peer: RealNet.bind("127.0.0.1:0").await.expect("binds"),
        };
        let address = listeners.client.local_addr().expect("has an address").to_string();
        let peer = listeners.peer.local_addr().expect("has an address");
        let options = Options {
            name: Some("n1".to_owned()),
            client_addr: Some(address.clone()),
            peer_addr: Some(peer.to_string()),
            bootstrap: Some(vec![format!("n1={peer}")]),
            profile: Some(Profile::Wan),
            // Set explicitly, because the default depends on the machine.
            quota_bytes: Some(8 * 1024 * 1024 * 1024),
            ..Options::default()
        };
        let config = Config::resolve(options, Options::default(), Options::default())
            .expect("the options are usable");
        let (stop, stopped) = oneshot::channel::<()>();
        let running = async move {
            let shutdown = async {
                let _told = stopped.await;
            };
            mainstay_node::run_in(world, listeners, config, shutdown).await
        };
        let scope = Scope::production();
        let task = mainstay_world::spawn(scope.clone().run(Box::pin(running)));
        let node = Self { address, history, scope, stop: Some(stop), task, directory };
        node.until("the node is ready", async |node| {
            match node.try_send("GET", "/health/ready", &[], Bytes::new()).await {
                Some(response) => response.status == StatusCode::OK,
                None => false,
            }
        })
        .await;
        // The first entry of a new cluster sets its format and its settings, and must not fall
        // between two requests of a test.
        node.until("the newest format is in force", async |node| {
            let formats = node.get("/v1/node").await.json()["formats"].take();
            formats["in_force"] == formats["newest"]
        })
        .await;
        node
    }

    /// Tells the node to stop and waits until it has.
    pub(crate) async fn stop(mut self) -> ExitReason {
        drop(self.stop.take());
        self.ended().await.expect("ran")
    }

    /// Waits until the node has ended.
    pub(crate) async fn ended(&mut self) -> Result<ExitReason, RunError> {
        let ended = mainstay_world::timeout(WAIT_TIMEOUT, &mut self.task).await;
        ended.expect("the node stops in time").expect("the node does not panic")
    }

    /// Tells the node to stop, without waiting for it.
    pub(crate) fn begin_to_stop(&mut self) {
        drop(self.stop.take());
    }

    /// Waits until something holds.
    pub(crate) async fn until(&self, what: &str, mut holds: impl AsyncFnMut(&Self) -> bool) {
        let waited = mainstay_world::timeout(WAIT_TIMEOUT, async {
            while !holds(self).await {
                mainstay_world::sleep(Duration::from_millis(5)).await;
            }
        });
        assert!(waited.await.is_ok(), "waited in vain until {what}");
    }

    /// Sends a request on a connection of its own.
    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> TestResponse {
        let response = self.try_send(method, path, headers, body.into()).await;
        response.unwrap_or_else(|| panic!("{method} {path} got no response"))
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, &[], Bytes::new()).await
    }

    pub(crate) async fn put(&self, path: &str, body: impl Into<Bytes>) -> TestResponse {
        self.send("PUT", path, &[], body).await
    }

    pub(crate) async fn post(&self, path: &str, body: impl Into<Bytes>) -> TestResponse {
        self.send("POST", path, &[], body).await
    }

    pub(crate) async fn delete(&self, path: &str) -> TestResponse {
        self.send("DELETE", path, &[], Bytes::new()).await
    }

    async fn try_send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Option<TestResponse> {
        let response = self.open(method, path, headers, body).await?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.ok()?.to_bytes();
        Some(TestResponse { status: head.status, headers: head.headers, body })
    }

    /// Sends a request and returns the response without reading its body.
    pub(crate) async fn open(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Option<http::Response<Incoming>> {
        let stream = RealNet.connect(&self.address).await.ok()?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
        mainstay_world::spawn(async {
            let _ended = connection.await;
        });
        let method = Method::from_bytes(method.as_bytes()).expect("is a method");
        let mut request = Request::builder().method(method).uri(path).header("host", "node");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body)).expect("is a request");
        sender.send_request(request).await.ok()
    }
}

/// Runs `what` with the clock paused: whenever all tasks are idle, it jumps to the next timer. It
/// also jumps while a disk works, so `what` must not wait for one.
pub(crate) async fn in_fast_time<T>(what: impl Future<Output = T>) -> T {
    tokio::time::pause();
    let done = what.await;
    tokio::time::resume();
    done
}

/// Spawns the background tasks of an HTTP/2 client.
#[derive(Clone)]
pub(crate) struct Spawn;

impl<F> hyper::rt::Executor<F> for Spawn
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        mainstay_world::spawn(future);
    }
}
