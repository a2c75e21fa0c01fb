//! The URL of a webhook or a collector.
//!
//! Chat and paging services put their token into the path or the query, so only scheme, host and
//! port are ever shown.

use std::{fmt, str::FromStr};

use reqwest::Url;

/// An `http` or `https` URL. `Display` and `Debug` omit its path and query.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpUrl(pub(super) Url);

impl HttpUrl {
    /// The same URL with `path`, if it has neither a path nor a query.
    #[must_use]
    pub fn or_path(mut self, path: &'static str) -> Self {
        if self.0.path() == "/" && self.0.query().is_none() {
            self.0.set_path(path);
        }
        self
    }
}

impl FromStr for HttpUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or("write http://HOST:PORT/PATH or https://HOST/PATH")?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("a user and a password belong into the file of the Authorization header");
        }
        Ok(Self(url))
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = (self.0.host_str(), self.0.port_or_known_default());
        let (host, port) = (host.unwrap_or_default(), port.unwrap_or_default());
        write!(formatter, "{}://{host}:{port}", self.0.scheme())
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
            assert_eq!(format!("{url:?}"), shown);
            assert!(url.0.as_str().ends_with(path), "{text}");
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
                prop_assert!(url.0.path().starts_with('/'));
            }
        }
    }
}
