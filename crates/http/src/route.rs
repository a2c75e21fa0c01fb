//! The route of a request, which determines its label in metrics, its priority and its context.

use http::Method;
use mainstay_api::ROUTES;
use mainstay_service::Priority;

/// The metrics label of unknown paths.
const NO_ROUTE: &str = "none";

/// The metrics label of the etcd API, which has its own routes.
const ETCD: &str = "etcd";

/// The prefix of the path of a key.
pub(crate) const KEY_PREFIX: &str = "/v1/kv/";

/// An index in [`ROUTES`], the etcd API, or an unknown path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route(usize);

/// Routes outside of `/v1/` that may need a user.
const OF_PEOPLE: [&str; 3] = ["/", "/console/", "/metrics"];

impl Route {
    /// The number of values.
    pub(crate) const COUNT: usize = ROUTES.len() + 2;

    /// The etcd API.
    pub(crate) const ETCD: Self = Self(ROUTES.len() + 1);

    /// The route of a key.
    pub(crate) const KEY: Self = Self(0);

    /// The route of `path`.
    pub(crate) fn of(path: &str) -> Self {
        if path.starts_with(KEY_PREFIX) {
            return Self::KEY;
        }
        // The table lists the files of the console as one route.
        let path = if matches("/console/{file}", path) { "/console/" } else { path };
        let exact = ROUTES.iter().position(|route| route.path == path);
        let found = exact.or_else(|| ROUTES.iter().position(|route| matches(route.path, path)));
        Self(found.unwrap_or(ROUTES.len()))
    }

    /// All values.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT).map(Self)
    }

    /// A number below [`Route::COUNT`].
    pub(crate) const fn index(self) -> usize {
        self.0
    }

    /// The label in metrics.
    pub fn label(self) -> &'static str {
        let other = if self == Self::ETCD { ETCD } else { NO_ROUTE };
        ROUTES.get(self.0).map_or(other, |route| route.path)
    }

    /// The allowed methods; `None` if it is not in the table.
    pub(crate) fn methods(self) -> Option<&'static str> {
        ROUTES.get(self.0).map(|route| route.methods)
    }

    /// Whether its requests have a context: all but probes and unknown paths.
    pub(crate) fn has_context(self) -> bool {
        let path = ROUTES.get(self.0).map_or("", |route| route.path);
        path.starts_with("/v1/") || path.starts_with("/reliability") || OF_PEOPLE.contains(&path)
    }

    /// The priority of a request with `method`.
    pub(crate) fn priority(self, method: &Method) -> Priority {
        match self.label() {
            _ if self == Self::KEY && method.is_safe() => Priority::Read,
            _ if self == Self::KEY => Priority::Write,
            "/v1/kv" | "/v1/watch" | "/v1/snapshot" => Priority::Scan,
            "/v1/leases" | "/v1/leases/{id}" if method.is_safe() => Priority::Read,
            "/v1/txn" | "/v1/leases" | "/v1/sessions" => Priority::Write,
            // Revocation and renewal of leases, and administration.
            _ => Priority::Urgent,
        }
    }

    /// Whether it reports on the node itself; such routes are also answered while the node stops.
    pub(crate) fn is_about_the_node(self) -> bool {
        self.methods().is_some() && !self.has_context()
            || ["/v1/cluster", "/v1/failure-detector", "/reliability"].contains(&self.label())
            || OF_PEOPLE.contains(&self.label())
    }
}

/// Whether a path fits a template, whose parameters in braces stand for one segment each.
fn matches(template: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    let fits = |wanted: &str| match segments.next() {
        Some(segment) if wanted.starts_with('{') => !segment.is_empty(),
        segment => segment == Some(wanted),
    };
    template.split('/').all(fits) && segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_finds_its_route() {
        for (path, label) in [
            ("/v1/kv/a/b", "/v1/kv/{key}"),
            ("/v1/kv/", "/v1/kv/{key}"),
            ("/v1/kv", "/v1/kv"),
            ("/v1/leases", "/v1/leases"),
            ("/v1/leases/7", "/v1/leases/{id}"),
            ("/v1/leases/7/keep-alive", "/v1/leases/{id}/keep-alive"),
            ("/v1/cluster/members", "/v1/cluster/members"),
            ("/v1/cluster/members/n1", "/v1/cluster/members/{id}"),
            ("/v1/cluster/members/n1/promote", "/v1/cluster/members/{id}/promote"),
            ("/v1/auth/users", "/v1/auth/users"),
            ("/v1/auth/users/ann", "/v1/auth/users/{name}"),
            ("/v1/auth/roles/r", "/v1/auth/roles/{name}"),
            ("/health/ready", "/health/ready"),
            ("/readyz/", "/readyz/"),
            ("/readyz/linearizable_read", "/readyz/{check}"),
            ("/livez/serializable_read", "/livez/{check}"),
            ("/reliability/circuit-breaker/a/reset", "/reliability/circuit-breaker/{name}/reset"),
            ("/livez/a/b", "none"),
            ("/v1/leases/", "none"),
            ("/v1/leases/7/8", "none"),
            ("/console/a/b", "none"),
            ("/", "/"),
            ("/console/keys", "/console/"),
            ("/v2/kv/a", "none"),
        ] {
            assert_eq!(Route::of(path).label(), label, "{path}");
        }
    }

    #[test]
    fn every_request_has_the_priority_of_its_operation() {
        let priority = |method: &Method, path: &str| Route::of(path).priority(method);
        for (method, path, expected) in [
            (Method::POST, "/v1/leases/7/keep-alive", Priority::Urgent),
            (Method::DELETE, "/v1/leases/7", Priority::Urgent),
            (Method::POST, "/v1/compact", Priority::Urgent),
            (Method::POST, "/v1/cluster/leader", Priority::Urgent),
            (Method::PUT, "/v1/kv/a", Priority::Write),
            (Method::POST, "/v1/txn", Priority::Write),
            (Method::POST, "/v1/leases", Priority::Write),
            (Method::GET, "/v1/kv/a", Priority::Read),
            (Method::GET, "/v1/leases/7", Priority::Read),
            (Method::GET, "/v1/kv", Priority::Scan),
            (Method::GET, "/v1/watch", Priority::Scan),
            (Method::GET, "/v1/snapshot", Priority::Scan),
        ] {
            assert_eq!(priority(&method, path), expected, "{method} {path}");
        }
    }

    #[test]
    fn only_routes_about_the_node_itself_are_answered_while_it_stops() {
        let open: Vec<_> =
            Route::all().filter(|route| route.is_about_the_node()).map(Route::label).collect();
        assert!(open.contains(&"/health/ready") && open.contains(&"/v1/cluster"));
        assert!(open.contains(&"/v1/failure-detector"));
        for shut in ["/v1/kv/{key}", "/v1/cluster/leader", "none"] {
            assert!(!open.contains(&shut), "{shut}");
        }
    }
}
