//! Protects the node from web pages that its users have open.
//!
//! A browser sends the requests of any page to any address, so a foreign page could write to a node
//! that only the user's machine can reach. Two rules prevent that:
//!
//! - A page writes only to its own origin: the `Origin` of a write is the address that the request
//!   was sent to.
//! - A browser uses the node only under one of its own host names. Otherwise a page could point its
//!   own name at the node's address (DNS rebinding), and both would be one origin.
//!
//! The option `allowed_hosts` lists exceptions. Only requests with headers that browsers add are
//! checked, so programs use any name for the node. But a page can change those headers. So where the
//! address is all that protects the data, on loopback without TLS and users, the dispatcher has the
//! host of every request checked.

use std::net::Ipv4Addr;

use http::{
    HeaderMap, HeaderValue, Request, StatusCode,
    header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT},
};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;

/// How the `User-Agent` of every browser begins.
const BROWSER: &[u8] = b"Mozilla/";

/// The `User-Agent` of every browser names one of these.
const ENGINES: [&[u8]; 3] = [b"AppleWebKit", b"Gecko", b"Trident"];

/// How the paths of health checks begin.
const PROBES: [&str; 3] = ["health", "livez", "readyz"];

/// The hosts under which browsers may use a node.
#[derive(Debug, Default)]
pub struct OriginPolicy {
    /// The hosts of the node's own addresses, without ports.
    own: Vec<String>,
    /// The option `allowed_hosts`: hosts, with a port or without one.
    allowed: Vec<String>,
}

impl OriginPolicy {
    /// For a node that listens on `address`, advertises `urls`, and also allows the hosts `allowed`.
    #[must_use]
    pub fn new(address: &str, urls: &[String], allowed: &[String]) -> Self {
        let advertised = urls.iter().filter_map(|url| url.split_once("://"));
        let addresses = advertised.map(|(_scheme, authority)| authority);
        let addresses = addresses.chain([address]);
        Self {
            own: addresses.map(|address| host(address).to_lowercase()).collect(),
            allowed: allowed.iter().map(|host| host.to_lowercase()).collect(),
        }
    }

    /// Refuses a request that a foreign page may have sent. For other programs this costs one
    /// header lookup: browsers add `Origin` to every write, and identify themselves in every read.
    pub(crate) fn check<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        let headers = request.headers();
        let is_read = request.method().is_safe();
        let origin = if is_read { None } else { headers.get(ORIGIN).map(text) };
        if origin.is_none() && !(is_read && is_browser(request.uri().path(), headers)) {
            return Ok(());
        }
        self.check_host(request)?;
        match origin {
            Some(origin) if !self.is_same_origin(origin, address(request)) => {
                Err(foreign_origin(origin))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a request for a foreign host name, whoever has sent it.
    pub(crate) fn check_host<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        let address = address(request);
        if self.is_own(address) || self.allows(address) {
            Ok(())
        } else {
            Err(foreign_host(address))
        }
    }

    /// Whether a page of `origin` may write to `address`.
    fn is_same_origin(&self, origin: &str, address: &str) -> bool {
        // `null`, the origin of a local file or of a sandboxed page, has no scheme.
        let Some((scheme, authority)) = origin.split_once("://") else { return self.allows("*") };
        let port = if scheme == "https" { ":443" } else { ":80" };
        let without_default =
            |authority: &str| authority.strip_suffix(port).unwrap_or(authority).to_lowercase();
        without_default(authority) == without_default(address) || self.allows(authority)
    }

    /// Whether no attacker can point this name at the node: it is the node's, or an IP address,
    /// which is not resolved, or has no dot (`localhost`, a container, a service) and so is not in
    /// the public DNS.
    fn is_own(&self, authority: &str) -> bool {
        let host = host(authority);
        host.starts_with('[')
            || host.parse::<Ipv4Addr>().is_ok()
            || host.rsplit_once('.').is_none_or(|(_, last)| last.eq_ignore_ascii_case("localhost"))
            || self.own.iter().any(|own| own.eq_ignore_ascii_case(host))
    }

    fn allows(&self, authority: &str) -> bool {
        let authority = authority.to_lowercase();
        let host = host(&authority);
        self.allowed.iter().any(|known| *known == authority || known == host || known == "*")
    }
}

/// The host and port that a request names.
fn address<B>(request: &Request<B>) -> &str {
    let authority = request.uri().authority().map(http::uri::Authority::as_str);
    authority.or_else(|| request.headers().get(HOST).map(text)).unwrap_or_default()
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or("null")
}

/// Whether a read may come from a web page.
///
/// The `User-Agent` of many probes and programs begins like a browser's, and some probes copy all of
/// it. But every browser also names its engine, and sends `Accept-Language`, which they do not.
fn is_browser(path: &str, headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default();
    if !agent.starts_with(BROWSER) {
        return false;
    }
    let is_probe = path.split('/').nth(1).is_some_and(|first| PROBES.contains(&first));
    let names = |engine: &&[u8]| agent.windows(engine.len()).any(|part| part == *engine);
    headers.contains_key(ACCEPT_LANGUAGE) || (!is_probe && ENGINES.iter().any(names))
}

/// The host of `host:port`, without the dot that may end a complete name.
fn host(authority: &str) -> &str {
    let host = match authority.rfind(':') {
        // The colons of an IPv6 address are inside brackets.
        Some(at) if !authority[at..].contains(']') => &authority[..at],
        _ => authority,
    };
    host.strip_suffix('.').unwrap_or(host)
}

fn foreign_host(address: &str) -> Problem {
    let detail = format!(
        "{address:?} is none of this node's names, so the request may come from a foreign web page; \
         nothing was done. If the name is yours, add it to the option allowed_hosts"
    );
    Problem::new(StatusCode::FORBIDDEN, ErrorCode::ForeignHost, "Not a name of this node", detail)
}

fn foreign_origin(origin: &str) -> Problem {
    let detail = format!(
        "a web page of {origin} may not write here; nothing was done. If the page is yours, add its \
         host to the option allowed_hosts"
    );
    Problem::new(
        StatusCode::FORBIDDEN,
        ErrorCode::ForeignOrigin,
        "Sent by a foreign web page",
        detail,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIREFOX: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";

    fn pages() -> OriginPolicy {
        OriginPolicy {
            own: vec!["n1.example.com".to_owned()],
            allowed: vec!["console.example.com".to_owned(), "localhost:3000".to_owned()],
        }
    }

    /// The code of the refusal of a request with these headers, or nothing.
    fn refused(method: &str, headers: &[(&str, &str)]) -> Option<ErrorCode> {
        let mut request = Request::builder().method(method).uri("/v1/txn");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(()).expect("is a request");
        pages().check(&request).err().map(|problem| problem.code())
    }

    #[test]
    fn programs_use_the_node_under_any_name() {
        for host in ["127.0.0.1:2379", "etcd.databases.svc.cluster.local:2379", "db.example.org"] {
            assert_eq!(refused("POST", &[("host", host), ("user-agent", "grpc-go/1.72")]), None);
        }
        assert_eq!(refused("POST", &[]), None, "HTTP/1.0 and HTTP/2 without an authority");
    }

    #[test]
    fn programs_and_probes_whose_agent_begins_like_a_browsers_are_not_taken_for_one() {
        let is_refused = |path, agent, language: Option<&str>| {
            let mut request = Request::get(path).header(HOST, "lb.example.org");
            if let Some(language) = language {
                request = request.header(ACCEPT_LANGUAGE, language);
            }
            let request = request.header(USER_AGENT, agent).body(()).expect("is a request");
            pages().check(&request).is_err()
        };
        for agent in [
            "Mozilla/5.0 (Windows NT 10.0; Microsoft Windows 10.0.20348; en-US) PowerShell/7.6.6",
            "Mozilla/5.0 (compatible; probe/2.0)",
        ] {
            assert!(!is_refused("/v1/kv/a", agent, None) && !is_refused("/metrics", agent, None));
        }
        assert!(!is_refused("/readyz/primary", FIREFOX, None));
        assert!(is_refused("/v1/kv/a", FIREFOX, None));
        assert!(is_refused("/health", FIREFOX, Some("en")));
        assert!(is_refused("/v1/kv/a", "Mozilla/5.0", Some("en")));
    }

    #[test]
    fn a_page_writes_only_to_its_own_origin() {
        let write = |host, origin| refused("POST", &[("host", host), ("origin", origin)]);
        for (host, origin) in [
            ("127.0.0.1:2379", "http://127.0.0.1:2379"),
            ("[::1]:2379", "http://[::1]:2379"),
            ("N1.example.com", "https://n1.example.com"),
            ("n1.example.com:443", "https://n1.example.com"),
            ("10.0.0.1:2379", "https://console.example.com"),
            ("localhost:2379", "http://localhost:3000"),
        ] {
            assert_eq!(write(host, origin), None, "{origin} to {host}");
        }
        for (host, origin) in [
            ("127.0.0.1:2379", "http://attacker.example"),
            ("127.0.0.1:2379", "null"),
            ("localhost:2379", "http://localhost:8080"),
            ("n1.example.com:2379", "http://n1.example.com:8080"),
            ("n1.example.com:443", "http://n1.example.com"),
        ] {
            let code = write(host, origin);
            assert_eq!(code, Some(ErrorCode::ForeignOrigin), "{origin} to {host}");
        }
    }

    #[test]
    fn a_page_cannot_read_either_after_it_pointed_its_name_at_the_node() {
        let rebound = "attacker.example:2379";
        let read = |host| refused("GET", &[("host", host), ("user-agent", FIREFOX)]);
        assert_eq!(read(rebound), Some(ErrorCode::ForeignHost));
        for own in ["console.example.com", "n1.example.com:2379", "mainstay:2379"] {
            assert_eq!(read(own), None, "{own}");
        }
        let write = [("host", rebound), ("origin", "http://attacker.example:2379")];
        assert_eq!(refused("POST", &write), Some(ErrorCode::ForeignHost));
    }

    #[test]
    fn a_read_from_a_foreign_origin_is_not_refused() {
        let headers = [("host", "localhost:2379"), ("origin", "http://attacker.example")];
        assert_eq!(refused("GET", &headers), None);
    }

    #[test]
    fn an_asterisk_allows_everything() {
        let pages = OriginPolicy { own: Vec::new(), allowed: vec!["*".to_owned()] };
        for origin in ["http://attacker.example", "null"] {
            let request = Request::post("/").header(HOST, "a.example").header(ORIGIN, origin);
            assert!(pages.check(&request.body(()).expect("is a request")).is_ok());
        }
    }
}
