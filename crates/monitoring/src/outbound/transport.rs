//! Posts one request with reqwest, which follows `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and
//! `NO_PROXY`, and trusts the authorities of the machine.
//!
//! Each request has a connection of its own: messages are rare or batched, and no idle connection
//! can go stale. Redirects are not followed, and the body of a response is not read.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use mainstay_tls::TlsError;
use mainstay_world::{BoxFuture, decode_text, with_causes};
use reqwest::{Client, redirect::Policy};

use super::HttpUrl;

const AGENT: &str = concat!("mainstay/", env!("CARGO_PKG_VERSION"));

/// The longest value of an `Authorization` header, in bytes.
const AUTHORIZATION_BYTES_MAX: usize = 16 * 1024;

/// The status and the headers of a response, or why there is none.
pub(super) type PostResult = Result<(StatusCode, HeaderMap), String>;

/// Posts JSON to one URL. Tests of retries replace it, because they run on a paused clock.
pub(super) trait Transport: Send + Sync {
    fn post(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, PostResult>;
}

/// The transport of a production node.
pub(super) struct ReqwestTransport {
    client: Client,
    url: HttpUrl,
}

impl ReqwestTransport {
    /// It presents no certificate: those of the node are for its cluster.
    pub(super) fn new(url: &HttpUrl, authorization: Option<HeaderValue>) -> Result<Self, TlsError> {
        #[expect(deprecated, reason = "the provider with post-quantum algorithms needs cmake")]
        let _chosen_already = rustls::crypto::ring::default_provider().install_default();
        let mut headers = HeaderMap::from_iter(authorization.map(|value| (AUTHORIZATION, value)));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let builder = || {
            let builder = Client::builder().user_agent(AGENT).default_headers(headers.clone());
            builder.redirect(Policy::none()).pool_max_idle_per_host(0)
        };
        // Only the machine's authorities can make this fail, and `http` needs none.
        let client = builder().build().or_else(|error| match url.0.scheme() {
            "http" => builder().tls_certs_only([]).build(),
            _ => Err(error),
        });
        Ok(Self { client: client.or(Err(TlsError::NoAuthorities))?, url: url.clone() })
    }
}

impl Transport for ReqwestTransport {
    fn post(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, PostResult> {
        let request = self.client.post(self.url.0.clone()).headers(headers).body(body);
        Box::pin(async {
            // The path of the URL may be a secret.
            let response =
                request.send().await.map_err(|error| with_causes(&error.without_url()))?;
            Ok((response.status(), response.headers().clone()))
        })
    }
}

/// Reads the value of an `Authorization` header. Its `Debug` output does not show it.
pub(crate) fn read_authorization(path: &Path) -> io::Result<HeaderValue> {
    let mut bytes = Vec::new();
    File::open(path)?.take(AUTHORIZATION_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    let text = decode_text(&bytes).map_err(io::Error::other)?;
    let value = HeaderValue::from_bytes(text.trim_ascii().as_bytes()).ok();
    let value = value.filter(|value| !value.is_empty() && bytes.len() <= AUTHORIZATION_BYTES_MAX);
    let why = "it must contain one line of at most 16 KiB, such as Bearer TOKEN";
    let mut value = value.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, why))?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authorization_is_one_line_that_is_never_shown() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read = |text: &str| {
            std::fs::write(file.path(), text).expect("is written");
            read_authorization(file.path())
        };
        let value = read("Bearer hunter2\r\n").expect("is one line");
        assert_eq!(value, "Bearer hunter2");
        assert_eq!(read("\u{feff}Bearer hunter2").expect("has a byte-order mark"), value);
        assert!(!format!("{value:?}").contains("hunter2"));
        for text in ["", "\n", "Bearer hunter2\nCookie: 1", &"hunter2".repeat(3_000)] {
            assert!(!read(text).expect_err("is refused").to_string().contains("hunter2"));
        }
    }
}
