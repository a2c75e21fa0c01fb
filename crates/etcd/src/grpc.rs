//! Runs the handler of a method with tonic, which does the framing, compression and trailers.
//!
//! Handlers take and return encoded messages. So tonic's generic code is compiled once, not once
//! for each method as in generated servers, and `fast_path` uses the same handlers without tonic.

pub(crate) mod body_budget;
pub(crate) mod context;
pub(crate) mod deadline;
pub(crate) mod fast_path;
pub(crate) mod frames;
pub(crate) mod large_response;
pub(crate) mod limits;
pub(crate) mod message;
pub(crate) mod stream_end;

use std::{
    future::ready,
    sync::{Arc, OnceLock},
};

use bytes::{Buf as _, Bytes};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http::{Request, Response};
use mainstay_etcd_protocol::schema::Method;
use mainstay_service::RequestContext;
use mainstay_world::BoxFuture;
use prost::Message;
use tonic::{
    Status, Streaming,
    body::Body,
    codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder},
    server::Grpc,
};
use tower::service_fn;

use self::{
    context::requires_leader,
    large_response::{ChunkedResponse, UnaryResponse},
    limits::{MessageLimits, authenticate_early},
    message::OutgoingMessage,
    stream_end::{ResponseStream, until_leaderless},
};
use crate::{error, state::ApiState};

/// The implementation of a method.
#[derive(Clone, Copy)]
pub(crate) enum GrpcHandler {
    /// One request, and one response as a frame.
    Unary(Unary),
    /// One request, a stream of responses.
    ServerStream(ServerStream),
    /// A stream in each direction.
    BothStreams(
        fn(&Arc<ApiState>, RequestContext, RequestStream) -> ResponseStream<OutgoingMessage>,
    ),
}

type ServerStream = for<'a> fn(
    &'a Arc<ApiState>,
    RequestContext,
    Bytes,
) -> BoxFuture<'a, Result<ResponseStream<OutgoingMessage>, Status>>;
type Unary = for<'a> fn(
    &'a Arc<ApiState>,
    RequestContext,
    Bytes,
) -> BoxFuture<'a, Result<UnaryResponse, Status>>;

/// The stream of a client.
pub(crate) struct RequestStream {
    messages: Streaming<Bytes>,
    limits: MessageLimits,
    /// Whether the client wants the stream to end when there is no leader.
    pub(crate) requires_leader: bool,
}

impl RequestStream {
    pub(crate) fn decoded<M: Message + Default + 'static>(
        self,
    ) -> BoxStream<'static, Result<M, Status>> {
        let Self { messages, limits, .. } = self;
        Box::pin(messages.map(move |message| {
            let message = message.map_err(error::from_tonic)?;
            limits.check(&message)?;
            decode(message)
        }))
    }
}

impl GrpcHandler {
    /// Handles a call of `method`.
    pub(crate) async fn call(
        self,
        api: &Arc<ApiState>,
        method: &'static Method,
        context: RequestContext,
        request: Request<Body>,
    ) -> Response<Body> {
        if let Err(status) = authenticate_early(api, &context, method).await {
            return error::response(&status);
        }
        let limits = MessageLimits::new(method, &api.service.settings());
        let mut grpc = Grpc::new(PassthroughCodec)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
            .max_decoding_message_size(limits.message_bytes);
        match self {
            Self::Unary(handler) => {
                // tonic would buffer a large message, so that one replaces its body, uncompressed.
                let large = OnceLock::new();
                let service = service_fn(|request: tonic::Request<Bytes>| async {
                    limits.check(request.get_ref())?;
                    let whole = match handler(api, context.clone(), request.into_inner()).await? {
                        UnaryResponse::Whole(frame) => Some(Ok(OutgoingMessage::Frame(frame))),
                        UnaryResponse::Large(message) => {
                            large.get_or_init(|| message);
                            None
                        }
                    };
                    Ok(tonic::Response::new(stream::iter(whole).boxed()))
                });
                let mut response = grpc.server_streaming(service, request).await;
                if let Some(message) = large.into_inner() {
                    *response.body_mut() = message.into_body();
                    response.extensions_mut().insert(ChunkedResponse);
                }
                response
            }
            Self::ServerStream(handler) => {
                let requires_leader = requires_leader(request.headers());
                let service = service_fn(|request: tonic::Request<Bytes>| async {
                    limits.check(request.get_ref())?;
                    let responses = handler(api, context.clone(), request.into_inner()).await?;
                    Ok(tonic::Response::new(until_leaderless(responses, api, requires_leader)))
                });
                grpc.server_streaming(service, request).await
            }
            Self::BothStreams(handler) => {
                let (api, requires_leader) = (Arc::clone(api), requires_leader(request.headers()));
                let service = service_fn(move |request: tonic::Request<Streaming<Bytes>>| {
                    let requests =
                        RequestStream { messages: request.into_inner(), limits, requires_leader };
                    ready(Ok(tonic::Response::new(handler(&api, context.clone(), requests))))
                });
                grpc.streaming(service, request).await
            }
        }
    }
}

/// Decodes a request; gRPC specifies the code `Internal` for a malformed one.
pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(error.to_string()))
}

/// Encodes the responses of a stream.
pub(crate) fn encoded<M: Message + 'static>(
    responses: ResponseStream<M>,
) -> ResponseStream<OutgoingMessage> {
    Box::pin(responses.map(OutgoingMessage::of))
}

/// The codec for messages that are already encoded.
struct PassthroughCodec;

impl Codec for PassthroughCodec {
    type Encode = OutgoingMessage;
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

impl Encoder for PassthroughCodec {
    type Item = OutgoingMessage;
    type Error = Status;

    fn encode(
        &mut self,
        message: OutgoingMessage,
        buffer: &mut EncodeBuf<'_>,
    ) -> Result<(), Status> {
        message.encode(buffer);
        Ok(())
    }
}

impl Decoder for PassthroughCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
