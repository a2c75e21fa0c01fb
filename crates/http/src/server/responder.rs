//! Serves the requests of a connection, whichever version of HTTP it speaks.

use std::sync::Arc;

use futures_util::{FutureExt as _, future::ready};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version,
    header::{CONNECTION, CONTENT_TYPE},
};
use mainstay_service::CertificateUser;
use mainstay_tls::CertifiedClient;
use mainstay_world::BoxFuture;
use tokio::sync::Notify;

use super::{connection::OpenConnection, listener_kind::ListenerKind};
use crate::{
    dispatch::{
        Dispatcher,
        port_policy::{Admission, Arrival, allow_origin},
        without_body,
    },
    request::event_source::{ask_to_reconnect, is_watch_of_event_source},
    request_body::RequestBody,
    response::{self, body::Body, problem},
    server::rejected_connection::RejectedConnection,
    site_drain::DrainRule,
};

/// The largest head of a request.
pub(super) const HEAD_BYTES_MAX: u32 = 64 * 1024;

/// The source of the responses on a connection. Both variants share one type, because the generic
/// code of hyper and h2 is compiled for each type.
pub(super) enum Responder {
    Dispatcher(Arc<Dispatcher>),
    Rejection(RejectedConnection),
}

/// The client of a connection, and who serves it.
pub(super) struct ClientConnection {
    pub(super) responder: Responder,

    pub(super) certified: Option<CertifiedClient>,
    pub(super) listener: ListenerKind,
    pub(super) open: OpenConnection,
    /// Notified when a request was refused because the site is not the primary, or because its
    /// client has too many connections.
    pub(super) refused: Notify,
}

impl ClientConnection {
    /// Serves one request. Not `async`, for the reason given at [`Dispatcher::respond`].
    pub(super) fn respond(
        &self,
        mut request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Body>> {
        let (is_grpc, version) = (is_grpc(&request), request.version());
        let is_event_source = !is_grpc
            && is_watch_of_event_source(request.method(), request.uri(), request.headers());
        let drains = match &self.responder {
            Responder::Dispatcher(dispatcher) => {
                dispatcher.state.site_drain.of_request(request.uri().path())
            }
            Responder::Rejection(_) => DrainRule::Never,
        };
        if let Some(name) = self.certified.as_ref().and_then(CertifiedClient::name) {
            request.extensions_mut().insert(CertificateUser(Arc::clone(name)));
        }
        // Boxed: refusals are rare, and it keeps the futures of other requests small.
        let refused = |response| (Box::pin(ready(response)) as BoxFuture<'_, _>).left_future();
        let mut cors_origin = None;
        let responding = match &self.responder {
            Responder::Rejection(rejection) => refused(rejection.respond(&request)),
            Responder::Dispatcher(dispatcher) => {
                let has_tls = self.certified.as_ref().is_some_and(CertifiedClient::has_tls);
                let arrival = Arrival { is_http_listener: self.listener.is_http_only, has_tls };
                let is_plain_loopback = self.listener.is_loopback && !has_tls;
                match dispatcher.ports.admit(&request, arrival) {
                    Ok(Admission::Serve { cors_origin: origin }) => {
                        cors_origin = origin;
                        dispatcher
                            .respond(self.open.state.remote.clone(), is_plain_loopback, request)
                            .right_future()
                    }
                    Ok(Admission::Preflight { origin }) => {
                        cors_origin = Some(origin);
                        refused(response::empty(StatusCode::OK, HeaderMap::new()))
                    }
                    Err(problem) if request.method() == Method::HEAD => {
                        refused(without_body(problem::respond(problem, HeaderMap::new())))
                    }
                    Err(problem) => refused(problem::respond(problem, HeaderMap::new())),
                }
            }
        };
        responding.map(move |mut response| {
            if !is_grpc {
                response::forbid_caching_and_sniffing(response.headers_mut());
            }
            if let Some(origin) = cors_origin {
                allow_origin(response.headers_mut(), origin);
            }
            if drains.applies_to(&response) || self.open.state.remote.was_refused() {
                if version <= Version::HTTP_11 {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                } else {
                    self.refused.notify_one();
                }
            }
            if is_event_source {
                ask_to_reconnect(&mut response);
            }
            response
        })
    }

    /// Returns when the client should connect anew, to reach the primary site.
    pub(super) fn drain_requested(&self) -> impl Future<Output = ()> {
        // Subscribes now, so that no change of role is missed before the first poll.
        let drain_all = match &self.responder {
            Responder::Dispatcher(dispatcher) => Some(dispatcher.state.site_drain.subscribe()),
            Responder::Rejection(_) => None,
        };
        async move {
            let Some(mut drain_all) = drain_all else { return std::future::pending().await };
            tokio::select! {
                biased;
                // The dispatcher keeps the channel open.
                _changed = drain_all.changed() => {}
                () = self.refused.notified() => {}
            }
        }
    }
}

/// Whether this is a call of gRPC, which browsers cannot make.
fn is_grpc<B>(request: &Request<B>) -> bool {
    request.version() == Version::HTTP_2
        && request
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}
