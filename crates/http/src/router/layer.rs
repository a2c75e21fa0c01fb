//! What surrounds the handler of every route: the checks of its input, and the common parameters that
//! change the form of its response.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    body::Body,
    extract::Request,
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use mainstay_admin::Problem;
use mainstay_service::Priority;
use serde::Deserialize;

use crate::{
    request::{
        RequestInfo,
        conditions::Honours,
        large_json::LargeBody,
        lock::IfLock,
        misplaced_input,
        named_keys::NamedKeys,
        query::{self, BoundedNumber, CommonParameters},
        recent_commands,
    },
    response::{
        dry_run, heartbeat,
        key_text::{self, ByteFields},
        problem::ErrorResponse,
    },
    route_table::{BodyUse, Route},
    state::SharedState,
};

/// A response of more bytes is converted to text on another thread.
const CONVERTED_INLINE_BYTES_MAX: usize = 64 * 1024;

/// What the declaration of a route says about its requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RouteRules {
    pub(crate) honours: Honours,
    /// Whether it ignores all unknown input, as probes do.
    pub(crate) is_lenient: bool,
    /// Whether its handler reads the body, once the client is authorized.
    pub(crate) has_large_body: bool,
    /// The fields of its response that `?text` converts; empty if it does not take that parameter.
    pub(crate) byte_fields: ByteFields,
    /// Whether it takes `?progress_ms`.
    pub(crate) has_heartbeat: bool,
    /// Whether it takes `?force`, to allow an empty prefix in its body.
    pub(crate) has_force: bool,
}

/// The parameter of routes whose responses have keys or values.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct TextQuery {
    /// Writes each key or value that is UTF-8 as plain text, in a field whose name ends in _text, in
    /// place of the field in base64.
    pub(crate) text: bool,
}

/// The parameter of routes whose body names keys to change, or to grant.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct AllKeysQuery {
    /// Allows an empty prefix, which stands for all keys. It may also be given in the body.
    pub(crate) force: bool,
}

/// The parameter of routes that wait.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct HeartbeatQuery {
    /// Makes the response a stream of server-sent events: waiting at this interval, then result or
    /// problem.
    // Generated clients send a parameter's default, so this one must have none.
    #[cfg_attr(test, schemars(with = "Option<u32>", range(min = 100, max = 600_000)))]
    progress_ms: Option<BoundedNumber<100, 600_000, 5_000>>,
}

impl RouteRules {
    pub(crate) const DEFAULT: Self = Self {
        honours: Honours::Nothing,
        is_lenient: false,
        has_large_body: false,
        byte_fields: &[],
        has_heartbeat: false,
        has_force: false,
    };

    /// Checks a request to `route`, passes it to its handler, and completes the response.
    pub(crate) async fn serve(
        self,
        route: &'static Route,
        mut request: Request,
        handler: Next,
    ) -> Result<Response, ErrorResponse> {
        self.honours.check(request.method(), request.headers())?;
        if self.is_lenient {
            return Ok(handler.run(request).await);
        }
        misplaced_input::check_query(route, request.uri())?;
        if !request.method().is_safe() {
            misplaced_input::check_change(route, request.uri(), request.headers())?;
        }
        let mut keys = NamedKeys::in_query(request.uri());
        let dry_run_in_body = Arc::new(AtomicBool::new(false));
        if self.has_large_body {
            let (uri, dry_run) = (request.uri().clone(), Arc::clone(&dry_run_in_body));
            request.extensions_mut().insert(LargeBody { route, uri, dry_run });
        } else if !request.body().is_end_stream() && !matches!(route.body, BodyUse::Value) {
            request = Box::pin(read_small_body(route, request, &mut keys)).await?;
            let dry_run = RequestInfo::of(request.extensions()).dry_run;
            dry_run_in_body.store(dry_run, Ordering::Relaxed);
        }
        let response = self.respond(request, keys, handler).await.into_response();
        if dry_run_in_body.load(Ordering::Relaxed) {
            return Ok(dry_run::mark(response).await.map(Body::from));
        }
        Ok(response)
    }

    async fn respond(
        self,
        mut request: Request,
        keys: NamedKeys,
        handler: Next,
    ) -> Result<Response, ErrorResponse> {
        let Self { has_heartbeat, has_force, .. } = self;
        if !(has_force && query::only::<AllKeysQuery>(request.uri(), "force")?.force) {
            keys.check_not_empty()?;
        }
        if keys.is_ambiguous() {
            request = Box::pin(check_is_base64(&keys, request)).await?;
        }
        let has_text = !self.byte_fields.is_empty();
        request.extensions_mut().insert(CommonParameters { has_text, has_heartbeat, has_force });
        let wants_text = has_text && query::only::<TextQuery>(request.uri(), "text")?.text;
        let mut interval = None;
        if has_heartbeat {
            interval = query::only::<HeartbeatQuery>(request.uri(), "progress_ms")?.progress_ms;
        }
        // A dry run never waits.
        let interval = interval.filter(|_interval| !RequestInfo::of(request.extensions()).dry_run);
        let responding = async move {
            let response = match self.honours {
                Honours::RetryAtNode => {
                    let once = Box::pin(recent_commands::run_once(request, handler));
                    once.await.map_err(ErrorResponse).into_response()
                }
                _ => handler.run(request).await,
            };
            if wants_text { with_text(response, self.byte_fields).await } else { response }
        };
        Ok(match interval {
            Some(BoundedNumber(ms)) => {
                let interval = Duration::from_millis(ms.into());
                Box::pin(heartbeat::respond(interval, Box::pin(responding))).await
            }
            None => responding.await,
        })
    }
}

/// Passes `request` on, unless it has plain text where `keys` should be in base64.
async fn check_is_base64(keys: &NamedKeys, request: Request) -> Result<Request, Problem> {
    let (head, body) = request.into_parts();
    let mut unguarded = head.clone();
    IfLock::take(&mut unguarded.headers)?;
    let context = RequestInfo::of(&head.extensions).context(Priority::Read, &unguarded)?;
    let state: &SharedState =
        head.extensions.get().expect("the dispatcher adds it to every request");
    keys.check_is_base64(&state.service, &context, !head.method.is_safe()).await?;
    Ok(Request::from_parts(head, body))
}

/// Reads the body of `request`, moves its switches to the query, and adds its keys to `keys`.
async fn read_small_body(
    route: &Route,
    request: Request,
    keys: &mut NamedKeys,
) -> Result<Request, Problem> {
    let (mut head, body) = request.into_parts();
    let state: &SharedState =
        head.extensions.get().expect("the dispatcher adds it to every request");
    let body = state.read_small_body(body).await?;
    let rest = misplaced_input::take_from_body(route, &mut head.uri, &head.headers, body)?;
    keys.add_body(&rest);
    let dry_run = query::dry_run(&head.method, &head.uri)?;
    let arrival = RequestInfo { dry_run, ..RequestInfo::of(&head.extensions).clone() };
    head.extensions.insert(arrival);
    Ok(Request::from_parts(head, Body::from(rest)))
}

/// Converts a JSON response. A stream converts its messages itself.
async fn with_text(response: Response, fields: ByteFields) -> Response {
    let content_type = response.headers().get(CONTENT_TYPE);
    if !content_type.is_some_and(|it| it == "application/json" || it == "application/problem+json")
    {
        return response;
    }
    let (mut head, body) = response.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    let json = body.collect().await.unwrap_or_default().to_bytes();
    let is_small = json.len() <= CONVERTED_INLINE_BYTES_MAX;
    let convert = move || [&key_text::convert(json, fields)[..], b"\n"].concat();
    let text = if is_small { convert() } else { mainstay_world::offload(convert).await };
    Response::from_parts(head, Body::from(text))
}
