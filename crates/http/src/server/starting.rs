//! Serves clients while the node starts and reads its log.
//!
//! Liveness probes succeed, and all other requests are refused with an error that makes clients use
//! another node or retry. Otherwise connections would be accepted by the OS and not served until
//! the node has started, which looks like a hanging node. gRPC clients get no handshake, so they
//! send their calls to other nodes.

use std::time::Duration;

use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_world::Listener;
use tokio::sync::watch;

use crate::server::{ACCEPT_PAUSE, reject::ConnectionRejector};

/// The most concurrent connections; others wait to be accepted. It leaves file descriptors for
/// opening the log.
const CONNECTIONS_MAX: usize = 64;

/// The longest time for a request and its response.
const CONNECTION_MAX: Duration = Duration::from_secs(5);

/// Serves clients until it is dropped; connections that were accepted before still get a response.
/// `waiting` says what the start waits for, if anything.
pub async fn reject_while_starting(
    listener: &mut dyn Listener,
    waiting: Option<watch::Receiver<Option<String>>>,
) -> ! {
    let problem = || starting_problem(waiting.as_ref().and_then(|it| it.borrow().clone()));
    let mut rejector = ConnectionRejector::new(problem(), CONNECTIONS_MAX, CONNECTION_MAX);
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                rejector.set_problem(problem());
                rejector.reject(stream, client).await;
            }
            Err(_of_one_connection) => mainstay_world::sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// The refusal of a node that starts.
pub(crate) fn starting_problem(waiting: Option<String>) -> Problem {
    let doing = waiting.map_or_else(|| " and reads its log".to_owned(), |text| format!(": {text}"));
    let detail = format!(
        "this node is starting{doing}; nothing was done, ask another node or again in a moment"
    );
    Problem::unavailable(ErrorCode::NotReady, detail)
}

#[cfg(test)]
mod tests {
    use mainstay_world::{Net as _, RealNet, Scope, Stream};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::server::metered_stream::HTTP2_PREFACE;

    /// The response of a starting node to one request.
    async fn response_to(net: &RealNet, address: &str, path: &str) -> String {
        let mut stream = net.connect(address).await.expect("connects");
        let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sends");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("answers and closes");
        response
    }

    #[tokio::test]
    async fn a_starting_node_refuses_requests_at_once_and_passes_liveness_probes() {
        Scope::production()
            .run(Box::pin(async {
                let net = RealNet;
                let mut listener = net.bind("127.0.0.1:0").await.expect("binds");
                let address = listener.local_addr().expect("is bound").to_string();
                let requests = async {
                    let live = response_to(&net, &address, "/livez").await;
                    assert!(live.starts_with("HTTP/1.1 200") && live.ends_with("ok\n"), "{live}");
                    for path in ["/readyz", "/health", "/v1/kv/a"] {
                        let response = response_to(&net, &address, path).await;
                        assert!(response.starts_with("HTTP/1.1 503"), "{path}: {response}");
                        assert!(response.contains("\"code\":\"not_ready\""), "{path}: {response}");
                        assert!(response.contains("\"took_effect\":\"no\""), "{path}: {response}");
                        assert!(
                            response.to_lowercase().contains("retry-after: 1"),
                            "{path}: {response}"
                        );
                    }
                    // etcd's clients use another node after this error.
                    let response = response_to(&net, &address, "/v3/kv/range").await;
                    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
                    assert!(response.contains("\"code\":14"), "{response}");
                    // Its request arrives when the node has started.
                    let mut late = net.connect(&address).await.expect("connects");
                    let live = response_to(&net, &address, "/livez").await;
                    assert!(live.starts_with("HTTP/1.1 200"), "accepted in order: {live}");
                    late.write_all(b"PUT /v1/kv/a HTTP/1.1\r\n").await.expect("sends");
                    late
                };
                let mut late = tokio::select! {
                    late = requests => late,
                    never = reject_while_starting(listener.as_mut(), None) => never,
                };
                late.write_all(b"host: node\r\n\r\n").await.expect("sends the rest");
                let mut response = String::new();
                late.read_to_string(&mut response).await.expect("is answered");
                assert!(response.contains("\"took_effect\":\"no\""), "{response}");
            }))
            .await;
    }

    /// A client that waits for the settings of the server, as those of gRPC do.
    async fn waiting_client(address: &str) -> Stream {
        let mut stream = RealNet.connect(address).await.expect("connects");
        let settings = b"\0\0\0\x04\0\0\0\0\0";
        stream.write_all(&[HTTP2_PREFACE, settings].concat()).await.expect("sends");
        stream
    }

    async fn received(mut stream: Stream) -> Vec<u8> {
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.expect("is closed");
        received
    }

    /// The status for a client of HTTP/2 that sends its request without waiting for settings.
    async fn status_over_http2(address: &str, path: &str) -> u16 {
        let stream = RealNet.connect(address).await.expect("connects");
        let (mut client, connection) = h2::client::handshake(stream).await.expect("begins");
        let request =
            http::Request::get(format!("http://node{path}")).body(()).expect("is a request");
        let (response, _body) = client.send_request(request, true).expect("is sent");
        mainstay_world::spawn(connection);
        response.await.expect("is answered").status().as_u16()
    }

    #[tokio::test]
    async fn grpc_clients_get_no_handshake_until_the_start_and_leave_room_for_probes() {
        Scope::production()
            .run(Box::pin(async {
                let mut listener = RealNet.bind("127.0.0.1:0").await.expect("binds");
                let address = listener.local_addr().expect("is bound").to_string();
                let requests = async {
                    let first = waiting_client(&address).await;
                    let mut others = Vec::new();
                    for _ in 0..CONNECTIONS_MAX {
                        others.push(waiting_client(&address).await);
                    }
                    assert_eq!(status_over_http2(&address, "/livez").await, 200);
                    assert_eq!(status_over_http2(&address, "/readyz").await, 503);
                    let last = others.pop().expect("there is one");
                    assert_eq!(received(last).await, b"", "it got a handshake");
                    first
                };
                let first = tokio::select! {
                    first = requests => first,
                    never = reject_while_starting(listener.as_mut(), None) => never,
                };
                let (mut client, connection) = {
                    let (near, mut far) = tokio::io::duplex(1024);
                    far.write_all(&received(first).await).await.expect("fits");
                    let (client, connection) = h2::client::handshake(near).await.expect("begins");
                    (client, async move { (connection.await, far).0 })
                };
                connection.await.expect("ends without an error");
                let refused = std::future::poll_fn(|context| client.poll_ready(context)).await;
                assert!(refused.expect_err("has ended").is_go_away());
            }))
            .await;
    }
}
