//! The JSON gateway: the gRPC services over HTTP and JSON.
//!
//! It is a client of the gRPC services in the same process. It converts the JSON of a request to a
//! message, calls the service, and converts the messages of the response to JSON; a stream has one
//! line per message. So both protocols share one implementation.
//!
//! The format of the JSON is that of etcd's gateway (`docs/reference/etcd.md`): fields have the
//! names of the protocol files, zero and empty values are omitted, 64-bit numbers are strings,
//! bytes are base64, and enums are names.

mod error_response;
pub(crate) mod json;
mod paths;
mod requests;
#[cfg(test)]
mod tests;
mod transcoder;
mod turns;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, TE},
};
use http_body_util::Full;
use mainstay_etcd_protocol::schema;
use mainstay_service::{CertificateUser, Remote};
use prost_reflect::MessageDescriptor;
use tonic::{Status, body::Body};

use self::{error_response::last_line, requests::JsonRequests};
use crate::{
    grpc::{
        context::{RETRY_HEADERS, TRACEPARENT, context_of, lacks_leader},
        deadline::GRPC_TIMEOUT,
        frames::{FrameReader, streamed},
        large_response::ChunkedResponse,
        limits::{MessageLimits, authenticate_early},
    },
    router::GrpcRouter,
};

pub(crate) use self::error_response::refusal;
use self::turns::Turns;

/// The path prefix of the API's beta version.
const OLD_PREFIX: &str = "/v3beta/";

/// Headers with this prefix become gRPC metadata, without the prefix.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// Whether a path belongs to the gateway.
pub(crate) fn matches(path: &str) -> bool {
    path.starts_with("/v3/") || path.starts_with(OLD_PREFIX)
}

pub(crate) fn paths() -> impl Iterator<Item = &'static str> {
    paths::PATHS.iter().map(|(path, _grpc_path)| *path)
}

/// The method behind a path.
fn method(path: &str) -> Option<&'static schema::Method> {
    let renamed = path.strip_prefix(OLD_PREFIX).map(|rest| format!("/v3/{rest}"));
    paths::method(renamed.as_deref().unwrap_or(path))
}

/// Handles one request of `client`.
pub(crate) async fn handle(
    router: &GrpcRouter,
    client: Remote,
    request: Request<Body>,
) -> Response<Body> {
    let Some(call) = method(request.uri().path()) else {
        return refusal(&Status::not_found("Not Found"));
    };
    if request.method() != Method::POST {
        return refusal(&Status::unimplemented("Method Not Allowed"));
    }
    call_service(router, call, client, request).await.unwrap_or_else(|status| refusal(&status))
}

async fn call_service(
    router: &GrpcRouter,
    call: &'static schema::Method,
    client: Remote,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let (api, metadata) = (router.api(), metadata(&head.headers));
    let context = context_of(client.clone(), call.path, &metadata, &head.extensions);
    if lacks_leader(api, &metadata) {
        api.require_leader(context.deadline).await?;
    }
    authenticate_early(api, &context, call).await?;
    let limits = MessageLimits::new(call, &api.service.settings());
    let mut requests =
        JsonRequests::new(body, limits, api.service.body_budget().of(client.connection.as_ref()));
    let body = if call.client_streams {
        // Waits for the first message, so that malformed JSON is refused with its own error.
        let first = stream::iter(requests.next().await?.map(Ok));
        streamed(first.chain(requests.frames()).boxed())
    } else {
        Body::new(Full::new(requests.only().await?))
    };
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static(call.path);
    *request.headers_mut() = metadata;
    if let Some(user) = head.extensions.get::<CertificateUser>() {
        request.extensions_mut().insert(user.clone());
    }
    let turns = Turns::new(api.service.clone(), client.clone());
    let response = router.call(client, request).await;
    if let Some(status) = Status::from_header_map(response.headers())
        && status.code() != tonic::Code::Ok
    {
        return Err(status);
    }
    if response.extensions().get::<ChunkedResponse>().is_some() {
        return Ok(json_response(transcoder::converted(response.into_body(), &call.output, turns)));
    }
    let frames = FrameReader::new(response.into_body());
    if call.server_streams {
        Ok(lines(frames, &call.output, turns))
    } else {
        one(frames, &call.output, turns).await
    }
}

/// Converts a response of a single message.
async fn one(
    mut frames: FrameReader,
    output: &MessageDescriptor,
    mut turns: Turns,
) -> Result<Response<Body>, Status> {
    let message = frames.next().await?.ok_or_else(unreadable)?;
    // The status follows the message.
    frames.next().await?;
    turns.spend(message.len()).await;
    Ok(json_response(Body::new(Full::new(json_between("", output, message, "")?))))
}

/// Converts a stream to one line per message; an error is the last line.
fn lines(frames: FrameReader, output: &'static MessageDescriptor, turns: Turns) -> Response<Body> {
    let lines = stream::unfold(Some((frames, turns)), move |state| async move {
        let (mut frames, mut turns) = state?;
        let message = frames.next().await.transpose()?;
        turns.spend(message.as_ref().map_or(0, Bytes::len)).await;
        match message.and_then(|message| json_between("{\"result\":", output, message, "}\n")) {
            Ok(line) => Some((Ok(line), Some((frames, turns)))),
            Err(status) => Some((Ok(last_line(&status)), None)),
        }
    });
    json_response(streamed(lines.boxed()))
}

fn json_between(
    start: &str,
    kind: &MessageDescriptor,
    message: Bytes,
    end: &str,
) -> Result<Bytes, Status> {
    let mut text = Vec::with_capacity(message.len() * 2 + 128);
    text.extend(start.as_bytes());
    json::write(kind, message, &mut text).ok_or_else(unreadable)?;
    text.extend(end.as_bytes());
    Ok(text.into())
}

fn json_response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    // etcd's gateway forwards the headers of the service.
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("grpc-metadata-content-type", grpc);
    response
}

/// Selects the headers of a request that become gRPC metadata.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata.insert(TE, HeaderValue::from_static("trailers"));
    for (name, value) in headers {
        let name = match name.as_str() {
            _ if name == GRPC_TIMEOUT || name == TRACEPARENT => name.clone(),
            _ if RETRY_HEADERS.contains(name) => name.clone(),
            _ if name == AUTHORIZATION => HeaderName::from_static("token"),
            text => match text.strip_prefix(METADATA_PREFIX).map(str::parse) {
                // `grpc-` headers describe the framing, which the gateway decides.
                Some(Ok(name)) if !HeaderName::as_str(&name).starts_with("grpc-") => name,
                _ => continue,
            },
        };
        metadata.append(name, value.clone());
    }
    metadata
}

fn unreadable() -> Status {
    Status::internal("the response could not be read")
}
