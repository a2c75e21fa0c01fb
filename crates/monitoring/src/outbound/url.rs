//! The URL of a webhook or a collector.
//!
//! Chat and paging services put their token into the path or the query, so only scheme, host and
//! port are ever shown.

use std::{fmt, str::FromStr};

use http::{HeaderValue, Uri, uri::PathAndQuery};
use mainstay_client::Endpoint;

/// An `http` or `https` URL. `Display` and `Debug` omit its path and query.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpUrl {
    pub(super) endpoint: Endpoint,
    pub(super) host: HeaderValue,
    pub(super) path: PathAndQuery,
}

impl HttpUrl {
    /// The same URL with `path`, if it has neither a path nor a query.
    pub fn or_path(self, path: &'static str) -> Self {
        if self.path == "/" { Self { path: PathAndQuery::from_static(path), ..self } } else { self }
    }
}

impl FromStr for HttpUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        const FORM: &str = "write http://HOST:PORT/PATH or https://HOST/PATH";
        let uri: Uri = text.trim().parse().or(Err(FORM))?;
        let (scheme, default_port) = match uri.scheme_str() {
            Some(scheme @ "http") => (scheme, ":80"),
            Some(scheme @ "https") => (scheme, ":443"),
            _ => return Err(FORM),
        };
        let authority = uri.authority().filter(|found| !found.host().is_empty()).ok_or(FORM)?;
        if authority.as_str().contains('@') {
            return Err("a user and a password before the host are not supported");
        }
        let port = if authority.as_str() == authority.host() { default_port } else { "" };
        let query = uri.query().map_or_else(String::new, |query| format!("?{query}"));
        Ok(Self {
            endpoint: format!("{scheme}://{authority}{port}").parse().or(Err(FORM))?,
            host: authority.as_str().parse().or(Err(FORM))?,
            path: format!("{}{query}", uri.path()).parse().or(Err(FORM))?,
        })
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.endpoint, formatter)
    }
}

impl fmt::Debug for HttpUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn a_url_has_the_port_of_its_scheme_and_does_not_show_its_path() {
        for (text, shown, path) in [
            ("https://hooks.example/T0/token", "https://hooks.example:443", "/T0/token"),
            ("http://hooks.example?key=token", "http://hooks.example:80", "/?key=token"),
            (" HTTP://[::1]:4318 ", "http://[::1]:4318", "/default"),
        ] {
            let url = text.parse::<HttpUrl>().expect(text).or_path("/default");
            assert_eq!((format!("{url:?}").as_str(), url.path.as_str()), (shown, path));
        }
        for text in ["", "host:1", "ftp://h/", "http://:1/", "http://h:99999/", "http://u:p@h/"] {
            assert!(text.parse::<HttpUrl>().is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_text_is_refused_or_gives_an_absolute_path(text in "https?://[a1:/?#@%\\[\\] é]{0,9}") {
            if let Ok(url) = text.parse::<HttpUrl>() {
                prop_assert!(url.path.as_str().starts_with('/'));
            }
        }
    }
}
