//! Serves `GET /metrics` in plain HTTP/1.1, with one response for each connection.

use std::{collections::VecDeque, future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1::Builder, service::service_fn};
use hyper_util::rt::TokioIo;
use mainstay_world::{JoinHandle, Listener, Stream, sleep, spawn, timeout};

use crate::canary::metrics::Metrics;

/// The most connections. A further one closes the oldest, so silent clients cannot block a scrape.
const CONNECTIONS_MAX: usize = 64;

/// The longest time for a request and its response.
const CONNECTION_MAX: Duration = Duration::from_secs(10);

/// The largest head of a request.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// The pause after an error in accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves the metrics until the future is dropped.
pub async fn serve_metrics(mut listener: Box<dyn Listener>, metrics: Arc<Metrics>) -> ! {
    let mut open: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _client)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        open.retain(|connection| !connection.is_finished());
        if open.len() == CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(spawn(serve_connection(stream, Arc::clone(&metrics))));
    }
}

async fn serve_connection(stream: Stream, metrics: Arc<Metrics>) {
    let service = service_fn(move |request| ready(Ok::<_, !>(respond(&request, &metrics))));
    let connection = Builder::new()
        .keep_alive(false)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let _concerns_the_client = timeout(CONNECTION_MAX, connection).await;
}

fn respond(request: &Request<Incoming>, metrics: &Metrics) -> Response<Full<Bytes>> {
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let (status, content_type, body) = if is_read && request.uri().path() == "/metrics" {
        (StatusCode::OK, OPEN_METRICS, metrics.page())
    } else {
        (StatusCode::NOT_FOUND, "text/plain", "this port serves only GET /metrics\n".to_owned())
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
