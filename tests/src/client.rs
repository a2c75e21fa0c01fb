//! A client of the native HTTP API for one node.
//!
//! It never changes the endpoint, and retries only in [`Request::until_available`]. A request is
//! served by this node or fails with [`NoResponse`], which tells whether it was sent.

use std::{fmt::Write as _, time::Duration};

use reqwest::{Method, header::HeaderMap};
use serde_json::{Value, json};

use crate::wait::{WAIT_TIMEOUT, until};

/// Creates an HTTP client for URLs without TLS.
///
/// # Panics
/// If the system cannot create the client.
#[must_use]
pub fn http_client() -> reqwest::Client {
    let builder = client_builder();
    // Otherwise every client would parse all of the machine's certificate authorities.
    #[cfg(feature = "programs")]
    let builder = builder.tls_certs_only([]);
    builder.build().expect("a client without TLS needs nothing that could be missing")
}

fn client_builder() -> reqwest::ClientBuilder {
    // The object stores' crate switches reqwest's TLS on for the whole build. Then reqwest creates
    // no client unless the process has chosen a cryptography library.
    #[cfg(feature = "programs")]
    #[expect(deprecated, reason = "ring lacks post-quantum algorithms, and the others need cmake")]
    let _chosen_already = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder().no_proxy()
}

/// A client for one node; cheap to clone.
#[derive(Debug, Clone)]
pub struct Client {
    http: reqwest::Client,
    url: String,
}

/// A request under construction.
#[derive(Debug)]
pub struct Request(reqwest::RequestBuilder);

/// The response of a node.
#[derive(Debug, Clone)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Vec<u8>,
}

/// A request failed without a response.
#[derive(Debug, thiserror::Error)]
pub enum NoResponse {
    /// The connection could not be opened, so the request had no effect.
    #[error("not sent: {0:?}")]
    NotSent(reqwest::Error),
    /// The connection broke or the response timed out. The outcome is unknown.
    #[error("sent, but not answered: {0:?}")]
    Lost(reqwest::Error),
}

/// The problem document of an error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The HTTP status in the document.
    pub status: u64,
    /// The error code.
    pub code: String,
    /// The description of the error.
    pub detail: String,
    /// `yes`, `no` or `unknown`.
    pub took_effect: String,
}

impl Client {
    /// Creates a client for the node at `url`.
    ///
    /// # Panics
    /// If the system cannot create the client.
    #[must_use]
    pub fn new(url: &str) -> Self {
        Self { http: http_client(), url: url.to_owned() }
    }

    /// Creates a client that uses TLS, with the authority and the client certificate that `mainstay tls
    /// init` has written to `directory`.
    ///
    /// # Panics
    /// If those files cannot be used.
    #[cfg(feature = "programs")]
    #[must_use]
    pub fn with_certificate(url: &str, directory: &std::path::Path) -> Self {
        let read = |name| std::fs::read(directory.join(name)).expect("the file was made");
        let authorities = reqwest::Certificate::from_pem_bundle(&read("ca.crt"));
        let identity =
            reqwest::Identity::from_pem(&[read("client.crt"), read("client.key")].concat());
        let builder = client_builder()
            .tls_certs_only(authorities.expect("it has certificates"))
            .identity(identity.expect("they are a certificate and its key"));
        Self { http: builder.build().expect("the files are valid"), url: url.to_owned() }
    }

    /// The URL of the node.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Creates a request for any route. `path` starts with a slash and is sent unchanged.
    ///
    /// # Panics
    /// If `method` is not a valid HTTP method.
    #[must_use]
    pub fn request(&self, method: &str, path: &str) -> Request {
        let method = Method::from_bytes(method.as_bytes()).expect("tests name HTTP methods");
        let request = self.http.request(method, format!("{}{path}", self.url));
        Request(request.timeout(WAIT_TIMEOUT))
    }

    /// Waits until the newest format is in force at the node. In a new cluster, that shows that
    /// the node has applied the first entry, which has the settings.
    ///
    /// # Panics
    /// If it does not come into force.
    pub async fn wait_for_newest_format(&self) {
        until("the newest format", async || {
            let formats = self.request("GET", "/v1/node").response().await.json()["formats"].take();
            let is_newest = !formats.is_null() && formats["in_force"] == formats["newest"];
            if is_newest { Ok(()) } else { Err(formats.to_string()) }
        })
        .await;
    }

    /// `PUT /v1/kv/{key}`.
    #[must_use]
    pub fn put(&self, key: &str, value: impl Into<Vec<u8>>) -> Request {
        self.request("PUT", &key_path(key)).body(value)
    }

    /// `GET /v1/kv/{key}`.
    #[must_use]
    pub fn get(&self, key: &str) -> Request {
        self.request("GET", &key_path(key))
    }

    /// `GET /v1/kv/{key}` as a stale read.
    #[must_use]
    pub fn get_stale(&self, key: &str) -> Request {
        self.request("GET", &format!("{}?consistency=stale", key_path(key)))
    }

    /// `DELETE /v1/kv/{key}`.
    #[must_use]
    pub fn delete(&self, key: &str) -> Request {
        self.request("DELETE", &key_path(key))
    }

    /// `POST` with a JSON document.
    #[must_use]
    pub fn post(&self, path: &str, document: &Value) -> Request {
        self.request("POST", path).json(document)
    }

    /// Grants a lease and returns its id.
    ///
    /// # Panics
    /// If the node refuses.
    pub async fn grant_lease(&self, ttl_ms: u64) -> String {
        let reply = self.post("/v1/leases", &json!({ "ttl_ms": ttl_ms })).response().await;
        reply.expect_status(200).json()["id"].as_str().expect("an id is a string").to_owned()
    }

    /// Changes the cluster's settings, given as JSON.
    ///
    /// # Panics
    /// If the node refuses.
    pub async fn configure(&self, settings: &str) {
        let request = self.request("PUT", "/v1/cluster/settings").body(settings);
        request.response().await.expect_status(200);
    }

    /// `GET /v1/cluster` with a short timeout.
    ///
    /// # Errors
    /// [`NoResponse`] if there is no response.
    pub async fn cluster(&self) -> Result<Response, NoResponse> {
        self.request("GET", "/v1/cluster").within(Duration::from_secs(2)).send().await
    }

    /// Reads all pairs below `prefix` at one revision, page by page.
    ///
    /// # Panics
    /// If a response is not a page.
    pub async fn pairs(&self, prefix: &str) -> Vec<Value> {
        let mut pairs = Vec::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/v1/kv?prefix={}&limit=2000{cursor}", percent_encoded(prefix));
            let response = self.request("GET", &path).until_available().await;
            let mut page = response.expect_status(200).json();
            let Value::Array(more) = page["pairs"].take() else { panic!("no pairs: {page}") };
            pairs.extend(more);
            match page["cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={}", percent_encoded(next)),
                None => return pairs,
            }
        }
    }
}

impl Request {
    /// Adds a header.
    #[must_use]
    pub fn header(self, name: &str, value: &str) -> Self {
        Self(self.0.header(name, value))
    }

    /// Sets the body.
    #[must_use]
    pub fn body(self, bytes: impl Into<Vec<u8>>) -> Self {
        Self(self.0.body(bytes.into()))
    }

    /// Sets a JSON document as the body.
    #[must_use]
    pub fn json(self, document: &Value) -> Self {
        self.header("content-type", "application/json").body(document.to_string())
    }

    /// Sets an idempotency key, so that the request can be repeated.
    #[must_use]
    pub fn key(self, idempotency_key: &str) -> Self {
        self.header("Idempotency-Key", idempotency_key)
    }

    /// Sends the request as write `number` of a session.
    #[must_use]
    pub fn session(self, session: &str, number: u64) -> Self {
        self.header("Mainstay-Session", session)
            .header("Mainstay-Session-Number", &number.to_string())
    }

    /// Sets the timeout of the node for this request.
    #[must_use]
    pub fn timeout_ms(self, ms: u64) -> Self {
        self.header("Mainstay-Timeout-Ms", &ms.to_string())
    }

    /// Sets the timeout of the client for the response.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Self(self.0.timeout(timeout))
    }

    /// Sends the request.
    ///
    /// # Errors
    /// [`NoResponse`] if there is no response.
    pub async fn send(self) -> Result<Response, NoResponse> {
        let failed = |error: reqwest::Error| {
            if error.is_connect() { NoResponse::NotSent(error) } else { NoResponse::Lost(error) }
        };
        let response = self.0.send().await.map_err(failed)?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body = response.bytes().await.map_err(NoResponse::Lost)?.to_vec();
        Ok(Response { status, headers, body })
    }

    /// Sends the request and requires a response.
    ///
    /// # Panics
    /// If there is none.
    pub async fn response(self) -> Response {
        self.send().await.unwrap_or_else(|error| panic!("the node does not respond: {error}"))
    }

    /// Repeats the request until there is a response with another status than 503 or 504: for a
    /// request that follows a fault, and may take effect twice.
    ///
    /// # Panics
    /// If there is no such response.
    pub async fn until_available(self) -> Response {
        until("an available node", async || {
            let attempt = Self(self.0.try_clone().expect("no body is a stream"));
            let response = attempt.send().await.map_err(|error| error.to_string())?;
            if matches!(response.status, 503 | 504) { Err(response.text()) } else { Ok(response) }
        })
        .await
    }

    /// Sends the request and returns the status of the response, whose body is not read.
    ///
    /// # Panics
    /// If there is no response.
    pub async fn status(self) -> u16 {
        let responded = self.0.send().await;
        responded
            .unwrap_or_else(|error| panic!("the node does not respond: {error}"))
            .status()
            .as_u16()
    }

    /// Sends the request and returns after the head of the response, whose body is a stream without
    /// a timeout.
    pub(crate) async fn stream(self) -> Result<reqwest::Response, reqwest::Error> {
        self.0.timeout(Duration::from_secs(3_600)).send().await
    }
}

impl Response {
    /// Requires this status.
    ///
    /// # Panics
    /// If the status differs.
    #[track_caller]
    pub fn expect_status(&self, status: u16) -> &Self {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// If the body is not JSON.
    #[must_use]
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("no JSON ({error}): {}", self.text()))
    }

    /// The status; for a batch, that of the first operation if it has failed.
    #[must_use]
    pub fn operation_status(&self) -> u16 {
        let document: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let status = document.pointer("/results/0/error/status").and_then(Value::as_u64);
        status.and_then(|status| status.try_into().ok()).unwrap_or(self.status)
    }

    /// The value of a header; empty if it is missing.
    #[must_use]
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The value of a numeric header.
    ///
    /// # Panics
    /// If the header is missing or not a number.
    #[must_use]
    #[track_caller]
    pub fn number(&self, name: &str) -> u64 {
        let text = self.header(name);
        text.parse().unwrap_or_else(|_error| panic!("{name} is no number: {text:?}"))
    }

    /// The `revision` in a JSON response.
    ///
    /// # Panics
    /// If it is missing.
    #[must_use]
    #[track_caller]
    pub fn revision(&self) -> u64 {
        let document = self.json();
        let revision = document["revision"].as_str().and_then(|text| text.parse().ok());
        revision.unwrap_or_else(|| panic!("no revision: {document}"))
    }

    /// The problem document; `None` if the response is not one.
    #[must_use]
    pub fn problem(&self) -> Option<Problem> {
        if self.header("content-type") != "application/problem+json" {
            return None;
        }
        let document: Value = serde_json::from_slice(&self.body).ok()?;
        let text = |name: &str| Some(document[name].as_str()?.to_owned());
        Some(Problem {
            status: document["status"].as_u64()?,
            code: text("code")?,
            detail: text("detail")?,
            took_effect: text("took_effect")?,
        })
    }

    /// Requires a problem document with this status and code.
    ///
    /// # Panics
    /// If the response differs.
    #[track_caller]
    pub fn expect_problem(&self, status: u16, code: &str) -> Problem {
        let problem = self.problem();
        let problem =
            problem.unwrap_or_else(|| panic!("{} is no problem: {}", self.status, self.text()));
        let wanted = (status, u64::from(status), code);
        assert_eq!((self.status, problem.status, problem.code.as_str()), wanted, "{problem:?}");
        problem
    }
}

/// The path of a key.
fn key_path(key: &str) -> String {
    format!("/v1/kv/{}", percent_encoded(key))
}

/// Percent-encodes all characters with a special meaning in URLs.
fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~/".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02X}").expect("a string takes all that is written");
        }
    }
    encoded
}
