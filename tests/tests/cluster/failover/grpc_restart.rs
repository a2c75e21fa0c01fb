//! Nodes are restarted one after the other while a gRPC client writes as etcd's Go client does: to
//! every node that has completed the HTTP/2 handshake, and without repeating a write that a node
//! has responded. Each node is written to over TCP and over a Unix socket.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use h2::client::SendRequest;
use mainstay_tests::{Cluster, Signal, until};
use mainstay_world::{Net as _, RealNet};

use crate::PROGRAM;

/// A gRPC message that puts the key `k`.
const PUT: Bytes = Bytes::from_static(b"\0\0\0\0\x03\x0a\x01k");

/// The interval between attempts to connect.
const REDIAL: Duration = Duration::from_millis(2);

/// Connects, and waits for the settings of the node.
async fn connect(address: &str) -> Option<SendRequest<Bytes>> {
    let stream = RealNet.connect(address).await.ok()?;
    // The settings raise the limit on streams.
    let mut builder = h2::client::Builder::new();
    let (client, connection) = builder.initial_max_send_streams(0).handshake(stream).await.ok()?;
    let mut connection = Box::pin(connection);
    let is_open = poll_fn(|context| match connection.as_mut().poll(context) {
        Poll::Ready(_ended) => Poll::Ready(false),
        Poll::Pending if connection.max_concurrent_send_streams() > 0 => Poll::Ready(true),
        Poll::Pending => Poll::Pending,
    });
    is_open.await.then(|| {
        tokio::spawn(connection);
        client
    })
}

/// Writes once. Returns `false` if the node has certainly not read the call, which gRPC then sends
/// elsewhere by itself.
async fn put(client: &mut SendRequest<Bytes>) -> bool {
    let request = http::Request::post("http://node/etcdserverpb.KV/Put");
    let request = request.header("content-type", "application/grpc").body(()).expect("is valid");
    let Ok((response, mut body)) = client.send_request(request, false) else { return false };
    // The response has the same error.
    let _sent = body.send_data(PUT, true);
    let (head, mut body) = match response.await {
        Ok(response) => response.into_parts(),
        Err(error) if error.is_go_away() => return false,
        Err(error) => panic!("the outcome of a write is unknown: {error}"),
    };
    assert_eq!(head.headers.get("grpc-message"), None, "a write was refused");
    let response = body.data().await.expect("has a message").expect("is whole");
    body.flow_control().release_capacity(response.len()).expect("was received");
    true
}

/// Writes through one node whenever it is connected, and counts the writes.
async fn write(address: String, written: Arc<AtomicUsize>, stop: Arc<AtomicBool>) {
    let mut redial = tokio::time::interval(REDIAL);
    while !stop.load(Ordering::Relaxed) {
        redial.tick().await;
        let Some(mut client) = connect(&address).await else { continue };
        while !stop.load(Ordering::Relaxed) && put(&mut client).await {
            written.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_rolling_restart_fails_no_write_of_a_grpc_client() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let mut addresses = Vec::new();
    for at in 0..3 {
        let port = format!("127.0.0.1:{}", cluster[at].plan.client_port);
        let socket = format!("unix://{}/{at}.socket", cluster.directory().display());
        let urls = format!("http://{port},{socket}");
        cluster[at].plan.extra.extend(["--listen-client-urls".to_owned(), urls]);
        addresses.extend([port, socket]);
    }
    cluster.start_all();
    cluster.serves().await;
    // Reading these takes a starting node long enough for clients to connect.
    for key in 0..8 {
        let put = cluster[0].client().put(&format!("large/{key}"), "x".repeat(1_000_000));
        put.response().await.expect_status(200);
    }
    let stop = Arc::<AtomicBool>::default();
    let start_writer = |address| {
        let written = Arc::<AtomicUsize>::default();
        (tokio::spawn(write(address, Arc::clone(&written), Arc::clone(&stop))), written)
    };
    let writers: Vec<_> = addresses.into_iter().map(start_writer).collect();
    let all_nodes_write = async || {
        for (writer, written) in &writers {
            let wanted = written.load(Ordering::Relaxed) + 20;
            until("more writes through every node", async || {
                assert!(!writer.is_finished(), "a write failed");
                if written.load(Ordering::Relaxed) >= wanted { Ok(()) } else { Err("too few") }
            })
            .await;
        }
    };
    all_nodes_write().await;
    let leader = cluster.leader().await;
    for at in cluster.others(leader).into_iter().chain([leader]) {
        cluster[at].signal(Signal::Terminate);
        assert_eq!(cluster[at].ended().await, 0);
        cluster.start(at);
        cluster.serves().await;
        all_nodes_write().await;
    }
    stop.store(true, Ordering::Relaxed);
    for (writer, _written) in writers {
        writer.await.expect("no write failed");
    }
}
