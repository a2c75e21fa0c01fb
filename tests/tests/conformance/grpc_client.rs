//! A generic gRPC client, which finds methods and messages by name.
//!
//! Every call is handled as a bidirectional stream; a unary call sends and receives one message.
//! Each call has a task that reads its responses into a channel.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::{Stream, StreamExt as _, stream};
use http::uri::PathAndQuery;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use mainstay_tests::WAIT_TIMEOUT;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor, prost::Message as _};
use tokio::sync::mpsc;
use tonic::{
    Request, Status,
    body::Body,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    metadata::MetadataMap,
};

use crate::conformance::message_text;

/// The maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How long to wait when no response is expected.
const BRIEFLY: Duration = Duration::from_millis(300);

/// A client for one node, with a single connection.
#[derive(Clone)]
pub(crate) struct GrpcClient {
    client: Client<HttpConnector, Body>,
    origin: http::Uri,
    /// Sent with every call.
    metadata: MetadataMap,
}

/// A running call.
pub(crate) struct Call {
    method: MethodDescriptor,
    requests: Option<mpsc::UnboundedSender<Bytes>>,
    responses: mpsc::UnboundedReceiver<CallEvent>,
}

/// An event of a call.
#[derive(Debug)]
pub(crate) enum CallEvent {
    /// A message.
    Response(DynamicMessage),
    /// An error status, which ends the call.
    Refusal(Status),
    /// The end of the call.
    End,
    /// Nothing within the timeout.
    Nothing,
}

impl GrpcClient {
    /// Creates a client for the node at `address`.
    pub(crate) fn new(address: &str) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build(connector);
        let origin = format!("http://{address}").parse().expect("is a URI");
        Self { client, origin, metadata: MetadataMap::new() }
    }

    /// Makes all further calls as the user of this request to `Authenticate`.
    pub(crate) async fn log_in(&mut self, request: &str) {
        let response = self.call_ok("Auth/Authenticate", request).await;
        let token = response.get_field_by_name("token").expect("has a token");
        self.metadata.insert("token", token.as_str().expect("is text").parse().expect("is ASCII"));
    }

    /// Starts a call of `Service/Method`.
    pub(crate) fn begin(&self, name: &str) -> Call {
        let method = message_text::method(name);
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let path = PathAndQuery::try_from(path).expect("a name of a method is a path");
        let (requests, mut waiting) = mpsc::unbounded_channel();
        let (event, responses) = mpsc::unbounded_channel();
        let mut waiting = Request::new(stream::poll_fn(move |context| waiting.poll_recv(context)));
        *waiting.metadata_mut() = self.metadata.clone();
        let grpc = Grpc::with_origin(self.client.clone(), self.origin.clone())
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
        let output = method.output();
        tokio::spawn(async move {
            let end = match forward_events(grpc, waiting, path, output, &event).await {
                Ok(()) => CallEvent::End,
                Err(status) => CallEvent::Refusal(status),
            };
            let _taken = event.send(end);
        });
        Call { method, requests: Some(requests), responses }
    }

    /// Calls `Service/Method` with one message and returns all events.
    pub(crate) async fn call(&self, name: &str, text: &str, base: i64) -> Vec<CallEvent> {
        let mut call = self.begin(name);
        call.send(text, base);
        call.finish().await
    }

    /// Calls `Service/Method`, which must succeed, and returns its only response.
    ///
    /// # Panics
    /// If the call fails.
    pub(crate) async fn call_ok(&self, name: &str, text: &str) -> DynamicMessage {
        match self.call(name, text, 1_000).await.into_iter().next() {
            Some(CallEvent::Response(response)) => response,
            other => panic!("{name} {text}: {other:?}"),
        }
    }
}

impl Call {
    /// Sends a message. For a method without client streaming it is the only one.
    ///
    /// # Panics
    /// If the request stream is already closed.
    pub(crate) fn send(&mut self, text: &str, base: i64) {
        let message = message_text::read(self.method.input(), text, base);
        let requests = self.requests.as_ref().expect("more is sent only before the end");
        // The call may have ended with an error, which is compared as the response.
        let _taken = requests.send(message.encode_to_vec().into());
        if !self.method.is_client_streaming() {
            self.requests = None;
        }
    }

    /// The next event.
    pub(crate) async fn next(&mut self) -> CallEvent {
        self.next_within(WAIT_TIMEOUT).await
    }

    /// The next event, with a short timeout.
    pub(crate) async fn next_soon(&mut self) -> CallEvent {
        self.next_within(BRIEFLY).await
    }

    /// Closes the request stream.
    pub(crate) fn end_requests(&mut self) {
        self.requests = None;
    }

    /// Closes the request stream and returns all events until the end of the call.
    pub(crate) async fn finish(mut self) -> Vec<CallEvent> {
        self.end_requests();
        let mut all = Vec::new();
        loop {
            match self.next().await {
                CallEvent::Response(response) => all.push(CallEvent::Response(response)),
                CallEvent::End => return all,
                CallEvent::Nothing => panic!("{} did not end", self.method.name()),
                end @ CallEvent::Refusal(_) => {
                    all.push(end);
                    return all;
                }
            }
        }
    }

    async fn next_within(&mut self, patience: Duration) -> CallEvent {
        match tokio::time::timeout(patience, self.responses.recv()).await {
            Ok(event) => event.unwrap_or(CallEvent::End),
            Err(_elapsed) => CallEvent::Nothing,
        }
    }
}

/// Executes a call and forwards its events.
async fn forward_events(
    mut grpc: Grpc<Client<HttpConnector, Body>>,
    requests: Request<impl Stream<Item = Bytes> + Send + 'static>,
    path: PathAndQuery,
    output: MessageDescriptor,
    event: &mpsc::UnboundedSender<CallEvent>,
) -> Result<(), Status> {
    grpc.ready().await.map_err(|error| Status::unavailable(format!("{error}")))?;
    let responses = grpc.streaming(requests, path, AsBytes).await?;
    let mut responses = responses.into_inner();
    while let Some(response) = responses.next().await {
        let response = DynamicMessage::decode(output.clone(), response?)
            .map_err(|error| Status::internal(format!("no response: {error}")))?;
        // The receiver is gone if the case has ended.
        let _taken = event.send(CallEvent::Response(response));
    }
    Ok(())
}

/// Passes messages on as encoded bytes.
struct AsBytes;

impl Codec for AsBytes {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for AsBytes {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for AsBytes {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
