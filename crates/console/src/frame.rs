//! What happens before and after every handler of the console: the cookie becomes credentials, the
//! content gets its document, and an error becomes a page if a browser asked.
//!
//! Other clients get the problem documents of the API.

use std::sync::Arc;

use axum::{
    Extension,
    body::{Body, to_bytes},
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use http::{
    HeaderMap, HeaderValue, StatusCode, Uri,
    header::{
        ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_SECURITY_POLICY,
        CONTENT_TYPE, REFERRER_POLICY, SET_COOKIE, WWW_AUTHENTICATE, X_FRAME_OPTIONS,
    },
    request::Parts,
};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_client::diagnosis::Severity;
use mainstay_http::{ErrorResponse, RequestInfo, TrailingSlash};
use mainstay_service::{Access, Priority, RequestContext};
use maud::html;

use super::{
    Console,
    format::{label, sentence},
    layout::{Base, Login, Page, Viewer, document},
    login::{self, Cookie},
    widgets::sign,
};

/// Nothing but the files of the console, no inline scripts or styles, and no other site as a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

pub(super) const HTML: &str = "text/html; charset=utf-8";

/// More than any problem document has bytes.
const PROBLEM_BYTES_MAX: usize = 1024 * 1024;

/// The layer around all routes of the console.
pub(super) async fn around_page(
    Extension(console): Extension<Arc<Console>>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    if head.extensions.get::<TrailingSlash>().is_some() {
        // Relative links would lead astray.
        return Redirect::temporary(&format!("../{}", file_and_query(&head.uri))).into_response();
    }
    let (base, is_browser) = (Base::of(head.uri.path()), wants_page(&head.headers));
    let (address, is_first_page) = (file_and_query(&head.uri), head.uri.path() == "/");
    let cookie = Cookie::of(&console);
    let has_cookie = prepare(&mut head, &cookie, &base);
    let context = RequestInfo::of(&head.extensions).context(Priority::Urgent, &head).ok();
    let mut response = next.run(Request::from_parts(head, body)).await;

    let is_logged_out = response.status() == StatusCode::UNAUTHORIZED;
    let mut page = response.extensions_mut().remove::<Page>();
    if page.is_none() && is_browser && is_logged_out {
        if is_first_page {
            // Browsers send the cookie only to the directory of the console.
            return Redirect::to("console/overview").into_response();
        }
        let why = has_cookie.then_some("Your login has ended. Log in again.");
        page = Some(login::form(&address, "", why));
        // With `Basic` the browser would show its own dialog, which knows no logout.
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        response.headers_mut().insert(SET_COOKIE, cookie.removal());
    } else if page.is_none() && is_browser {
        page = take_problem(&mut response).await.map(|problem| error_page(&problem, &base));
    }
    let Some(page) = page else { return response };
    let context = context.filter(|_context| !is_logged_out);
    let viewer = viewer(&console, context.as_ref(), has_cookie).await;
    with_document(response, &page, &base, &viewer)
}

/// The response to a request that reaches no handler: a page for a browser, except in the API.
pub(crate) async fn refuse(request: Request, problem: Problem) -> Response {
    let (head, mut response) = (request.into_parts().0, ErrorResponse(problem).into_response());
    if !wants_page(&head.headers) || head.uri.path().starts_with("/v1/") {
        return response;
    }
    let slash = if head.extensions.get::<TrailingSlash>().is_some() { "/" } else { "" };
    let base = Base::of(&format!("{}{slash}", head.uri.path()));
    match take_problem(&mut response).await {
        Some(it) => with_document(response, &error_page(&it, &base), &base, &Viewer::default()),
        None => response,
    }
}

/// A response with the headers that protect the console.
pub(super) fn respond(content_type: &'static str, content: impl IntoResponse) -> Response {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_FRAME_OPTIONS, "DENY"),
        // With `no-referrer`, browsers would send forms with the origin `null`, which is refused.
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    (headers, content).into_response()
}

/// Makes a request of a browser look like one of the API; returns whether it has the cookie.
fn prepare(head: &mut Parts, cookie: &Cookie, base: &Base) -> bool {
    head.extensions.insert(base.clone());
    // Forms write a space as `+`, which stands for itself in the API.
    if let Some(query) = head.uri.query().filter(|query| query.contains('+'))
        && let Ok(uri) = format!("{}?{}", head.uri.path(), query.replace('+', "%20")).parse()
    {
        head.uri = uri;
    }
    let credentials = cookie.credentials(&head.headers);
    credentials.map(|credentials| head.headers.insert(AUTHORIZATION, credentials)).is_some()
}

fn wants_page(headers: &HeaderMap) -> bool {
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    accept.is_some_and(|accept| accept.contains("text/html"))
}

/// An address relative to its own directory.
fn file_and_query(uri: &Uri) -> String {
    let file = uri.path().rsplit('/').next().unwrap_or_default();
    match uri.query().filter(|query| !query.is_empty()) {
        Some(query) => format!("{file}?{query}"),
        None => file.to_owned(),
    }
}

/// Takes the body out of a response if it is a problem document.
async fn take_problem(response: &mut Response) -> Option<mainstay_api::Problem> {
    response.headers().get(CONTENT_TYPE).filter(|it| *it == "application/problem+json")?;
    let body = to_bytes(std::mem::take(response.body_mut()), PROBLEM_BYTES_MAX).await.ok()?;
    serde_json::from_slice(&body).ok()
}

fn error_page(problem: &mainstay_api::Problem, base: &Base) -> Page {
    let (title, detail) = match problem.code() {
        ErrorCode::UnknownRoute => {
            ("No such page", "The console has no page at this address.".to_owned())
        }
        _ => (problem.title.as_str(), sentence(&problem.detail)),
    };
    let severity = if problem.status >= 500 { Severity::Critical } else { Severity::Warning };
    let content = html! {
        section.card.dialog id="error" {
            (sign(severity))
            h1 { (title) }
            p { (detail) }
            p.quiet { "HTTP " (problem.status) " · " (label(&problem.code)) }
            a.button href=(base.to("overview")) { "Go to the overview" }
        }
    };
    Page::new("", title, content)
}

async fn viewer(console: &Console, context: Option<&RequestContext>, has_cookie: bool) -> Viewer {
    let cluster = match console.node.service.public_status().cluster_id {
        _ if !console.cluster_name.is_empty() => console.cluster_name.clone(),
        0 => "New cluster".to_owned(),
        id => format!("Cluster {id}"),
    };
    let authorized = match context {
        Some(context) => console.authorize(context).await.ok(),
        None => None,
    };
    let Some(authorized) = authorized else {
        return Viewer { cluster, login: Login::LoggedOut, ..Viewer::default() };
    };
    let record = authorized.cluster().own_record();
    let place = match record.site.as_str() {
        "" => format!("seen from {}", record.name),
        site => format!("seen from {} in site {site}", record.name),
    };
    let login = match authorized.user() {
        None => Login::AuthenticationOff,
        Some(user) if has_cookie => Login::Cookie(user.to_owned()),
        Some(user) => Login::Fixed(user.to_owned()),
    };
    let restricted = [("leases", Access::Leases), ("admin", Access::Administer)].into_iter();
    let forbidden =
        restricted.filter_map(|(page, access)| (!authorized.may(access)).then_some(page));
    Viewer { cluster, place, login, forbidden: forbidden.collect() }
}

/// Replaces the body of a response, and keeps its status and headers.
fn with_document(mut response: Response, page: &Page, base: &Base, viewer: &Viewer) -> Response {
    response.headers_mut().remove(CONTENT_LENGTH);
    *response.body_mut() = Body::from(document(page, base, viewer).into_string());
    respond(HTML, response)
}
