//! Logging in and out with a form and a cookie.
//!
//! The cookie holds a token of the cluster, so no node stores anything. It has no `Path`, which
//! limits it to the directory of the console wherever a proxy puts that, and the API ignores it.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Request, State},
    response::{IntoResponse, Redirect, Response},
};
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{COOKIE, ORIGIN, SET_COOKIE, WWW_AUTHENTICATE},
};
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Context, ErrorResponse, SharedState, percent_decode};
use mainstay_kv::auth::Secret;
use mainstay_service::{Identity, RequestContext};
use maud::html;

use super::{
    Console,
    format::{label, sentence},
    layout::Page,
    widgets::note,
};

/// The page after a login that names none.
const FIRST_PAGE: &str = "overview";

/// The cookie of one cluster. Browsers send it to every port of a host, so its name has the cluster.
pub(super) struct Cookie {
    name: String,
}

impl Cookie {
    pub(super) fn of(console: &Console) -> Self {
        Self { name: format!("mainstay-{}", console.node.service.public_status().cluster_id) }
    }

    /// The header `Authorization` for the token in the cookie.
    pub(super) fn credentials(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let lines = headers.get_all(COOKIE).iter();
        let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let token = cookies.find_map(|cookie| {
            cookie.trim_ascii().strip_prefix(self.name.as_bytes())?.strip_prefix(b"=")
        })?;
        let mut header = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()?;
        header.set_sensitive(true);
        Some(header)
    }

    pub(super) fn removal(&self) -> HeaderValue {
        self.header("", "; Max-Age=0")
    }

    fn header(&self, token: &str, attributes: &str) -> HeaderValue {
        let cookie = format!("{}={token}; HttpOnly; SameSite=Lax{attributes}", self.name);
        HeaderValue::try_from(cookie).expect("a token is base64")
    }
}

/// The form that leads to the page `next`, with the reason why it is shown again.
pub(super) fn form(next: &str, name: &str, why: Option<&str>) -> Page {
    let content = html! {
        form.card.dialog id="login" method="post" action="login" {
            h1 { "Log in" }
            p.quiet { "As a user of this cluster." }
            @if let Some(why) = why { div role="alert" { (note(Severity::Warning, html! { (why) })) } }
            input type="hidden" name="next" value=(next);
            label for="name" { "Name" }
            input id="name" name="name" value=(name) required autofocus autocomplete="username"
                autocapitalize="off" spellcheck="false";
            label for="password" { "Password" }
            input id="password" name="password" type="password" autocomplete="current-password";
            button.primary { "Log in" }
        }
    };
    Page::new("", "Log in", content)
}

/// `GET /console/login`.
pub(super) async fn page(Extension(console): Extension<Arc<Console>>) -> Response {
    match console.node.service.is_auth_enabled() {
        true => form(FIRST_PAGE, "", None).into_response(),
        false => Redirect::to(FIRST_PAGE).into_response(),
    }
}

/// `POST /console/login`. Like every check of a password, it needs no quorum.
pub(super) async fn log_in(
    Extension(console): Extension<Arc<Console>>,
    State(state): State<SharedState>,
    Context(context): Context,
    request: Request,
) -> Result<Response, ErrorResponse> {
    let (head, body) = request.into_parts();
    let body = state.read_small_body(body).await?;
    let text = |name| String::from_utf8_lossy(&field(&body, name)).into_owned();
    let (name, next) = (text("name"), text("next"));
    let password = Secret::new(field(&body, "password").into());
    let identity = Identity::Password { user: name.as_str().into(), password };
    let context = RequestContext { identity, ..context };
    let token = match console.authorize(&context).await {
        Ok(authorized) => authorized.login_token(&context),
        Err(problem) => {
            let form = form(&next, &name, Some(&label(&sentence(problem.detail()))));
            let challenge = [(WWW_AUTHENTICATE, "Bearer")];
            return Ok((StatusCode::UNAUTHORIZED, challenge, form).into_response());
        }
    };
    // Behind a proxy only the browser knows whether it uses TLS.
    let has_tls = head.headers.get(ORIGIN).is_some_and(|it| it.as_bytes().starts_with(b"https:"));
    let cookie = token.map(|token| {
        let attributes = if has_tls { "; Secure" } else { "" };
        [(SET_COOKIE, Cookie::of(&console).header(&String::from_utf8_lossy(&token), attributes))]
    });
    let next = if is_page(&next) { &next } else { FIRST_PAGE };
    Ok((cookie, Redirect::to(next)).into_response())
}

/// `POST /console/logout`.
pub(super) async fn log_out(Extension(console): Extension<Arc<Console>>) -> Response {
    ([(SET_COOKIE, Cookie::of(&console).removal())], Redirect::to("login")).into_response()
}

/// A field of a form; empty if it is missing or malformed.
fn field(form: &[u8], name: &str) -> Vec<u8> {
    let mut fields = str::from_utf8(form).unwrap_or_default().split('&');
    let value = fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    value.and_then(|value| percent_decode(&value.replace('+', " "))).unwrap_or_default()
}

/// Whether an address stays in the directory of the console.
fn is_page(address: &str) -> bool {
    let file = address.split('?').next().unwrap_or_default();
    !file.is_empty()
        && file.bytes().all(|byte| byte.is_ascii_lowercase())
        && address.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_login_leads_only_to_pages_of_the_console() {
        assert!(is_page("keys?key=a/b%20c"));
        for address in ["", "//other.example", "https://other.example", "../a", "a\nb", "a?\u{e4}"]
        {
            assert!(!is_page(address), "{address}");
        }
    }

    #[test]
    fn only_the_cookie_of_this_cluster_counts() {
        let cookie = Cookie { name: "mainstay-7".to_owned() };
        let headers = |line| HeaderMap::from_iter([(COOKIE, HeaderValue::from_static(line))]);
        let found = cookie.credentials(&headers("mainstay-71=other; mainstay-7=own"));
        assert_eq!(found, Some(HeaderValue::from_static("Bearer own")));
        assert_eq!(cookie.credentials(&headers("a=b")), None);
    }

    proptest! {

        #[test]
        fn any_password_arrives_as_it_was_typed(password: Vec<u8>) {
            let encoded = percent_encode(&password, NON_ALPHANUMERIC).to_string();
            let form = format!("name=ann&password={}", encoded.replace("%20", "+"));
            prop_assert_eq!(field(form.as_bytes(), "password"), password);
        }
    }
}
