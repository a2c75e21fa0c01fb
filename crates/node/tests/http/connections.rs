//! Connections: which ones stay open while idle, and which are closed at the limit.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use mainstay_world::{Instant, Listener, Net, NetFuture, RealNet, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::{Node, in_fast_time, with_node, with_node_on_net};

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A frame of HTTP/2 without settings, and the response to one (RFC 9113, 6.5).
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
const SETTINGS_TAKEN: &[u8] = b"\0\0\0\x04\x01\0\0\0\0";

/// Longer than any connection may be idle.
const VERY_LONG: Duration = Duration::from_secs(2_000);

/// How long it takes until the node closes a connection; `None` if it stays very long.
async fn closed_after(stream: &mut Stream) -> Option<Duration> {
    let began = Instant::now();
    let reading = async {
        let mut sink = [0; 1024];
        while !matches!(stream.read(&mut sink).await, Ok(0) | Err(_)) {}
    };
    mainstay_world::timeout(VERY_LONG, reading).await.ok().map(|()| began.elapsed())
}

async fn connect(node: &Node) -> Stream {
    RealNet.connect(&node.address).await.expect("connects")
}

#[test]
#[ignore = "second tier"]
fn a_quiet_json_watch_stays_for_as_long_as_its_client() {
    with_node(async |node| {
        let wanted = Bytes::from_static(br#"{"create_request":{"key":"cXVpZXQ="}}"#);
        let watch = node.open("POST", "/v3/watch", &[], wanted).await.expect("gets a response");
        assert_eq!(watch.headers()["x-accel-buffering"], "no");
        let mut body = watch.into_body();
        let created = body.frame().await.expect("goes on").expect("is whole");
        assert!(created.is_data());
        let quiet = in_fast_time(mainstay_world::timeout(VERY_LONG, body.frame())).await;
        assert!(quiet.is_err(), "the watch was cut off: {quiet:?}");
        node.until("the key is written", async |node| {
            node.put("/v1/kv/quiet", "1").await.status == 200
        })
        .await;
        let told = body.frame().await.expect("goes on").expect("is whole");
        let told = String::from_utf8_lossy(told.data_ref().expect("is data")).into_owned();
        assert!(told.contains("cXVpZXQ="), "{told}");
        node
    });
}

#[test]
#[ignore = "second tier"]
fn an_http2_client_may_connect_long_before_its_first_call() {
    with_node(async |node| {
        let stream = hyper_util::rt::TokioIo::new(connect(&node).await);
        let handshake = hyper::client::conn::http2::handshake(crate::harness::Spawn, stream).await;
        let (mut sender, connection) = handshake.expect("speaks HTTP/2");
        let connection = mainstay_world::spawn(connection);
        in_fast_time(mainstay_world::sleep(VERY_LONG)).await;
        assert!(!connection.is_finished(), "the connection was dropped");
        let request = http::Request::get(format!("http://{}/livez", node.address));
        let request = request.body(http_body_util::Empty::<Bytes>::new()).expect("is a request");
        assert_eq!(sender.send_request(request).await.expect("gets a response").status(), 200);
        node
    });
}

#[test]
fn an_http2_client_that_vanished_is_detected_by_pings() {
    with_node(async |node| {
        let mut stream = connect(&node).await;
        stream
            .write_all(&[HTTP2_PREFACE, SETTINGS, SETTINGS_TAKEN].concat())
            .await
            .expect("writes");
        let closed = in_fast_time(closed_after(&mut stream)).await.expect("is closed");
        assert!(
            closed > Duration::from_secs(60) && closed < Duration::from_secs(400),
            "{closed:?}"
        );
        node
    });
}

#[test]
fn a_client_that_sends_nothing_is_disconnected_within_a_minute() {
    with_node(async |node| {
        for said in [&b""[..], &HTTP2_PREFACE[..20], b"GET /livez HT"] {
            let mut stream = connect(&node).await;
            stream.write_all(said).await.expect("writes");
            let closed = in_fast_time(closed_after(&mut stream)).await.expect("is closed");
            assert!(closed < Duration::from_secs(60), "{said:?}: {closed:?}");
        }
        node
    });
}

/// The real network, with a low limit on client connections.
struct FewConnections;

const FEW: usize = 4;

impl Net for FewConnections {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        RealNet.connect(address)
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        RealNet.bind(address)
    }

    fn connections_max(&self) -> usize {
        FEW
    }
}

/// Writes a key over `stream`, and returns the response up to the end of its document.
async fn put(stream: &mut Stream) -> String {
    let put = b"PUT /v1/kv/a HTTP/1.1\r\nhost: node\r\ncontent-length: 1\r\n\r\n1";
    stream.write_all(put).await.expect("writes");
    let mut response = Vec::new();
    while !response.ends_with(b"}") {
        response.push(stream.read_u8().await.expect("gets a response"));
    }
    String::from_utf8(response).expect("is text")
}

#[test]
fn a_client_beyond_its_share_gets_an_error_and_its_other_connections_continue() {
    with_node_on_net(Arc::new(FewConnections), async |node| {
        let mut kept = Vec::new();
        node.until("the client has its share", async |node| {
            let mut stream = connect(node).await;
            kept.extend(put(&mut stream).await.starts_with("HTTP/1.1 200").then_some(stream));
            kept.len() == FEW - 1
        })
        .await;
        node.until("the client is told so", async |node| {
            let refused = put(&mut connect(node).await).await;
            assert!(
                !refused.starts_with("HTTP/1.1 200") && refused.contains("ulimit -n"),
                "{refused}"
            );
            refused.starts_with("HTTP/1.1 429")
        })
        .await;
        assert_eq!(node.get("/livez").await.status, 200, "a probe would have it restarted");
        assert!(put(&mut kept[0]).await.contains("HTTP/1.1 200"));
        drop(kept);
        node.until("there is room again", async |node| node.get("/v1/kv/a").await.status == 200)
            .await;
        node
    });
}

#[test]
fn silent_clients_are_disconnected_to_make_room_for_active_ones() {
    with_node_on_net(Arc::new(FewConnections), async |node| {
        let mut silent = Vec::new();
        for _connection in 0..FEW {
            silent.push(connect(&node).await);
        }
        // Only the pauses count: slow requests give the node more time.
        let (pause, mut paused) = (Duration::from_millis(100), Duration::ZERO);
        while node.get("/v1/cluster").await.status != 200 {
            in_fast_time(mainstay_world::sleep(pause)).await;
            paused += pause;
            assert!(paused < Duration::from_secs(10), "the silent clients stay");
        }
        drop(silent);
        node
    });
}
