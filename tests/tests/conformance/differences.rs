//! The list of intended differences from etcd, which is compared with the documentation.

use std::fs;

use crate::conformance::system_under_test::Version;

/// An intended difference.
#[derive(Debug)]
pub(crate) struct Difference {
    /// The case that shows it.
    pub(crate) case: &'static str,
    /// The text in etcd's response.
    pub(crate) etcd: &'static str,
    /// The corresponding text in Mainstay's response.
    pub(crate) ours: &'static str,
    /// The first version of etcd with this behaviour.
    pub(crate) since: Option<Version>,
    /// The first version of etcd without this behaviour.
    pub(crate) before: Option<Version>,
    /// The text in `docs/reference/etcd.md`.
    pub(crate) documented: &'static str,
}

impl Difference {
    /// Whether the difference applies to a version of etcd.
    pub(crate) fn is_of(&self, version: Version) -> bool {
        self.since.is_none_or(|since| version >= since)
            && self.before.is_none_or(|before| version < before)
    }
}

/// All differences.
pub(crate) const DIFFERENCES: &[Difference] = &[
    always(
        "a-lock-that-is-asked-for-twice",
        "revision:1001",
        "revision:1002",
        "writes the key again",
    ),
    before(3, 5, "leases-over-json", "= 412 ", "= 400 ", "was HTTP status 412"),
    before(3, 5, "members-over-json", "= 412 ", "= 400 ", "was HTTP status 412"),
    before(
        3,
        5,
        "alarms",
        "=",
        "= header{cluster_id:1,member_id:1,revision:1000,raft_term:1}",
        "etcd 3.4 sends none",
    ),
    before(
        3,
        5,
        "alarms-of-clients",
        "= alarms",
        "= header{cluster_id:1,member_id:1,revision:1000,raft_term:1},alarms",
        "etcd 3.4 sends none",
    ),
    before(
        3,
        6,
        "what-is-not-there",
        "= 404 Not Found",
        r#"= 404 {"code":5,"message":"Not Found"}"#,
        "Older versions of etcd answer in plain text",
    ),
    before(
        3,
        6,
        "what-is-not-there",
        "= 405 Method Not Allowed",
        r#"= 501 {"code":12,"message":"Method Not Allowed"}"#,
        "Older versions of etcd answer in plain text",
    ),
    before(
        3,
        5,
        "a-name-that-no-enum-has",
        r#"= 400 {"code":3,"message":"unknown value \"SIDEWAYS\" for enum etcdserverpb.RangeRequest_SortOrder"}"#,
        r#"= 200 {"header":{"cluster_id":"there","member_id":"there","raft_term":"there","revision":"1000"}}"#,
        "Older versions of etcd reject them",
    ),
    between(
        (3, 5),
        (3, 6),
        "a-name-that-no-enum-has",
        r#"= 400 {"code":3,"message":"unknown value \"\\\"SIDEWAYS\\\"\" for enum etcdserverpb.RangeRequest.SortOrder"}"#,
        r#"= 200 {"header":{"cluster_id":"there","member_id":"there","raft_term":"there","revision":"1000"}}"#,
        "Older versions of etcd reject them",
    ),
    before(
        3,
        6,
        "members-over-json",
        r#""dbSizeInUse":"there","header""#,
        r#""dbSizeInUse":"there","dbSizeQuota":"there","downgradeInfo":{},"header""#,
        "`Status`: all fields",
    ),
    before(
        3,
        6,
        "status",
        "dbSizeInUse:1",
        r#"dbSizeInUse:1,storageVersion:"there",dbSizeQuota:1,downgradeInfo{}"#,
        "`Status`: all fields",
    ),
    before(
        3,
        6,
        "hashes",
        "revision:1001,raft_term:1},hash:1,compact_revision:1000",
        "revision:1001,raft_term:1},hash:1,compact_revision:1000,hash_revision:1001",
        "`hash_revision`, which is new in 3.6",
    ),
    before(
        3,
        6,
        "hashes",
        "compact_revision:1002",
        "compact_revision:1002,hash_revision:1002",
        "`hash_revision`, which is new in 3.6",
    ),
    before(
        3,
        5,
        "downgrades",
        "! Unimplemented unknown method Downgrade for service etcdserverpb.Maintenance",
        "! FailedPrecondition etcdserver: no inflight downgrade job",
        "with the error text of etcd 3.5 and later",
    ),
    before(
        3,
        6,
        "members-over-json",
        r#""raftTerm":"there","version""#,
        r#""raftTerm":"there","storageVersion":"there","version""#,
        "`Status`: all fields",
    ),
    always(
        "leases-over-json",
        r#"[{"ID":"8"},{"ID":"7"}]"#,
        r#"[{"ID":"7"},{"ID":"8"}]"#,
        "in the order of ids, where etcd has the order of expiry",
    ),
    always(
        "bodies-that-are-no-json",
        "unexpected EOF",
        "EOF while parsing a value at line 1 column 7",
        "the message differs",
    ),
    always(
        "bodies-that-are-no-json",
        "json: cannot unmarshal array into Go value of type map[string]json.RawMessage",
        "expected an object",
        "the message differs",
    ),
    always(
        "bodies-that-are-no-json",
        "illegal base64 data at input byte 3",
        "key: invalid base64",
        "the message differs",
    ),
    always(
        "bodies-that-are-no-json",
        "json: cannot unmarshal number into Go value of type []uint8",
        "key: expected a base64-encoded string",
        "the message differs",
    ),
    always(
        "queues-that-are-refused",
        "! Unknown etcdserver: requested lease not found",
        "! NotFound etcdserver: requested lease not found",
        "carry a specific gRPC code",
    ),
    always(
        "queues-that-are-refused",
        "! Unknown etcdserver: key is not provided",
        "! InvalidArgument etcdserver: key is not provided",
        "carry a specific gRPC code",
    ),
    always(
        "a-time-to-live-that-is-too-short",
        "TTL:2",
        "TTL:1",
        "The minimum TTL is `lease_ttl_ms_min` (1 s)",
    ),
    always(
        "a-key-put-in-one-nested-transaction-and-deleted-in-a-later-one",
        "= header{cluster_id:1,member_id:1,revision:1001,raft_term:1},succeeded:true,responses:[{response_txn{header{},succeeded:true,responses:[{response_put{header{revision:1001}}}]}},{response_txn{header{},succeeded:true,responses:[{response_delete_range{header{revision:1001},deleted:1}}]}}]",
        "! InvalidArgument etcdserver: duplicate key given in txn request",
        "a key that is put in one nested transaction and deleted in a later one",
    ),
    always(
        "a-key-put-beside-a-delete-without-an-end",
        "= header{cluster_id:1,member_id:1,revision:1001,raft_term:1},succeeded:true,responses:[{response_delete_range{header{revision:1000}}},{response_put{header{revision:1001}}}]",
        "! InvalidArgument etcdserver: duplicate key given in txn request",
        "a key that an open-ended range delete also removes",
    ),
];

/// A difference from all versions before one.
const fn before(
    major: u32,
    minor: u32,
    case: &'static str,
    etcd: &'static str,
    ours: &'static str,
    documented: &'static str,
) -> Difference {
    let before = Some(Version(major, minor, 0));
    Difference { case, etcd, ours, since: None, before, documented }
}

/// A difference from the versions from `since` up to, but not including, `before`.
const fn between(
    since: (u32, u32),
    before: (u32, u32),
    case: &'static str,
    etcd: &'static str,
    ours: &'static str,
    documented: &'static str,
) -> Difference {
    let (since, before) =
        (Some(Version(since.0, since.1, 0)), Some(Version(before.0, before.1, 0)));
    Difference { case, etcd, ours, since, before, documented }
}

/// A difference from all versions.
const fn always(
    case: &'static str,
    etcd: &'static str,
    ours: &'static str,
    documented: &'static str,
) -> Difference {
    Difference { case, etcd, ours, since: None, before: None, documented }
}

/// The documentation for users.
const DOCUMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/etcd.md");

/// Rows of the documentation with a difference that no case can show, and the reason.
const NOT_COMPARED: &[(&str, &str)] = &[
    ("| Learners |", "etcd is one node here"),
    ("| A read during a leader change |", "etcd is one node here"),
    ("| A serializable read at a follower |", "etcd is one node here"),
    ("| Sizes |", "held by the tests of the node"),
    ("| Connections |", "held by the tests of the node and of the API"),
    ("| Overload |", "so many calls are not made here"),
    ("| Read-only mode", "etcd has no such thing"),
    ("| Several errors in one request |", "the random histories allow for it"),
    ("| `Txn`: invalid compares |", "no case sends such a one"),
    ("| `Compact` |", "every case begins compacted, and freed memory shows in no response"),
    ("| `progress_request` |", "a response that etcd never gives cannot be waited for"),
    ("| Watch messages |", "no case has such large values"),
    ("| Leases at a leader change |", "etcd is one node here"),
    ("| Waiting for a lock |", "held by the tests of the cluster"),
    ("| `Member", "members come and go in the tests of the cluster"),
    ("| `Defragment` |", "the response is the same"),
    ("| `Snapshot` |", "held by the tests of snapshots and of the node"),
    ("| Tokens |", "no case lasts that long"),
    ("| Passwords |", "held by the tests of the node and of the cluster"),
    ("| A watch whose user", "held by the tests of the cluster"),
    ("| Permissions |", "held by the test of every call's permissions"),
    ("| Unknown names in a transaction |", "held by the tests of the gateway"),
    ("| WebSocket |", "what is not there has no response"),
    ("| CORS |", "what is not there has no response"),
    ("| `/health` |", "held by the tests of the node"),
    ("| `/livez`, `/readyz` |", "held by the tests of the node"),
    ("| `grpc.health.v1`", "held by the tests of the node"),
];

/// Compares the list with the documentation in both directions.
///
/// # Panics
/// If the documentation lacks a listed difference, or contains one that is not listed.
pub(crate) fn assert_documented() {
    let text = fs::read_to_string(DOCUMENT).expect("the document is there");
    let rows: Vec<_> = text
        .lines()
        .filter(|line| line.starts_with("| ") && !line.starts_with("| Topic |"))
        .collect();
    for known in DIFFERENCES {
        assert!(
            rows.iter().any(|row| row.contains(known.documented)),
            "docs/reference/etcd.md does not say {:?}, as case {} shows",
            known.documented,
            known.case
        );
    }
    for row in &rows {
        assert!(
            DIFFERENCES.iter().any(|known| row.contains(known.documented))
                || NOT_COMPARED.iter().any(|(start, _why)| row.starts_with(start)),
            "no case shows what docs/reference/etcd.md says: {row}"
        );
    }
    for (start, why) in NOT_COMPARED {
        assert!(
            rows.iter().any(|row| row.starts_with(start)),
            "docs/reference/etcd.md names no difference in {start:?}, not compared because {why}"
        );
    }
}
