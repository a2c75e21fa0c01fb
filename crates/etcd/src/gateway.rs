//! The JSON gateway: the gRPC services over HTTP and JSON.
//!
//! It is a client of the gRPC services in the same process. It converts the JSON of a request to a
//! message, calls the service, and converts the messages of the answer to JSON; a stream has one
//! line per message. So both protocols share one implementation.
//!
//! The format of the JSON is that of etcd's gateway (`docs/etcd-compatibility.md`): fields have the
//! names of the protocol files, zero and empty values are omitted, 64-bit numbers are strings,
//! bytes are base64, and enums are names.

mod calls;
mod json;
mod refusal;
mod requests;

use std::{net::SocketAddr, sync::Arc};

use axum::{body::Body, extract::Request};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Response,
    header::{AUTHORIZATION, CONTENT_TYPE, TE},
};
use mainstay_service::CertificateUser;
use tonic::Status;

pub(crate) use self::refusal::refusal;
use self::{
    calls::{Call, Calls},
    json::{MessageJson, write_error, write_result},
    requests::Requests,
};
use crate::{
    arriving::{Arriving, MESSAGE_MAX},
    frames::{Frames, frame},
    services::Services,
};

/// The path prefix of the API's beta version.
const OLD_PREFIX: &str = "/v3beta/";

/// Headers with this prefix become gRPC metadata, without the prefix.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// The gateway in front of the gRPC services; cheap to clone.
#[derive(Clone)]
pub(crate) struct Gateway {
    calls: Arc<Calls>,
    services: Services,
    arriving: Arriving,
}

impl Gateway {
    pub(crate) fn new(services: Services, arriving: Arriving) -> Self {
        Self { calls: Arc::new(Calls::new()), services, arriving }
    }

    /// Whether a path belongs to the gateway.
    pub(crate) fn is_meant(path: &str) -> bool {
        path.starts_with("/v3/") || path.starts_with(OLD_PREFIX)
    }

    /// Answers one request of `client`.
    pub(crate) async fn answer(&self, client: SocketAddr, request: Request) -> Response<Body> {
        let path = request.uri().path();
        let path = path.strip_prefix(OLD_PREFIX).map(|rest| format!("/v3/{rest}"));
        let path = path.as_deref().unwrap_or_else(|| request.uri().path());
        let Some(call) = self.calls.get(path) else {
            return refusal(&Status::not_found("Not Found"));
        };
        if request.method() != Method::POST {
            return refusal(&Status::unimplemented("Method Not Allowed"));
        }
        let call = call.clone();
        self.call(call, client, request).await.unwrap_or_else(|status| refusal(&status))
    }

    async fn call(
        &self,
        call: Call,
        client: SocketAddr,
        request: Request,
    ) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let mut requests = Requests::new(body, call.input.clone(), self.arriving.share());
        let body = if call.asks_many {
            // Waits for the first message, so that malformed JSON is refused with its own error.
            let first = stream::iter(requests.next().await?.map(|first| Ok(frame(&first))));
            Body::from_stream(first.chain(requests.frames()))
        } else {
            let only = mainstay_world::timeout(MESSAGE_MAX, requests.only()).await;
            let late = |_| Status::deadline_exceeded("the body did not arrive");
            Body::from(frame(&only.map_err(late)??))
        };
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = call.grpc_path.parse().map_err(|_no_path| internal())?;
        *request.headers_mut() = metadata(&head.headers);
        if let Some(user) = head.extensions.get::<CertificateUser>() {
            request.extensions_mut().insert(user.clone());
        }
        let response = self.services.call(client, request).await;
        if let Some(status) = Status::from_header_map(response.headers())
            && status.code() != tonic::Code::Ok
        {
            return Err(status);
        }
        let frames = Frames::new(response.into_body());
        if call.answers_many {
            Ok(lines(frames, call.output))
        } else {
            one(frames, &call.output).await
        }
    }
}

/// Converts an answer of a single message.
async fn one(mut frames: Frames, output: &MessageJson) -> Result<Response<Body>, Status> {
    let message = frames.next().await?.ok_or_else(internal)?;
    let mut json = Vec::with_capacity(message.len() * 2);
    output.write(message, &mut json)?;
    // The status follows the message.
    frames.next().await?;
    Ok(json_response(Body::from(json)))
}

/// Converts a stream to one line per message; an error is the last line.
fn lines(frames: Frames, output: MessageJson) -> Response<Body> {
    let lines = stream::unfold(Some((frames, output)), |state| async move {
        let (mut frames, output) = state?;
        let told = async { frames.next().await?.map(|m| write_result(&output, m)).transpose() };
        match told.await {
            Ok(Some(line)) => Some((line, Some((frames, output)))),
            Ok(None) => None,
            Err(status) => Some((write_error(&status), None)),
        }
    });
    json_response(Body::from_stream(lines.map(Ok::<Bytes, std::convert::Infallible>)))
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
            "grpc-timeout" | "traceparent" => name.clone(),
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

fn internal() -> Status {
    Status::internal("the answer could not be read")
}
