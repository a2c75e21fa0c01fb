//! The routes of the first release, for programs that were written against this table.
//!
//! The table never changes, and the node does not use it: [`OPENAPI`](crate::OPENAPI) describes the
//! present routes. A test checks that the document still has all that is here.

use self::{
    Content::{Bytes, Empty, Json, OptionalJson, Text},
    Kind::{Administration, Local, Probe, Read, Write},
    parameters::*,
};

/// A path with its operations.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The path, with parameters in braces.
    pub path: &'static str,
    /// The methods as in the header `Allow`. `GET` includes `HEAD`, and every route has `OPTIONS`.
    pub methods: &'static str,
    /// The documented operations; none for a second spelling of another path.
    pub operations: &'static [Operation],
}

/// What can be done with a path.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    /// The method.
    pub method: &'static str,
    /// The name for generated clients.
    pub id: &'static str,
    /// What it does.
    pub summary: &'static str,
    /// Determines the parameters and statuses that it shares with others.
    pub kind: Kind,
    /// Its own parameters.
    pub parameters: &'static [Parameter],
    /// The body of the request.
    pub request: Content,
    /// The body of the response.
    pub answer: Content,
    /// The status codes that it can answer besides 200 and those of its kind.
    pub statuses: &'static [u16],
}

/// The kinds of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Reads the replicated store with a chosen consistency.
    Read,
    /// Writes to the replicated store; a repetition can be recognised.
    Write,
    /// Changes or queries the cluster through its leader.
    Administration,
    /// Is answered by the node alone.
    Local,
    /// Is answered by the node alone, whatever its parameters.
    Probe,
}

/// The parameters that belong to kinds of operations.
static SHARED_PARAMETERS: [Parameter; 7] = [
    CONSISTENCY,
    IDEMPOTENCY_KEY,
    SESSION,
    SESSION_NUMBER,
    SESSION_LOWEST_AWAITED,
    TIMEOUT,
    TRACEPARENT,
];

impl Kind {
    /// The parameters of all operations of this kind.
    #[must_use]
    pub const fn parameters(self) -> &'static [Parameter] {
        match self {
            Self::Read => &[CONSISTENCY, TIMEOUT, TRACEPARENT],
            Self::Write => SHARED_PARAMETERS.split_at(1).1,
            Self::Administration => &[TIMEOUT, TRACEPARENT],
            Self::Local | Self::Probe => &[],
        }
    }

    const fn operation(self, method: Str, id: Str, summary: Str) -> Operation {
        let (kind, parameters, statuses) = (self, &[], &[]);
        Operation { method, id, summary, kind, parameters, request: Empty, answer: Empty, statuses }
    }

    /// The statuses besides 200 of all operations of this kind.
    #[must_use]
    pub const fn statuses(self) -> &'static [u16] {
        match self {
            Self::Read => &[400, 401, 403, 429, 503, 504],
            Self::Write => &[400, 401, 403, 409, 422, 429, 503, 504],
            Self::Administration => &[400, 401, 403, 503, 504],
            Self::Local => &[400, 401, 403],
            Self::Probe => &[],
        }
    }
}

/// A body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// None.
    Empty,
    /// A value as it is.
    Bytes,
    /// JSON with this schema.
    Json(&'static str),
    /// The same, or nothing.
    OptionalJson(&'static str),
    /// Text of this type.
    Text(&'static str),
}

/// A parameter of a request.
#[derive(Debug, Clone, Copy)]
pub struct Parameter {
    /// Its name.
    pub name: &'static str,
    /// `path`, `query` or `header`.
    pub place: &'static str,
    /// What it means.
    pub description: &'static str,
    /// Its JSON Schema.
    pub schema: &'static str,
}

type Str = &'static str;

impl Operation {
    const fn with(self, parameters: &'static [Parameter]) -> Self {
        Self { parameters, ..self }
    }

    const fn takes(self, request: Content) -> Self {
        Self { request, ..self }
    }

    const fn answers(self, answer: Content) -> Self {
        Self { answer, ..self }
    }

    const fn or(self, statuses: &'static [u16]) -> Self {
        Self { statuses, ..self }
    }
}

const fn route(path: Str, methods: Str, operations: &'static [Operation]) -> Route {
    Route { path, methods, operations }
}

const fn site_order(id: Str, summary: Str) -> Operation {
    let order = Administration.operation("POST", id, summary);
    order.answers(Json("SitePlan")).takes(OptionalJson("SiteRequest")).or(&[409, 413])
}

const READ: Str = "GET, HEAD, OPTIONS";
const POST: Str = "POST, OPTIONS";

/// The routes of the first release.
#[deprecated(note = "it lacks newer routes; `OPENAPI` describes all")]
#[rustfmt::skip]
pub const ROUTES: [Route; 58] = [
    route("/v1/kv/{key}", "GET, HEAD, PUT, DELETE, OPTIONS", &[
        Read.operation("GET", "getKey", "Reads a key; its revisions and lease are in the headers").answers(Bytes).with(&[KEY, KEY_BASE64, REVISION, IF_NONE_MATCH_TAG]).or(&[304, 404, 410]),
        Write.operation("PUT", "putKey", "Writes a key").answers(Json("Put")).with(&[KEY, KEY_BASE64, LEASE, IF_MATCH, IF_NONE_MATCH]).takes(Bytes).or(&[404, 412, 413]),
        Write.operation("DELETE", "deleteKey", "Deletes a key; a missing one is no error").answers(Json("Deleted")).with(&[KEY, KEY_BASE64, IF_MATCH]).or(&[412])]),
    route("/v1/kv", READ, &[
        Read.operation("GET", "listKeys", "Lists keys in pages, all at the same revision").answers(Json("Page")).with(&[PREFIX, PREFIX_BASE64, LIMIT, CURSOR, KEYS_ONLY, COUNT_ONLY, REVISION]).or(&[410])]),
    route("/v1/txn", POST, &[
        Write.operation("POST", "txn", "Compares, then runs one of two lists of operations at one revision").answers(Json("TxnDone")).with(&[CONSISTENCY]).takes(Json("Txn")).or(&[404, 410, 413])]),
    route("/v1/compact", POST, &[
        Write.operation("POST", "compact", "Removes old versions of keys").answers(Json("Compacted")).takes(Json("CompactRequest")).or(&[410])]),
    route("/v1/watch", READ, &[
        Local.operation("GET", "watch", "Streams changes as server-sent events").answers(Text("text/event-stream")).with(&[WATCHED_KEY, WATCHED_KEY_BASE64, PREFIX, PREFIX_BASE64, RANGE_END_BASE64, FROM_REVISION, FILTER, PREVIOUS, PROGRESS_MS, LAST_EVENT_ID]).or(&[429, 503])]),
    route("/v1/leases", "GET, HEAD, POST, OPTIONS", &[
        Read.operation("GET", "listLeases", "Lists the ids of all leases").answers(Json("Leases")),
        Write.operation("POST", "grantLease", "Grants a lease").answers(Json("LeaseGrantedAtRevision")).takes(Json("GrantRequest"))]),
    route("/v1/leases/{id}", "GET, HEAD, DELETE, OPTIONS", &[
        Read.operation("GET", "getLease", "Reads the state of a lease").answers(Json("LeaseAtRevision")).with(&[LEASE_ID]).or(&[404]),
        Write.operation("DELETE", "revokeLease", "Ends a lease and deletes its keys").answers(Json("Deleted")).with(&[LEASE_ID]).or(&[404])]),
    route("/v1/leases/{id}/keep-alive", POST, &[
        Administration.operation("POST", "keepLeaseAlive", "Renews a lease to its full time to live").answers(Json("LeaseGranted")).with(&[LEASE_ID]).or(&[404, 429])]),
    route("/v1/sessions", POST, &[
        Write.operation("POST", "openSession", "Opens a session of numbered writes").answers(Json("SessionOpened"))]),
    route("/v1/cluster", READ, &[
        Local.operation("GET", "cluster", "Describes the cluster as this node sees it").answers(Json("Cluster"))]),
    route("/v1/cluster/settings", "PUT, OPTIONS", &[
        Write.operation("PUT", "changeSettings", "Changes some of the replicated settings, and answers all").answers(Json("Settings")).takes(Json("SettingsChange"))]),
    route("/v1/cluster/import", "GET, HEAD, POST, OPTIONS", &[
        Administration.operation("GET", "importState", "Describes the running import and the content of the store").answers(Json("ImportState")).or(&[429]),
        Write.operation("POST", "import", "Runs one step of an import into an empty cluster").answers(Json("ImportProgress")).takes(Json("Import")).or(&[413])]),
    route("/v1/cluster/snapshot", POST, &[
        Local.operation("POST", "takeSnapshot", "Takes a snapshot of this node now").answers(Json("SnapshotTaken")).or(&[503])]),
    route("/v1/cluster/leader", POST, &[
        Administration.operation("POST", "transferLeadership", "Transfers the leadership").answers(Json("LeaderChange")).takes(OptionalJson("LeaderRequest")).or(&[404, 409, 413])]),
    route("/v1/cluster/autopilot", READ, &[
        Administration.operation("GET", "getAutopilot", "Describes the membership changes that the leader makes automatically").answers(Json("Autopilot")).with(&[NEWEST])]),
    route("/v1/cluster/members", POST, &[
        Administration.operation("POST", "addMember", "Adds the node at a peer address as a learner").answers(Json("MemberChange")).with(&[DRY_RUN, FORCE]).takes(Json("NewMember")).or(&[404, 409, 413])]),
    route("/v1/cluster/members/{id}", "DELETE, OPTIONS", &[
        Administration.operation("DELETE", "removeMember", "Removes a member permanently").answers(Json("MemberChange")).with(&[MEMBER, DRY_RUN, FORCE]).or(&[404, 409, 413])]),
    route("/v1/cluster/members/{id}/promote", POST, &[
        Administration.operation("POST", "promoteMember", "Makes a learner a voter").answers(Json("MemberChange")).with(&[MEMBER, DRY_RUN, FORCE]).or(&[404, 409, 413])]),
    route("/v1/auth", "GET, HEAD, POST, OPTIONS", &[
        Administration.operation("GET", "authStatus", "Says whether authentication is enabled").answers(Json("AuthStatus")),
        Write.operation("POST", "changeAuth", "Changes users, roles or permissions").answers(Json("AuthChanged")).takes(Json("AuthChange")).or(&[404, 413])]),
    route("/v1/auth/login", POST, &[
        Administration.operation("POST", "logIn", "Exchanges a name and a password for a token").answers(Json("LoggedIn")).takes(Json("LoginRequest")).or(&[409, 413, 429])]),
    route("/v1/auth/users", READ, &[Administration.operation("GET", "listUsers", "Lists all users").answers(Json("Users"))]),
    route("/v1/auth/users/{name}", READ, &[
        Administration.operation("GET", "getUser", "Describes a user").answers(Json("User")).with(&[NAME]).or(&[404])]),
    route("/v1/auth/roles", READ, &[Administration.operation("GET", "listRoles", "Lists all roles").answers(Json("Roles"))]),
    route("/v1/auth/roles/{name}", READ, &[
        Administration.operation("GET", "getRole", "Describes a role").answers(Json("Role")).with(&[NAME]).or(&[404])]),
    route("/v1/failure-detector", READ, &[
        Local.operation("GET", "failureDetector", "Describes which peers this node considers alive, and the latest elections").answers(Json("FailureDetector")).with(&[NEWEST]).or(&[503])]),
    route("/v1/key-use", READ, &[
        Local.operation("GET", "keyUse", "Reports who wrote a key, and who watches it on this node").answers(Json("KeyUse")).with(&[WATCHED_KEY, WATCHED_KEY_BASE64, NEWEST])]),
    route("/v1/node", READ, &[
        Local.operation("GET", "node", "Reports the measurements of this node: disk, store and connections").answers(Json("Node"))]),
    route("/v1/capacity", READ, &[
        Local.operation("GET", "capacity", "Reports what this node uses of its resources").answers(Json("Capacity"))]),
    route("/v1/protection", "GET, HEAD, PUT, OPTIONS", &[
        Local.operation("GET", "protection", "Describes the limits of this node").answers(Json("Protection")),
        Local.operation("PUT", "changeProtection", "Changes limits of this node until its restart").answers(Json("Protection")).takes(Json("ProtectionChange")).or(&[413])]),
    route("/reliability", READ, &[
        Local.operation("GET", "reliability", "Reports alerts, uptime, budgets and breakers of this node").answers(Json("Reliability"))]),
    route("/reliability/circuit-breaker/{name}/reset", POST, &[
        Local.operation("POST", "resetBreaker", "Closes a circuit breaker of this node").answers(Json("CircuitBreaker")).with(&[BREAKER, HOLD]).or(&[404])]),
    route("/v1/backup/drills", "GET, HEAD, POST, OPTIONS", &[
        Local.operation("GET", "listDrills", "Lists the latest restore drills of this node").answers(Json("Drills")).with(&[NEWEST]).or(&[403]),
        Local.operation("POST", "startDrill", "Starts a restore drill on this node now").answers(Json("DrillStarted")).or(&[403, 409])]),
    route("/v1/snapshot", READ, &[
        Read.operation("GET", "saveSnapshot", "Sends the whole state as one file, to be restored").answers(Bytes)]),
    route("/v1/backup", READ, &[
        Local.operation("GET", "backup", "Describes the archive of the cluster as this node sees it").answers(Json("Backup"))]),
    route("/v1/dr", READ, &[
        Local.operation("GET", "site", "Describes the role of this site").answers(Json("SiteStatus")).or(&[409])]),
    route("/v1/dr/switchover", POST, &[site_order("switchOver", "Makes the standby the primary")]),
    route("/v1/dr/failover", POST, &[site_order("failOver", "Makes this standby the primary in place of a lost one")]),
    route("/v1/dr/failback", POST, &[site_order("failBack", "Switches over to the first primary")]),
    route("/v1/dr/drill", POST, &[site_order("drillSites", "Switches over and back")]),
    route("/v1/backup/base", POST, &[
        Local.operation("POST", "archiveBase", "Archives the present state, from which a restore can start").answers(Json("BackupPoint")).or(&[409, 503])]),
    route("/health", READ, &[
        Probe.operation("GET", "health", "Says what this node can serve").answers(Json("Health")).with(&[EXCLUDE, SERIALIZABLE]).or(&[503])]),
    route("/health/", READ, &[]),
    route("/health/live", READ, &[
        Probe.operation("GET", "live", "Whether the process responds").answers(Text("text/plain")).with(&[VERBOSE, EXCLUDE])]),
    route("/health/live/", READ, &[]),
    route("/health/ready", READ, &[
        Probe.operation("GET", "ready", "Whether this node should get traffic").answers(Text("text/plain")).with(&[VERBOSE, EXCLUDE]).or(&[503])]),
    route("/health/ready/", READ, &[]),
    route("/livez", READ, &[
        Probe.operation("GET", "livez", "Whether the process responds").answers(Text("text/plain")).with(&[VERBOSE, EXCLUDE])]),
    route("/livez/", READ, &[]),
    route("/livez/{check}", READ, &[
        Probe.operation("GET", "livezCheck", "Whether the process responds, as a check that etcd has").answers(Text("text/plain")).with(&[CHECK, VERBOSE]).or(&[404])]),
    route("/readyz", READ, &[
        Probe.operation("GET", "readyz", "Whether this node should get traffic").answers(Text("text/plain")).with(&[VERBOSE, EXCLUDE]).or(&[503])]),
    route("/readyz/", READ, &[]),
    route("/readyz/{check}", READ, &[
        Probe.operation("GET", "readyzCheck", "Whether this node passes one check").answers(Text("text/plain")).with(&[CHECK, VERBOSE]).or(&[404, 503])]),
    route("/version", READ, &[
        Probe.operation("GET", "version", "The versions of the program and of the etcd API").answers(Json("AllVersions"))]),
    route("/version/", READ, &[]),
    route("/metrics", READ, &[
        Probe.operation("GET", "metrics", "Metrics for Prometheus").answers(Text("application/openmetrics-text"))]),
    route("/openapi.json", READ, &[Probe.operation("GET", "openapi", "This document").answers(Json("Document"))]),
    route("/", READ, &[]),
    route("/console/", "GET, HEAD, POST, OPTIONS", &[]),
];

#[rustfmt::skip]
mod parameters {
    use super::{Parameter, Str};

    const TEXT: Str = r#"{"type":"string"}"#;
    const NUMBER: Str = r#"{"type":"integer","minimum":0}"#;
    const FLAG: Str = r#"{"type":"boolean","default":false}"#;

    const fn at(place: Str, name: Str, description: Str, schema: Str) -> Parameter {
        Parameter { name, place, description, schema }
    }

    pub(super) const KEY: Parameter = at("path", "key", "All bytes after /v1/kv/, percent-decoded, slashes included; empty with key_base64.", TEXT);
    pub(super) const LEASE_ID: Parameter = at("path", "id", "The lease.", NUMBER);
    pub(super) const MEMBER: Parameter = at("path", "id", "The name or id of a member.", TEXT);
    pub(super) const NAME: Parameter = at("path", "name", "The name of the user or role.", TEXT);
    pub(super) const BREAKER: Parameter = at("path", "name", "The name of a circuit breaker.", TEXT);
    pub(super) const HOLD: Parameter = at("query", "hold", "The state that the breaker keeps until the next reset or restart.", r#"{"type":"string","enum":["open","closed"]}"#);
    pub(super) const CHECK: Parameter = at("path", "check", "The name of a check, or etcd's name of it.", TEXT);
    pub(super) const KEY_BASE64: Parameter = at("query", "key_base64", "The key in base64, if the path cannot contain it.", TEXT);
    pub(super) const LEASE: Parameter = at("query", "lease", "The lease to attach; 0 for none.", NUMBER);
    pub(super) const REVISION: Parameter = at("query", "revision", "The revision to read; 0 for the present one.", NUMBER);
    pub(super) const PREFIX: Parameter = at("query", "prefix", "Only keys with this prefix, percent-decoded.", TEXT);
    pub(super) const PREFIX_BASE64: Parameter = at("query", "prefix_base64", "The same in base64.", TEXT);
    pub(super) const LIMIT: Parameter = at("query", "limit", "The maximum number of keys in a page.", r#"{"type":"integer","minimum":1,"maximum":10000,"default":1000}"#);
    pub(super) const CURSOR: Parameter = at("query", "cursor", "The cursor of the previous page.", TEXT);
    pub(super) const KEYS_ONLY: Parameter = at("query", "keys_only", "Omits the values.", FLAG);
    pub(super) const COUNT_ONLY: Parameter = at("query", "count_only", "Omits the pairs.", FLAG);
    pub(super) const WATCHED_KEY: Parameter = at("query", "key", "The key, percent-decoded.", TEXT);
    pub(super) const WATCHED_KEY_BASE64: Parameter = at("query", "key_base64", "The same in base64.", TEXT);
    pub(super) const RANGE_END_BASE64: Parameter = at("query", "range_end_base64", "With a key: the exclusive end of a range that starts there.", TEXT);
    pub(super) const FROM_REVISION: Parameter = at("query", "from_revision", "The first revision; by default the one after the present revision.", NUMBER);
    pub(super) const FILTER: Parameter = at("query", "filter", "Which events to omit.", r#"{"type":"string","enum":["no_put","no_delete"]}"#);
    pub(super) const PREVIOUS: Parameter = at("query", "previous", "Adds the replaced pair to each event.", FLAG);
    pub(super) const PROGRESS_MS: Parameter = at("query", "progress_ms", "The interval of progress events.", r#"{"type":"integer","minimum":100,"maximum":600000,"default":5000}"#);
    pub(super) const NEWEST: Parameter = at("query", "limit", "How many of the newest entries to list.", r#"{"type":"integer","minimum":1,"maximum":1000,"default":20}"#);
    pub(super) const DRY_RUN: Parameter = at("query", "dry_run", "Only reports what would change.", FLAG);
    pub(super) const FORCE: Parameter = at("query", "force", "Makes the change even if fewer failures are tolerated afterwards.", FLAG);
    pub(super) const VERBOSE: Parameter = at("query", "verbose", "Lists all checks.", FLAG);
    pub(super) const EXCLUDE: Parameter = at("query", "exclude", "Checks to leave out, separated by commas, by their names here or in etcd.", TEXT);
    pub(super) const SERIALIZABLE: Parameter = at("query", "serializable", "Leaves out the check for a leader.", FLAG);
    pub(super) const CONSISTENCY: Parameter = at("query", "consistency", "The required consistency of a read.", r#"{"type":"string","enum":["linearizable","stale"],"default":"linearizable"}"#);
    pub(super) const IF_MATCH: Parameter = at("header", "If-Match", "Only if the key has this mod revision (in quotes), or exists (*).", TEXT);
    pub(super) const IF_NONE_MATCH: Parameter = at("header", "If-None-Match", "Only if the key does not exist.", r#"{"type":"string","const":"*"}"#);
    pub(super) const IF_NONE_MATCH_TAG: Parameter = at("header", "If-None-Match", "The known mod revisions, each in quotes, or *; answers 304 if one of them is current.", TEXT);
    pub(super) const LAST_EVENT_ID: Parameter = at("header", "Last-Event-ID", "Resumes after this revision.", NUMBER);
    pub(super) const IDEMPOTENCY_KEY: Parameter = at("header", "Idempotency-Key", "A repeated write with the same key takes effect once.", r#"{"type":"string","minLength":1,"maxLength":64}"#);
    pub(super) const SESSION: Parameter = at("header", "Mainstay-Session", "The session of a numbered write.", NUMBER);
    pub(super) const SESSION_NUMBER: Parameter = at("header", "Mainstay-Session-Number", "The number of the write in its session.", r#"{"type":"integer","minimum":1}"#);
    pub(super) const SESSION_LOWEST_AWAITED: Parameter = at("header", "Mainstay-Session-Lowest-Awaited", "The lowest number whose outcome is still awaited; by default the number itself.", NUMBER);
    pub(super) const TIMEOUT: Parameter = at("header", "Mainstay-Timeout-Ms", "How long the node works on the request.", r#"{"type":"integer","minimum":1,"maximum":60000,"default":5000}"#);
    pub(super) const TRACEPARENT: Parameter = at("header", "traceparent", "The W3C trace that the request belongs to.", TEXT);
}
