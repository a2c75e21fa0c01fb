//! Requests as clients write them: the forms that HTTP allows, and the bodies of refused requests.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use mainstay_world::{Net as _, RealNet};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::{Node, Spawn, with_node};

/// Sends `request`, and returns everything received until the node closes the connection.
async fn response_to(node: &Node, request: &[u8]) -> String {
    let mut stream = RealNet.connect(&node.address).await.expect("connects");
    stream.write_all(request).await.expect("the node takes all of it");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.expect("the node closes in good order");
    String::from_utf8(response).expect("is text")
}

#[test]
fn a_request_line_may_have_an_absolute_url() {
    with_node(async |node| {
        node.put("/v1/kv/a", "here").await;
        for target in ["http://node/v1/kv/a", "HTTP://Node:2379/v1/kv/a?revision="] {
            let request =
                format!("GET {target} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n");
            let response = response_to(&node, request.as_bytes()).await;
            assert!(
                response.starts_with("HTTP/1.1 200") && response.ends_with("here"),
                "{response}"
            );
        }
        let response = node.send("get", "/v1/kv/a", &[], "").await;
        assert_eq!(response.code(), "method_not_allowed");
        assert!(response.json()["detail"].as_str().is_some_and(|text| text.contains("capitals")));
        let response = node.post("//v1/txn", "{}").await;
        assert_eq!(response.code(), "unknown_route");
        let detail = response.json()["detail"].as_str().expect("is text").to_owned();
        assert!(detail.ends_with("but at \"/v1/txn\""), "{detail}");
        node
    });
}

#[test]
fn parameters_that_are_not_set_count_as_left_out() {
    with_node(async |node| {
        node.put("/v1/kv/a", "1").await;
        let path = "/v1/kv?prefix=&limit=&cursor=&revision=&consistency=&keys_only=False";
        let listed = node.get(path).await;
        assert_eq!(listed.json()["count"], "1", "{:?}", listed.body);
        let unattached = node.put("/v1/kv/a?lease=", "2").await;
        assert_eq!(unattached.code(), "bad_parameter");
        assert_eq!(node.get("/v1/kv/a").await.body, "1", "it would stay for ever");
        node
    });
}

#[test]
fn a_client_that_sends_a_large_refused_body_still_gets_the_error() {
    with_node(async |node| {
        const LEN: usize = 8 * 1024 * 1024;
        let body = vec![b'x'; LEN];
        for (target, status) in [("/v1/kv/a?leese=1", 400), ("/v1/nothing", 404), ("/v1/kv/a", 413)]
        {
            let head = format!(
                "PUT {target} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\
                 content-length: {LEN}\r\n\r\n"
            );
            let response = response_to(&node, &[head.as_bytes(), &body].concat()).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{target}: {response}");
            assert!(response.contains("\"took_effect\":\"no\""), "{target}: {response}");
        }
        node
    });
}

#[test]
fn a_refused_request_gets_no_100_continue() {
    with_node(async |node| {
        let head = |len: usize| {
            let expect = "expect: 100-continue\r\n";
            format!("PUT /v1/kv/a HTTP/1.1\r\nhost: node\r\n{expect}content-length: {len}\r\n\r\n")
        };
        let refused = response_to(&node, head(5_000_000).as_bytes()).await;
        assert!(refused.starts_with("HTTP/1.1 413"), "{refused}");
        assert!(refused.contains("1572864"), "it names the limit: {refused}");

        let mut stream = RealNet.connect(&node.address).await.expect("connects");
        stream.write_all(head(1).as_bytes()).await.expect("writes");
        let mut response = [0; 25];
        stream.read_exact(&mut response).await.expect("is invited");
        assert_eq!(&response, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream.write_all(b"1").await.expect("writes");
        let mut response = [0; 12];
        stream.read_exact(&mut response).await.expect("gets a response");
        assert_eq!(&response, b"HTTP/1.1 200");
        node
    });
}

#[test]
fn over_http2_a_refusal_leaves_the_connection_as_it_was() {
    with_node(async |node| {
        let stream = RealNet.connect(&node.address).await.expect("connects");
        let stream = hyper_util::rt::TokioIo::new(stream);
        let handshake = hyper::client::conn::http2::handshake(Spawn, stream).await;
        let (mut sender, connection) = handshake.expect("speaks HTTP/2");
        let connection = mainstay_world::spawn(connection);
        for (method, path, len, status) in [
            ("HEAD", "/v1/kv/none", 0, 404),
            ("HEAD", "/v1/txn", 0, 405),
            ("HEAD", "/v1/nothing", 0, 404),
            ("PUT", "/v1/kv/a", 5_000_000, 413),
            ("PUT", "/v1/kv/a", 1, 200),
        ] {
            let uri = format!("http://{}{path}", node.address);
            let body = Full::new(Bytes::from(vec![b'x'; len]));
            let request = http::Request::builder().method(method).uri(uri).body(body);
            let response = sender.send_request(request.expect("is a request")).await;
            let response = response.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
            assert_eq!(response.status().as_u16(), status, "{method} {path}");
            let body = response.into_body().collect().await;
            let body = body.unwrap_or_else(|error| panic!("{method} {path}: {error}")).to_bytes();
            assert_eq!(body.is_empty(), method == "HEAD", "{method} {path}: {body:?}");
        }
        assert!(!connection.is_finished());
        node
    });
}

/// A connection of HTTP/2 on which a test decides about every frame.
async fn http2(node: &Node) -> (h2::client::SendRequest<Bytes>, h2::PingPong) {
    let stream = RealNet.connect(&node.address).await.expect("connects");
    let (sender, mut connection) = h2::client::handshake(stream).await.expect("speaks HTTP/2");
    let pings = connection.ping_pong().expect("is not taken");
    mainstay_world::spawn(connection);
    (sender, pings)
}

fn put_of(node: &Node, key: &str) -> http::Request<()> {
    http::Request::put(format!("http://{}/v1/kv/{key}", node.address)).body(()).expect("is valid")
}

#[test]
fn over_http2_a_value_that_is_cut_off_by_a_reset_is_not_written() {
    with_node(async |node| {
        let (mut sender, mut pings) = http2(&node).await;
        for reason in [h2::Reason::NO_ERROR, h2::Reason::CANCEL] {
            let (_response, mut body) =
                sender.send_request(put_of(&node, "a"), false).expect("asks");
            body.send_data(Bytes::from_static(b"half"), false).expect("sends");
            // A ping may overtake the frames before it, but not those before an earlier ping.
            for _twice in 0..2 {
                pings.ping(h2::Ping::opaque()).await.expect("gets a response");
            }
            body.send_reset(reason);
            for _twice in 0..2 {
                pings.ping(h2::Ping::opaque()).await.expect("gets a response");
            }
        }
        // Writes are applied in the order of their arrival.
        let mut request = put_of(&node, "a");
        request.headers_mut().insert("if-none-match", http::HeaderValue::from_static("*"));
        let (response, _body) = sender.send_request(request, true).expect("asks");
        assert_eq!(response.await.expect("gets a response").status(), 200, "the key exists");
        node
    });
}

#[test]
fn over_http2_a_body_may_end_with_trailers_and_a_large_one_is_refused_before_it_is_sent() {
    with_node(async |node| {
        let (mut sender, _pings) = http2(&node).await;
        let (response, mut body) = sender.send_request(put_of(&node, "a"), false).expect("asks");
        body.send_data(Bytes::from_static(b"whole"), false).expect("sends");
        body.send_trailers(http::HeaderMap::new()).expect("sends");
        assert_eq!(response.await.expect("gets a response").status(), 200);

        let mut request = put_of(&node, "a");
        request.headers_mut().insert("content-length", 5_000_000.into());
        let (response, _unsent) = sender.send_request(request, false).expect("asks");
        assert_eq!(response.await.expect("gets a response").status(), 413);
        assert_eq!(node.get("/v1/kv/a").await.body, "whole");
        node
    });
}
