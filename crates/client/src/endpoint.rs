//! The address of a node for clients.

use std::{fmt, io, str::FromStr, sync::Arc};

use mainstay_world::{Net, Stream, UNIX_PREFIX, without_url_secrets};

/// The default port for clients.
const PORT: u16 = 2379;

/// The default host, if only a port is given.
const HOST: &str = "127.0.0.1";

/// The address at which a node serves clients: `http://host:port` or `https://host:port`, or a Unix
/// socket as `unix://path` or `unixs://path`. A proxy may serve it below a path:
/// `https://host/mainstay`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// `host:port`, as used for [`mainstay_world::Net`].
    address: Arc<str>,
    /// Whether it speaks TLS.
    secured: bool,
    /// What precedes the path of every request, without a slash at its end.
    path: Option<Arc<str>>,
}

impl Endpoint {
    /// The address to connect to: `host:port`, or `unix://path`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether it is a Unix socket, which can be reached from its own machine only.
    #[must_use]
    pub fn is_unix_socket(&self) -> bool {
        self.address.starts_with(UNIX_PREFIX)
    }

    /// The path below which a proxy serves the node, such as `/mainstay`; otherwise empty.
    #[must_use]
    pub fn path(&self) -> &str {
        self.path.as_deref().unwrap_or_default()
    }

    /// The value of the header `Host`.
    pub(crate) fn authority(&self) -> &str {
        if self.is_unix_socket() { "localhost" } else { &self.address }
    }

    /// Whether connections to it speak TLS: `https`.
    #[must_use]
    pub const fn is_secured(&self) -> bool {
        self.secured
    }

    /// The same address with TLS.
    #[must_use]
    pub fn with_tls(self) -> Self {
        Self { secured: true, ..self }
    }

    /// Connects, with TLS if the endpoint speaks it.
    ///
    /// # Errors
    /// Those of the network, and `Unsupported` if `net` has no TLS although the endpoint needs it.
    pub async fn connect(&self, net: &dyn Net) -> io::Result<Stream> {
        if !self.secured {
            return net.connect(&self.address).await;
        }
        let Some(secured) = net.secured() else {
            let why = "this client has no TLS, which https needs; give it the certificate of the \
                       authority";
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        };
        secured.connect(&self.address).await
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tls = if self.secured { "s" } else { "" };
        match self.address.strip_prefix(UNIX_PREFIX) {
            Some(path) => write!(formatter, "unix{tls}://{path}"),
            None => write!(formatter, "http{tls}://{}{}", self.address, self.path()),
        }
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    /// Parses `http://host:port` or `https://host:port`. The scheme is optional (`http`), and so is
    /// either host or port: a number alone is a port on this machine. A Unix socket needs its scheme.
    /// With a path, the default port is that of the scheme, because a proxy listens there.
    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let malformed = || EndpointError::Malformed { text: without_url_secrets(text) };
        let trimmed = text.trim();
        let (secured, host_and_port) = match trimmed.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some((scheme @ ("unix" | "unixs"), path)) => {
                if path.is_empty() || path.contains(char::is_control) {
                    return Err(malformed());
                }
                return Ok(Self {
                    address: format!("{UNIX_PREFIX}{path}").into(),
                    secured: scheme == "unixs",
                    path: None,
                });
            }
            Some((scheme, _rest)) => {
                return Err(EndpointError::Scheme { scheme: without_url_secrets(scheme) });
            }
            None => (false, trimmed),
        };
        let host_and_port = host_and_port.strip_suffix('/').unwrap_or(host_and_port);
        let (host_and_port, path) =
            host_and_port.split_at(host_and_port.find('/').unwrap_or(host_and_port.len()));
        if !path.split('/').skip(1).all(is_segment)
            || path.ends_with("/v1")
            || path.ends_with("/v3")
        {
            return Err(malformed());
        }
        let strange = |byte: u8| !byte.is_ascii_graphic() || b"/?#@\"<>\\".contains(&byte);
        if host_and_port.is_empty() || host_and_port.bytes().any(strange) {
            return Err(malformed());
        }
        // The colons of an IPv6 address are inside brackets.
        let after_host = host_and_port.rfind(']').map_or(0, |at| at + 1);
        let (host, port) = match host_and_port[after_host..].find(':') {
            Some(at) => {
                let (host, port) = host_and_port.split_at(after_host + at);
                (host, Some(&port[1..]))
            }
            // A number alone would otherwise be an IPv4 address in integer notation, which nobody
            // uses.
            None if is_number(host_and_port) => ("", Some(host_and_port)),
            None => (host_and_port, None),
        };
        let port = match port {
            Some(port) if is_number(port) => port.parse().map_err(|_too_large| malformed())?,
            Some(_not_a_port) => return Err(malformed()),
            None if path.is_empty() => PORT,
            None if secured => 443,
            None => 80,
        };
        if port == 0 {
            return Err(malformed());
        }
        let host = if host.is_empty() { HOST } else { host };
        let is_ipv6 = host.starts_with('[') && host.ends_with(']');
        if !is_ipv6 && host.contains(['[', ']']) {
            return Err(malformed());
        }
        Ok(Self {
            address: format!("{host}:{port}").into(),
            secured,
            path: (!path.is_empty()).then(|| path.into()),
        })
    }
}

/// Whether `text` can stand between two slashes of a path without being escaped or resolved.
fn is_segment(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    !matches!(text, "" | "." | "..") && text.bytes().all(is_plain)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Why a text is not a valid endpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// Not of the form `http://host:port`.
    #[error("'{text}' is not an endpoint; write http://HOST:PORT, as in http://127.0.0.1:2379")]
    Malformed {
        /// The text, without any password or query.
        text: String,
    },
    /// A protocol other than HTTP.
    #[error("endpoints speak http or https, not '{scheme}'; write http://HOST:PORT")]
    Scheme {
        /// The scheme.
        scheme: String,
    },
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use proptest::prelude::*;

    #[test]
    fn common_notations_are_parsed_to_an_address() {
        for (text, address) in [
            ("http://127.0.0.1:2379", "127.0.0.1:2379"),
            ("http://127.0.0.1:2379/", "127.0.0.1:2379"),
            ("HTTP://localhost:2379", "localhost:2379"),
            ("HTTPS://localhost:2379", "localhost:2379"),
            (" localhost:1 ", "localhost:1"),
            ("node-1.example", "node-1.example:2379"),
            ("http://[::1]:2389", "[::1]:2389"),
            ("[::1]", "[::1]:2379"),
            ("2389", "127.0.0.1:2389"),
            (":2389", "127.0.0.1:2389"),
            ("127.0.0.1:02379", "127.0.0.1:2379"),
        ] {
            let endpoint: Endpoint = text.parse().expect(text);
            assert_eq!(endpoint.address(), address);
            assert_eq!(endpoint.is_secured(), text.starts_with("HTTPS"));
            let scheme = if endpoint.is_secured() { "https" } else { "http" };
            assert_eq!(endpoint.to_string(), format!("{scheme}://{address}"));
        }
    }

    #[test]
    fn the_path_of_a_unix_socket_is_kept_as_it_is_written() {
        for text in ["unix:///run/a b", "unixs://localhost:2379"] {
            let endpoint: Endpoint = text.parse().expect(text);
            assert_eq!((endpoint.to_string().as_str(), endpoint.authority()), (text, "localhost"));
            assert_eq!(endpoint.is_secured(), text.starts_with("unixs"));
        }
    }

    #[test]
    fn a_path_is_kept_and_brings_the_port_of_the_scheme() {
        for (text, url) in [
            ("https://proxy.example/mainstay/", "https://proxy.example:443/mainstay"),
            ("proxy/a/b", "http://proxy:80/a/b"),
            ("http://[::1]:8080/m", "http://[::1]:8080/m"),
        ] {
            assert_eq!(text.parse::<Endpoint>().expect(text).to_string(), url);
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "http://",
            "unix://",
            ":",
            "0",
            ":0",
            "70000",
            "a:",
            "a:b",
            "a:0",
            "a:+1",
            "a:70000",
            "a b:1",
            "http://a:1/v1",
            "http://a:1//",
            "http://a:1/../b",
            "http://a:1/b?c",
            "/a",
            "::1",
            "[::1]2389",
            "[",
        ] {
            assert_matches!(
                text.parse::<Endpoint>(),
                Err(EndpointError::Malformed { .. }),
                "{text}"
            );
        }
        assert_eq!(
            "grpc://a:1".parse::<Endpoint>(),
            Err(EndpointError::Scheme { scheme: "grpc".to_owned() })
        );
    }

    proptest! {
        #[test]
        fn a_parsed_endpoint_round_trips_and_has_a_host_and_a_port(
            text in "((http|HTTP|https)://)?[a-z0-9.:\\[\\]@ -]{0,12}(:[0-9]{0,6})?(/[a-z.]{0,2}){0,3}",
        ) {
            if let Ok(endpoint) = text.parse::<Endpoint>() {
                prop_assert_eq!(endpoint.to_string().parse(), Ok(endpoint.clone()));
                let (host, port) = endpoint.address().rsplit_once(':').expect("a port");
                prop_assert!(!host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0));
            }
        }
    }
}
