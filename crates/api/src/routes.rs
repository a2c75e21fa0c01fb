//! The table of all routes, with everything that the OpenAPI document says about them.
//!
//! The node takes paths and methods from here. Schemas are named as in the document.

use crate::{
    parameter::{
        BREAKER, CHECK, CONSISTENCY, COUNT_ONLY, CURSOR, DRY_RUN, EXCLUDE, FILTER, FORCE,
        FROM_REVISION, HOLD, IF_MATCH, IF_NONE_MATCH, IF_NONE_MATCH_TAG, KEY, KEY_BASE64,
        KEYS_ONLY, LAST_EVENT_ID, LEASE, LEASE_ID, LIMIT, MEMBER, NAME, NEWEST, PREFIX,
        PREFIX_BASE64, PREVIOUS, PROGRESS_MS, RANGE_END_BASE64, REVISION, SERIALIZABLE, VERBOSE,
        WATCHED_KEY, WATCHED_KEY_BASE64,
    },
    route::{
        Content::{Bytes, Json, OptionalJson, Text},
        Operation, Route, administration, local, probe, read, route, write,
    },
};

/// The methods of a route that can only be read.
const READ: &str = "GET, HEAD, OPTIONS";
const POST: &str = "POST, OPTIONS";

/// An operation that changes the roles of the sites.
const fn site_order(id: &'static str, summary: &'static str) -> Operation {
    administration("POST", id, summary)
        .answers(Json("SitePlan"))
        .takes(OptionalJson("SiteRequest"))
        .or(&[409, 413])
}

/// All routes.
pub const ROUTES: [Route; 58] = [
    route(
        "/v1/kv/{key}",
        "GET, HEAD, PUT, DELETE, OPTIONS",
        &[
            read("GET", "getKey", "Reads a key; its revisions and lease are in the headers")
                .answers(Bytes)
                .with(&[KEY, KEY_BASE64, REVISION, IF_NONE_MATCH_TAG])
                .or(&[304, 404, 410]),
            write("PUT", "putKey", "Writes a key")
                .answers(Json("Put"))
                .with(&[KEY, KEY_BASE64, LEASE, IF_MATCH, IF_NONE_MATCH])
                .takes(Bytes)
                .or(&[404, 412, 413]),
            write("DELETE", "deleteKey", "Deletes a key; a missing one is no error")
                .answers(Json("Deleted"))
                .with(&[KEY, KEY_BASE64, IF_MATCH])
                .or(&[412]),
        ],
    ),
    route(
        "/v1/kv",
        READ,
        &[read("GET", "listKeys", "Lists keys in pages, all at the same revision")
            .answers(Json("Page"))
            .with(&[PREFIX, PREFIX_BASE64, LIMIT, CURSOR, KEYS_ONLY, COUNT_ONLY, REVISION])
            .or(&[410])],
    ),
    route(
        "/v1/txn",
        POST,
        &[write(
            "POST",
            "txn",
            "Compares, then runs one of two lists of operations at one revision",
        )
        .answers(Json("TxnDone"))
        .with(&[CONSISTENCY])
        .takes(Json("Txn"))
        .or(&[404, 410, 413])],
    ),
    route(
        "/v1/compact",
        POST,
        &[write("POST", "compact", "Removes old versions of keys")
            .answers(Json("Compacted"))
            .takes(Json("CompactRequest"))
            .or(&[410])],
    ),
    route(
        "/v1/watch",
        READ,
        &[local("GET", "watch", "Streams changes as server-sent events")
            .answers(Text("text/event-stream"))
            .with(&[
                WATCHED_KEY,
                WATCHED_KEY_BASE64,
                PREFIX,
                PREFIX_BASE64,
                RANGE_END_BASE64,
                FROM_REVISION,
                FILTER,
                PREVIOUS,
                PROGRESS_MS,
                LAST_EVENT_ID,
            ])
            .or(&[429, 503])],
    ),
    route(
        "/v1/leases",
        "GET, HEAD, POST, OPTIONS",
        &[
            read("GET", "listLeases", "Lists the ids of all leases").answers(Json("Leases")),
            write("POST", "grantLease", "Grants a lease")
                .answers(Json("LeaseGrantedAtRevision"))
                .takes(Json("GrantRequest")),
        ],
    ),
    route(
        "/v1/leases/{id}",
        "GET, HEAD, DELETE, OPTIONS",
        &[
            read("GET", "getLease", "Reads the state of a lease")
                .answers(Json("LeaseAtRevision"))
                .with(&[LEASE_ID])
                .or(&[404]),
            write("DELETE", "revokeLease", "Ends a lease and deletes its keys")
                .answers(Json("Deleted"))
                .with(&[LEASE_ID])
                .or(&[404]),
        ],
    ),
    route(
        "/v1/leases/{id}/keep-alive",
        POST,
        &[administration("POST", "keepLeaseAlive", "Renews a lease to its full time to live")
            .answers(Json("LeaseGranted"))
            .with(&[LEASE_ID])
            .or(&[404, 429])],
    ),
    route(
        "/v1/sessions",
        POST,
        &[write("POST", "openSession", "Opens a session of numbered writes")
            .answers(Json("SessionOpened"))],
    ),
    route(
        "/v1/cluster",
        READ,
        &[local("GET", "cluster", "Describes the cluster as this node sees it")
            .answers(Json("Cluster"))],
    ),
    route(
        "/v1/cluster/settings",
        "PUT, OPTIONS",
        &[write(
            "PUT",
            "changeSettings",
            "Changes some of the replicated settings, and answers all",
        )
        .answers(Json("Settings"))
        .takes(Json("SettingsChange"))],
    ),
    route(
        "/v1/cluster/import",
        "GET, HEAD, POST, OPTIONS",
        &[
            administration(
                "GET",
                "importState",
                "Describes the running import and the content of the store",
            )
            .answers(Json("ImportState"))
            .or(&[429]),
            write("POST", "import", "Runs one step of an import into an empty cluster")
                .answers(Json("ImportProgress"))
                .takes(Json("Import"))
                .or(&[413]),
        ],
    ),
    route(
        "/v1/cluster/snapshot",
        POST,
        &[local("POST", "takeSnapshot", "Takes a snapshot of this node now")
            .answers(Json("SnapshotTaken"))
            .or(&[503])],
    ),
    route(
        "/v1/cluster/leader",
        POST,
        &[administration("POST", "transferLeadership", "Transfers the leadership")
            .answers(Json("LeaderChange"))
            .takes(OptionalJson("LeaderRequest"))
            .or(&[404, 409, 413])],
    ),
    route(
        "/v1/cluster/autopilot",
        READ,
        &[administration(
            "GET",
            "getAutopilot",
            "Describes the membership changes that the leader makes automatically",
        )
        .answers(Json("Autopilot"))
        .with(&[NEWEST])],
    ),
    route(
        "/v1/cluster/members",
        POST,
        &[administration("POST", "addMember", "Adds the node at a peer address as a learner")
            .answers(Json("MemberChange"))
            .with(&[DRY_RUN, FORCE])
            .takes(Json("NewMember"))
            .or(&[404, 409, 413])],
    ),
    route(
        "/v1/cluster/members/{id}",
        "DELETE, OPTIONS",
        &[administration("DELETE", "removeMember", "Removes a member permanently")
            .answers(Json("MemberChange"))
            .with(&[MEMBER, DRY_RUN, FORCE])
            .or(&[404, 409, 413])],
    ),
    route(
        "/v1/cluster/members/{id}/promote",
        POST,
        &[administration("POST", "promoteMember", "Makes a learner a voter")
            .answers(Json("MemberChange"))
            .with(&[MEMBER, DRY_RUN, FORCE])
            .or(&[404, 409, 413])],
    ),
    route(
        "/v1/auth",
        "GET, HEAD, POST, OPTIONS",
        &[
            administration("GET", "authStatus", "Says whether authentication is enabled")
                .answers(Json("AuthStatus")),
            write("POST", "changeAuth", "Changes users, roles or permissions")
                .answers(Json("AuthChanged"))
                .takes(Json("AuthChange"))
                .or(&[404, 413]),
        ],
    ),
    route(
        "/v1/auth/login",
        POST,
        &[administration("POST", "logIn", "Exchanges a name and a password for a token")
            .answers(Json("LoggedIn"))
            .takes(Json("LoginRequest"))
            .or(&[409, 413, 429])],
    ),
    route(
        "/v1/auth/users",
        READ,
        &[administration("GET", "listUsers", "Lists all users").answers(Json("Users"))],
    ),
    route(
        "/v1/auth/users/{name}",
        READ,
        &[administration("GET", "getUser", "Describes a user")
            .answers(Json("User"))
            .with(&[NAME])
            .or(&[404])],
    ),
    route(
        "/v1/auth/roles",
        READ,
        &[administration("GET", "listRoles", "Lists all roles").answers(Json("Roles"))],
    ),
    route(
        "/v1/auth/roles/{name}",
        READ,
        &[administration("GET", "getRole", "Describes a role")
            .answers(Json("Role"))
            .with(&[NAME])
            .or(&[404])],
    ),
    route(
        "/v1/failure-detector",
        READ,
        &[local(
            "GET",
            "failureDetector",
            "Describes which peers this node considers alive, and the latest elections",
        )
        .answers(Json("FailureDetector"))
        .with(&[NEWEST])
        .or(&[503])],
    ),
    route(
        "/v1/key-use",
        READ,
        &[local("GET", "keyUse", "Reports who wrote a key, and who watches it on this node")
            .answers(Json("KeyUse"))
            .with(&[WATCHED_KEY, WATCHED_KEY_BASE64, NEWEST])],
    ),
    route(
        "/v1/node",
        READ,
        &[local(
            "GET",
            "node",
            "Reports the measurements of this node: disk, store and connections",
        )
        .answers(Json("Node"))],
    ),
    route(
        "/v1/capacity",
        READ,
        &[local("GET", "capacity", "Reports what this node uses of its resources")
            .answers(Json("Capacity"))],
    ),
    route(
        "/v1/protection",
        "GET, HEAD, PUT, OPTIONS",
        &[
            local("GET", "protection", "Describes the limits of this node")
                .answers(Json("Protection")),
            local("PUT", "changeProtection", "Changes limits of this node until its restart")
                .answers(Json("Protection"))
                .takes(Json("ProtectionChange"))
                .or(&[413]),
        ],
    ),
    route(
        "/reliability",
        READ,
        &[local("GET", "reliability", "Reports alerts, uptime, budgets and breakers of this node")
            .answers(Json("Reliability"))],
    ),
    route(
        "/reliability/circuit-breaker/{name}/reset",
        POST,
        &[local("POST", "resetBreaker", "Closes a circuit breaker of this node")
            .answers(Json("CircuitBreaker"))
            .with(&[BREAKER, HOLD])
            .or(&[404])],
    ),
    route(
        "/v1/backup/drills",
        "GET, HEAD, POST, OPTIONS",
        &[
            local("GET", "listDrills", "Lists the latest restore drills of this node")
                .answers(Json("Drills"))
                .with(&[NEWEST])
                .or(&[403]),
            local("POST", "startDrill", "Starts a restore drill on this node now")
                .answers(Json("DrillStarted"))
                .or(&[403, 409]),
        ],
    ),
    route(
        "/v1/snapshot",
        READ,
        &[read("GET", "saveSnapshot", "Sends the whole state as one file, to be restored")
            .answers(Bytes)],
    ),
    route(
        "/v1/backup",
        READ,
        &[local("GET", "backup", "Describes the archive of the cluster as this node sees it")
            .answers(Json("Backup"))],
    ),
    route(
        "/v1/dr",
        READ,
        &[local("GET", "site", "Describes the role of this site")
            .answers(Json("SiteStatus"))
            .or(&[409])],
    ),
    route("/v1/dr/switchover", POST, &[site_order("switchOver", "Makes the standby the primary")]),
    route(
        "/v1/dr/failover",
        POST,
        &[site_order("failOver", "Makes this standby the primary in place of a lost one")],
    ),
    route("/v1/dr/failback", POST, &[site_order("failBack", "Switches over to the first primary")]),
    route("/v1/dr/drill", POST, &[site_order("drillSites", "Switches over and back")]),
    route(
        "/v1/backup/base",
        POST,
        &[local(
            "POST",
            "archiveBase",
            "Archives the present state, from which a restore can start",
        )
        .answers(Json("BackupPoint"))
        .or(&[409, 503])],
    ),
    route(
        "/health",
        READ,
        &[probe("GET", "health", "Says what this node can serve")
            .answers(Json("Health"))
            .with(&[EXCLUDE, SERIALIZABLE])
            .or(&[503])],
    ),
    route("/health/", READ, &[]),
    route(
        "/health/live",
        READ,
        &[probe("GET", "live", "Whether the process responds")
            .answers(Text("text/plain"))
            .with(&[VERBOSE, EXCLUDE])],
    ),
    route("/health/live/", READ, &[]),
    route(
        "/health/ready",
        READ,
        &[probe("GET", "ready", "Whether this node should get traffic")
            .answers(Text("text/plain"))
            .with(&[VERBOSE, EXCLUDE])
            .or(&[503])],
    ),
    route("/health/ready/", READ, &[]),
    route(
        "/livez",
        READ,
        &[probe("GET", "livez", "Whether the process responds")
            .answers(Text("text/plain"))
            .with(&[VERBOSE, EXCLUDE])],
    ),
    route("/livez/", READ, &[]),
    route(
        "/livez/{check}",
        READ,
        &[probe("GET", "livezCheck", "Whether the process responds, as a check that etcd has")
            .answers(Text("text/plain"))
            .with(&[CHECK, VERBOSE])
            .or(&[404])],
    ),
    route(
        "/readyz",
        READ,
        &[probe("GET", "readyz", "Whether this node should get traffic")
            .answers(Text("text/plain"))
            .with(&[VERBOSE, EXCLUDE])
            .or(&[503])],
    ),
    route("/readyz/", READ, &[]),
    route(
        "/readyz/{check}",
        READ,
        &[probe("GET", "readyzCheck", "Whether this node passes one check")
            .answers(Text("text/plain"))
            .with(&[CHECK, VERBOSE])
            .or(&[404, 503])],
    ),
    route(
        "/version",
        READ,
        &[probe("GET", "version", "The versions of the program and of the etcd API")
            .answers(Json("AllVersions"))],
    ),
    route("/version/", READ, &[]),
    route(
        "/metrics",
        READ,
        &[probe("GET", "metrics", "Metrics for Prometheus").answers(Text("text/plain"))],
    ),
    route(
        "/openapi.json",
        READ,
        &[probe("GET", "openapi", "This document").answers(Json("Document"))],
    ),
    // The console and its files, which are for people.
    route("/", READ, &[]),
    route("/console/", "GET, HEAD, POST, OPTIONS", &[]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_of_a_route_is_documented() {
        for route in ROUTES.iter().filter(|route| !route.path.ends_with('/')) {
            let methods = route.methods.split(", ");
            let expected = methods.filter(|method| !["HEAD", "OPTIONS"].contains(method));
            let documented = route.operations.iter().map(|operation| operation.method);
            assert!(documented.eq(expected), "{}", route.path);
        }
    }
}
