//! Decides which requests a listener for clients admits, as etcd does under the same flags.
//!
//! | listener | gRPC | JSON gateway | native API, console | `/metrics` | probes |
//! |---|---|---|---|---|---|
//! | for clients | yes | if enabled | yes | yes | yes |
//! | for clients, beside one for HTTP | yes | no | yes | no | yes |
//! | for HTTP | no | if enabled | with the gateway | yes | yes |
//!
//! etcd has no native API. It is served exactly where etcd would serve keys, under the same TLS and
//! the same users, and the commands need the probes beside it. Users are not checked here.

use http::{
    HeaderMap, HeaderValue, Method, Request, StatusCode, Version,
    header::{
        ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
        HOST, ORIGIN, VARY,
    },
    uri::Authority,
};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_etcd::EtcdApi;

use crate::response::problem::not_on_this_port;

/// The probes, with those below them.
pub(crate) const STATUS: [&str; 4] = ["/livez", "/readyz", "/health", "/version"];

pub(crate) const METRICS: [&str; 1] = ["/metrics"];

/// The options that close parts of the client port, or open it to web pages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortPolicy {
    /// Whether the node has listeners for HTTP only.
    pub has_http_listeners: bool,
    /// Whether etcd's JSON gateway is switched off.
    pub is_gateway_off: bool,
    /// The hosts that a request in plain text may name, unless it is gRPC; all if it is empty.
    pub host_whitelist: Vec<String>,
    /// The origins whose pages may read the responses of etcd's HTTP routes.
    pub cors_origins: Vec<String>,
}

/// How a request has reached the node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) is_http_listener: bool,
    pub(crate) has_tls: bool,
}

/// What becomes of a request that is not refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The page of `cors_origin` may read the response.
    Serve { cors_origin: Option<HeaderValue> },
    /// A browser asks whether the page of this origin may send a request.
    Preflight { origin: HeaderValue },
}

/// What would respond to a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Api {
    Grpc,
    Gateway,
    Native,
    Metrics,
    Probes,
}

impl Api {
    /// Asks in the order of the dispatcher, so that no header takes a request past the policy.
    fn of<B>(request: &Request<B>) -> Self {
        match request.uri().path() {
            path if EtcdApi::is_gateway_path(path) => Self::Gateway,
            _ if EtcdApi::matches(request) => Self::Grpc,
            path if is_below(path, &METRICS) => Self::Metrics,
            path if is_below(path, &STATUS) => Self::Probes,
            _ => Self::Native,
        }
    }
}

impl PortPolicy {
    /// Refuses a request that its listener does not serve.
    pub(crate) fn admit<B>(
        &self,
        request: &Request<B>,
        arrival: Arrival,
    ) -> Result<Admission, Problem> {
        if *self == Self::default() {
            return Ok(Admission::Serve { cors_origin: None });
        }
        let api = Api::of(request);
        // Browsers speak HTTP/2 only with TLS, but can name the content type of gRPC in HTTP/1.1.
        let is_grpc = api == Api::Grpc && request.version() == Version::HTTP_2;
        if !arrival.has_tls && !is_grpc {
            self.check_host(request)?;
        }
        if let Some(detail) = self.why_closed(api, arrival.is_http_listener) {
            return Err(not_on_this_port(detail));
        }
        let origin = request.headers().get(ORIGIN).filter(|origin| {
            !matches!(api, Api::Grpc | Api::Native)
                && self.cors_origins.iter().any(|allowed| allowed == *origin)
        });
        Ok(match origin.cloned() {
            Some(origin) if request.method() == Method::OPTIONS => Admission::Preflight { origin },
            cors_origin => Admission::Serve { cors_origin },
        })
    }

    fn why_closed(&self, api: Api, is_http_listener: bool) -> Option<&'static str> {
        match api {
            Api::Gateway if self.is_gateway_off => {
                Some("the JSON gateway is switched off (option grpc_gateway); use gRPC")
            }
            Api::Grpc if is_http_listener => {
                Some("this port serves no gRPC; ask one of listen_client_urls")
            }
            Api::Native if is_http_listener && self.is_gateway_off => {
                Some("this port serves only probes and metrics; ask one of listen_client_urls")
            }
            Api::Gateway | Api::Metrics if self.has_http_listeners && !is_http_listener => Some(
                "this port serves neither the JSON gateway nor metrics; ask one of \
                 listen_client_http_urls",
            ),
            Api::Grpc | Api::Gateway | Api::Native | Api::Metrics | Api::Probes => None,
        }
    }

    /// As in etcd, the host is compared as it is written, without its port.
    fn check_host<B>(&self, request: &Request<B>) -> Result<(), Problem> {
        if self.host_whitelist.is_empty() {
            return Ok(());
        }
        let header = || Authority::try_from(request.headers().get(HOST)?.as_bytes()).ok();
        let authority = request.uri().authority().cloned().or_else(header);
        let host = authority.as_ref().map_or("", Authority::host).trim_matches(['[', ']']);
        if self.host_whitelist.iter().any(|allowed| allowed == host) {
            return Ok(());
        }
        let detail = format!(
            "this node serves no plain HTTP as {host:?}; nothing was done. Use TLS, or add the \
             name to the option host_whitelist"
        );
        let title = "Not a name of this node";
        Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, ErrorCode::ForeignHost, title, detail))
    }
}

/// Adds etcd's headers for a page of `origin`.
pub(crate) fn allow_origin(headers: &mut HeaderMap, origin: HeaderValue) {
    let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
    let names = HeaderValue::from_static("accept, content-type, authorization");
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, names);
    headers.append(VARY, HeaderValue::from_static("origin"));
}

/// Whether `path` is one of `routes`, or below one.
pub(crate) fn is_below(path: &str, routes: &[&str]) -> bool {
    let mut rests = routes.iter().filter_map(|route| path.strip_prefix(route));
    rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use http::header::CONTENT_TYPE;

    use super::*;

    const PLAIN: Arrival = Arrival { is_http_listener: false, has_tls: false };

    fn admits(policy: &PortPolicy, request: http::request::Builder, arrival: Arrival) -> bool {
        policy.admit(&request.body(()).expect("is a request"), arrival).is_ok()
    }

    #[test]
    fn a_listener_for_http_without_the_gateway_admits_only_probes_and_metrics_of_all_routes() {
        let policy =
            PortPolicy { has_http_listeners: true, is_gateway_off: true, ..Default::default() };
        let arrival = Arrival { is_http_listener: true, ..PLAIN };
        let declarations = crate::routes::routes(axum::Router::new()).declarations;
        let declared = declarations.iter().map(|(path, _declaration)| path.as_str());
        let others = ["/v1/kv/health", "/v3/kv/range", "/v3beta/kv/range", "/", "/console/keys"];
        for route in declared.chain(others).chain(["/etcdserverpb.KV/Range"]) {
            let kinds = ["/health", "/livez", "/readyz", "/version", "/metrics"];
            let is_probe = kinds.iter().any(|kind| route.starts_with(kind));
            let request = || Request::get(route.replace(['{', '}'], ""));
            assert_eq!(admits(&policy, request(), arrival), is_probe, "{route}");
            let as_grpc = request().header(CONTENT_TYPE, "application/grpc");
            assert!(!admits(&policy, as_grpc, arrival), "{route}");
        }
    }

    #[test]
    fn the_content_type_of_grpc_opens_neither_the_gateway_nor_a_foreign_host() {
        let grpc = |path, version| {
            let request = Request::post(path).version(version).header(HOST, "other.example");
            request.header(CONTENT_TYPE, "application/grpc")
        };
        let closed = PortPolicy { is_gateway_off: true, ..Default::default() };
        assert!(!admits(&closed, grpc("/v3/kv/put", Version::HTTP_2), PLAIN));
        let listed = PortPolicy { host_whitelist: vec!["own".to_owned()], ..Default::default() };
        assert!(admits(&listed, grpc("/etcdserverpb.KV/Put", Version::HTTP_2), PLAIN));
        assert!(!admits(&listed, grpc("/etcdserverpb.KV/Put", Version::HTTP_11), PLAIN));
        assert!(!admits(&listed, grpc("/v3/kv/put", Version::HTTP_2), PLAIN));
    }

    #[test]
    fn a_host_is_compared_without_its_port_and_a_missing_one_is_refused() {
        let host_whitelist = vec!["own".to_owned(), "::1".to_owned()];
        let policy = PortPolicy { host_whitelist, ..Default::default() };
        for (host, is_admitted) in
            [("own", true), ("own:1", true), ("[::1]:1", true), ("own.example", false), ("", false)]
        {
            let request = Request::get("/health").header(HOST, host);
            assert_eq!(admits(&policy, request, PLAIN), is_admitted, "{host}");
        }
        assert!(!admits(&policy, Request::get("/health"), PLAIN));
        assert!(!admits(&policy, Request::get("http://other/health").header(HOST, "own"), PLAIN));
    }
}
