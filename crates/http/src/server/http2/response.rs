//! Sends a response on a stream of HTTP/2.
//!
//! The body is read only as fast as the client receives it. When the client resets the stream, the
//! handler or the body is dropped, which cancels the request.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::Poll,
};

use bytes::Bytes;
use h2::{Reason, SendStream, server::SendResponse};
use http::{Response, header::CONTENT_LENGTH};
use http_body::Body as _;

use mainstay_service::Remote;

use crate::{response::body::Body, server::connection::counted_until_sent};

/// Waits for the response and sends it.
pub(super) async fn send(
    responding: impl Future<Output = Response<Body>>,
    mut stream: SendResponse<Bytes>,
    remote: &Remote,
) -> Result<(), h2::Error> {
    let mut responding = pin!(responding);
    let responded = poll_fn(|context| {
        let response = responding.as_mut().poll(context);
        unless_reset(response, || stream.poll_reset(context))
    });
    let (mut head, body) = responded.await?.into_parts();
    if body.is_end_stream() {
        return stream.send_response(Response::from_parts(head, ()), true).map(drop);
    }
    if let Some(length) = body.size_hint().exact() {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
    let stream = stream.send_response(Response::from_parts(head, ()), false)?;
    send_body(body, stream, remote).await
}

async fn send_body(
    mut body: Body,
    mut stream: SendStream<Bytes>,
    remote: &Remote,
) -> Result<(), h2::Error> {
    // Most bodies have one part, which needs no wait: it takes the same memory in h2 as here.
    let mut is_first = true;
    loop {
        let next = poll_fn(|context| {
            let frame = Pin::new(&mut body).poll_frame(context);
            unless_reset(frame, || stream.poll_reset(context))
        });
        let data = match next.await? {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => counted_until_sent(data, remote),
                Err(last) => return stream.send_trailers(last.into_trailers().unwrap_or_default()),
            },
            Some(Err(_failed)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Err(Reason::INTERNAL_ERROR.into());
            }
            None => return stream.send_data(Bytes::new(), true),
        };
        if !std::mem::take(&mut is_first) && !data.is_empty() {
            wait_for_room(&mut stream).await?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Waits until the client's window and h2's buffer have room for at least one more byte. This is
/// called only with data at hand: room reserved by an idle stream would be lost to the others.
async fn wait_for_room(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
    }
    Ok(())
}

/// `polled` if it is ready; otherwise an error once the client has reset the stream.
fn unless_reset<T>(
    polled: Poll<T>,
    poll_reset: impl FnOnce() -> Poll<Result<Reason, h2::Error>>,
) -> Poll<Result<T, h2::Error>> {
    match polled {
        Poll::Ready(value) => Poll::Ready(Ok(value)),
        Poll::Pending => poll_reset().map(|reason| Err(reason?.into())),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, ready},
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        time::Duration,
    };

    use futures_util::{StreamExt as _, stream};
    use h2::client::ResponseFuture;
    use http::Request;
    use mainstay_world::{JoinHandle, spawn};

    use super::*;

    /// The default flow-control window of a client.
    const WINDOW_BYTES: usize = 65_535;

    /// Makes one request to a server that serves it with `responding`. Returns the client's future
    /// of the response, and the task that sends it.
    async fn ask(
        responding: impl Future<Output = Response<Body>> + Send + 'static,
    ) -> (ResponseFuture, JoinHandle<Result<(), h2::Error>>) {
        let (near, far) = tokio::io::duplex(1024);
        let (client, server) =
            tokio::join!(h2::client::handshake(near), h2::server::handshake(far));
        let ((mut client, connection), mut server) = (client.unwrap(), server.unwrap());
        spawn(connection);
        let request = Request::get("http://node/").body(()).unwrap();
        let (response, _body) = client.send_request(request, true).unwrap();
        let (_request, stream) = server.accept().await.expect("arrives").unwrap();
        spawn(async move { (server.accept().await.is_some(), client) });
        let remote = std::net::SocketAddr::from(([127, 0, 0, 1], 1)).into();
        (response, spawn(async move { send(responding, stream, &remote).await }))
    }

    fn streamed(parts: impl futures_util::Stream<Item = Bytes> + Send + 'static) -> Body {
        Body::Routed(axum::body::Body::from_stream(parts.map(Ok::<_, std::io::Error>)))
    }

    /// Returns when all other tasks wait: paused time advances only then.
    async fn settle() {
        mainstay_world::sleep(Duration::from_secs(1)).await;
    }

    #[tokio::test]
    async fn a_body_of_known_size_is_announced_and_may_exceed_the_window() {
        let value = Bytes::from(vec![7; 3 * WINDOW_BYTES]);
        let (response, sending) = ask(ready(Response::new(Body::full(value.clone())))).await;
        let (head, mut body) = response.await.unwrap().into_parts();
        assert_eq!(head.headers[CONTENT_LENGTH], value.len().to_string());
        let mut received = Vec::new();
        while let Some(part) = body.data().await.transpose().unwrap() {
            body.flow_control().release_capacity(part.len()).unwrap();
            received.extend(part);
        }
        assert_eq!(received, value);
        sending.await.unwrap().expect("is sent");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_read_only_as_fast_as_the_client_receives_it() {
        const PART: &[u8] = &[7; 1_000];
        const PARTS: usize = 1_000;
        let read = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&read);
        let parts = stream::iter([PART; PARTS]).map(move |part| {
            counted.fetch_add(part.len(), Ordering::Relaxed);
            Bytes::from_static(part)
        });
        let (response, _sending) = ask(ready(Response::new(streamed(parts)))).await;
        let mut body = response.await.unwrap().into_body();
        settle().await;
        assert!(read.load(Ordering::Relaxed) <= WINDOW_BYTES + 2 * PART.len(), "{read:?}");
        let mut received = 0;
        while let Some(part) = body.data().await.transpose().unwrap() {
            body.flow_control().release_capacity(part.len()).unwrap();
            received += part.len();
        }
        assert_eq!(received, PARTS * PART.len());
    }

    #[tokio::test(start_paused = true)]
    async fn a_reset_ends_a_handler_an_idle_body_and_a_body_that_waits_for_room() {
        let idle = streamed(stream::pending());
        let endless = streamed(stream::repeat(Bytes::from_static(&[7; 1_000])));
        for body in [None, Some(idle), Some(endless)] {
            let (response, sending) = ask(async {
                match body {
                    Some(body) => Response::new(body),
                    None => pending().await,
                }
            })
            .await;
            settle().await;
            assert!(!sending.is_finished());
            drop(response);
            settle().await;
            assert!(sending.is_finished());
            assert_eq!(sending.await.unwrap().unwrap_err().reason(), Some(Reason::CANCEL));
        }
    }
}
