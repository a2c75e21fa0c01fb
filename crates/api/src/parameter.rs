//! The parameters of requests, as described in the OpenAPI document.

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

const TEXT: &str = r#"{"type":"string"}"#;
const NUMBER: &str = r#"{"type":"integer","minimum":0}"#;
const FLAG: &str = r#"{"type":"boolean","default":false}"#;

const fn path(name: &'static str, description: &'static str, schema: &'static str) -> Parameter {
    Parameter { name, place: "path", description, schema }
}

const fn query(name: &'static str, description: &'static str, schema: &'static str) -> Parameter {
    Parameter { name, place: "query", description, schema }
}

const fn header(name: &'static str, description: &'static str, schema: &'static str) -> Parameter {
    Parameter { name, place: "header", description, schema }
}

pub(crate) const KEY: Parameter = path(
    "key",
    "All bytes after /v1/kv/, percent-decoded, slashes included; empty with key_base64.",
    TEXT,
);
pub(crate) const LEASE_ID: Parameter = path("id", "The lease.", NUMBER);
pub(crate) const MEMBER: Parameter = path("id", "The name or id of a member.", TEXT);
pub(crate) const NAME: Parameter = path("name", "The name of the user or role.", TEXT);
pub(crate) const BREAKER: Parameter = path("name", "The name of a circuit breaker.", TEXT);
pub(crate) const HOLD: Parameter = query(
    "hold",
    "The state that the breaker keeps until the next reset or restart.",
    r#"{"type":"string","enum":["open","closed"]}"#,
);
pub(crate) const CHECK: Parameter =
    path("check", "The name of a check, or etcd's name of it.", TEXT);
pub(crate) const KEY_BASE64: Parameter =
    query("key_base64", "The key in base64, if the path cannot contain it.", TEXT);
pub(crate) const LEASE: Parameter = query("lease", "The lease to attach; 0 for none.", NUMBER);
pub(crate) const REVISION: Parameter =
    query("revision", "The revision to read; 0 for the present one.", NUMBER);
pub(crate) const PREFIX: Parameter =
    query("prefix", "Only keys with this prefix, percent-decoded.", TEXT);
pub(crate) const PREFIX_BASE64: Parameter = query("prefix_base64", "The same in base64.", TEXT);
pub(crate) const LIMIT: Parameter = query(
    "limit",
    "The maximum number of keys in a page.",
    r#"{"type":"integer","minimum":1,"maximum":10000,"default":1000}"#,
);
pub(crate) const CURSOR: Parameter = query("cursor", "The cursor of the previous page.", TEXT);
pub(crate) const KEYS_ONLY: Parameter = query("keys_only", "Omits the values.", FLAG);
pub(crate) const COUNT_ONLY: Parameter = query("count_only", "Omits the pairs.", FLAG);
pub(crate) const WATCHED_KEY: Parameter = query("key", "The key, percent-decoded.", TEXT);
pub(crate) const WATCHED_KEY_BASE64: Parameter = query("key_base64", "The same in base64.", TEXT);
pub(crate) const RANGE_END_BASE64: Parameter =
    query("range_end_base64", "With a key: the exclusive end of a range that starts there.", TEXT);
pub(crate) const FROM_REVISION: Parameter = query(
    "from_revision",
    "The first revision; by default the one after the present revision.",
    NUMBER,
);
pub(crate) const FILTER: Parameter =
    query("filter", "Which events to omit.", r#"{"type":"string","enum":["no_put","no_delete"]}"#);
pub(crate) const PREVIOUS: Parameter =
    query("previous", "Adds the replaced pair to each event.", FLAG);
pub(crate) const PROGRESS_MS: Parameter = query(
    "progress_ms",
    "The interval of progress events.",
    r#"{"type":"integer","minimum":100,"maximum":600000,"default":5000}"#,
);
pub(crate) const NEWEST: Parameter = query(
    "limit",
    "How many of the newest entries to list.",
    r#"{"type":"integer","minimum":1,"maximum":1000,"default":20}"#,
);
pub(crate) const DRY_RUN: Parameter = query("dry_run", "Only reports what would change.", FLAG);
pub(crate) const FORCE: Parameter =
    query("force", "Makes the change even if fewer failures are tolerated afterwards.", FLAG);
pub(crate) const VERBOSE: Parameter = query("verbose", "Lists all checks.", FLAG);
pub(crate) const EXCLUDE: Parameter = query(
    "exclude",
    "Checks to leave out, separated by commas, by their names here or in etcd.",
    TEXT,
);
pub(crate) const SERIALIZABLE: Parameter =
    query("serializable", "Leaves out the check for a leader.", FLAG);
pub(crate) const CONSISTENCY: Parameter = query(
    "consistency",
    "The required consistency of a read.",
    r#"{"type":"string","enum":["linearizable","stale"],"default":"linearizable"}"#,
);
pub(crate) const IF_MATCH: Parameter =
    header("If-Match", "Only if the key has this mod revision (in quotes), or exists (*).", TEXT);
pub(crate) const IF_NONE_MATCH: Parameter =
    header("If-None-Match", "Only if the key does not exist.", r#"{"type":"string","const":"*"}"#);
pub(crate) const IF_NONE_MATCH_TAG: Parameter = header(
    "If-None-Match",
    "The known mod revisions, each in quotes, or *; answers 304 if one of them is current.",
    TEXT,
);
pub(crate) const LAST_EVENT_ID: Parameter =
    header("Last-Event-ID", "Resumes after this revision.", NUMBER);
pub(crate) const IDEMPOTENCY_KEY: Parameter = header(
    "Idempotency-Key",
    "A repeated write with the same key takes effect once.",
    r#"{"type":"string","minLength":1,"maxLength":64}"#,
);
pub(crate) const SESSION: Parameter =
    header("Mainstay-Session", "The session of a numbered write.", NUMBER);
pub(crate) const SESSION_NUMBER: Parameter = header(
    "Mainstay-Session-Number",
    "The number of the write in its session.",
    r#"{"type":"integer","minimum":1}"#,
);
pub(crate) const SESSION_LOWEST_AWAITED: Parameter = header(
    "Mainstay-Session-Lowest-Awaited",
    "The lowest number whose outcome is still awaited; by default the number itself.",
    NUMBER,
);
pub(crate) const TIMEOUT: Parameter = header(
    "Mainstay-Timeout-Ms",
    "How long the node works on the request.",
    r#"{"type":"integer","minimum":1,"maximum":60000,"default":5000}"#,
);
pub(crate) const TRACEPARENT: Parameter =
    header("traceparent", "The W3C trace that the request belongs to.", TEXT);
