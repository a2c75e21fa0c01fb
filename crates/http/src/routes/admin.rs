//! The routes for operators: the cluster, its users, its archive and sites, and this node.

mod auth;
mod cluster;
pub(super) mod jobs;
mod key_use;
mod node;
mod recovery;
mod settings;
mod usage;

use mainstay_admin::{
    operations::{
        backup, checks, leader, pair, protection,
        sites::{self, RoleChange},
        store,
    },
    report::{parts, verdict},
};
use mainstay_service::Priority;

use self::node::ProtectionBody;
use super::handlers::{newest, newest_drills, plain, with_body};
use crate::{
    request::conditions::Honours::{Repetition, RetryAtNode},
    response::key_text::OF_KEYS,
    router::{ApiHandler, ApiRouter, RouteOperation, delete, get, post, put},
};

/// The routes that a stopping node still serves.
pub(super) fn status_routes() -> ApiRouter {
    let cluster =
        get(plain(parts::cluster), "cluster", "Describes the cluster as this node sees it");
    let detector = get(
        newest(parts::detector),
        "failureDetector",
        "Reports which peers respond, and lists the recent elections",
    );
    let report = get(
        plain(parts::reliability),
        "reliability",
        "Reports this node's alerts, uptime, error budgets and failed calls to other systems",
    );
    let whole = get(
        plain(parts::whole),
        "report",
        "Reports this node's complete state, including the problems that it has found",
    );
    ApiRouter::default()
        .route("/v1/node/report", [whole])
        .route("/v1/cluster", [cluster])
        .route("/v1/failure-detector", [detector])
        .route("/reliability", [report])
}

/// All others.
pub(super) fn routes() -> ApiRouter {
    let key_use = get(
        key_use::get,
        "keyUse",
        "Reports who changed a key or a prefix, and who watches the key at this node",
    );
    let refusals = get(node::refusals, "listRefusals", "Lists the requests that this node refused");
    let node =
        get(plain(parts::node), "node", "Reports on the disk, store and connections of this node");
    let capacity = get(
        plain(parts::capacity),
        "capacity",
        "Reports how close this node is to its limits of memory, disk space and connections",
    );
    let repairs = get(
        newest(parts::repairs),
        "listRepairs",
        "Lists this node's automatic repairs of damaged data",
    );
    let warnings = get(
        plain(parts::warnings),
        "warnings",
        "Reports slow voters, and resources that will run out",
    );
    let doctor =
        get(plain(verdict::doctor), "doctor", "Diagnoses the cluster, and recommends actions");
    let integrity = get(
        plain(parts::integrity),
        "integrity",
        "Reports when this node last checked its data for corruption, and the result",
    );
    let scrub = post(plain(checks::scrub), "scrub", "Verifies the memory and files of this node");
    let usage = get(
        usage::get,
        "usage",
        "Reports the space that each prefix takes, and the load of each client",
    )
    .priority(Priority::Scan)
    .with_text(OF_KEYS);
    let node_usage = get(
        plain(mainstay_admin::usage::of_node),
        "nodeUsage",
        "Reports the load of this node's clients",
    )
    .with_text(OF_KEYS);
    let protection = [
        get(
            plain(protection::of_node),
            "protection",
            "Lists the rate limits and overload settings of this node",
        ),
        put(
            node::change_protection,
            "changeProtection",
            "Changes rate limits and overload settings of this node until it restarts",
        )
        .honours(RetryAtNode),
    ];
    let reset = post(
        node::reset_breaker,
        "resetBreaker",
        "Resumes this node's suspended calls to the archive, a webhook or the trace collector",
    );
    let status = get(
        plain(verdict::status),
        "status",
        "Reports whether the cluster is healthy, with advice if it is not",
    );
    let list_jobs = get(jobs::list, "listJobs", "Lists all members' background jobs");
    let one_job = [
        get(jobs::get, "getJob", "Reports the progress or the result of a job").with_text(OF_KEYS),
        delete(jobs::cancel, "cancelJob", "Cancels a job").honours(Repetition).with_text(OF_KEYS),
    ];
    ApiRouter::default()
        .nest("/v1/cluster", cluster_routes())
        .nest("/v1/auth", auth::routes())
        .nest("/v1/backup", backup_routes())
        .nest("/v1/dr", site_routes())
        .route("/v1/key-use", [key_use.with_text(OF_KEYS)])
        .route("/v1/refusals", [refusals])
        .route("/v1/usage", [usage])
        .route("/v1/node/usage", [node_usage])
        .route("/v1/node", [node])
        .route("/v1/capacity", [capacity])
        .route("/v1/repairs", [repairs])
        .route("/v1/warnings", [warnings])
        .route("/v1/status", [status])
        .route("/v1/doctor", [doctor])
        .route("/v1/jobs", [list_jobs.with_text(OF_KEYS)])
        .route("/v1/jobs/{id}", one_job)
        .route("/v1/integrity", [integrity])
        .route("/v1/scrub", [scrub.honours(RetryAtNode)])
        .route("/v1/protection", protection)
        .route("/v1/snapshot", snapshot_operations())
        .route("/reliability/circuit-breaker/{name}/reset", [reset.honours(RetryAtNode)])
}

fn snapshot_operations() -> [RouteOperation; 2] {
    let take = post(
        plain(store::take_snapshot),
        "takeNodeSnapshot",
        "Makes this node write a snapshot to its own disk",
    );
    [
        get(
            recovery::download_snapshot,
            "saveSnapshot",
            "Downloads the whole store as a snapshot file",
        )
        .priority(Priority::Scan),
        take.honours(RetryAtNode),
    ]
}

fn cluster_routes() -> ApiRouter {
    let settings = [
        get(settings::get, "getSettings", "Reads the replicated settings"),
        put(settings::put, "changeSettings", "Changes some settings, and returns all of them")
            .honours(Repetition),
    ];
    let leader = [
        get(cluster::leader, "getLeader", "Describes the leader"),
        post(with_body(leader::transfer), "transferLeadership", "Transfers the leadership")
            .or(&[404, 409]),
    ];
    let change_all =
        with_body(|call, body: ProtectionBody| protection::change_cluster(call, body.into()));
    let protection = [
        get(
            plain(protection::of_cluster),
            "clusterProtection",
            "Lists the rate limits and overload settings of all members",
        ),
        put(
            change_all,
            "changeClusterProtection",
            "Changes rate limits and overload settings on all members, permanently if there is a quorum",
        )
        .honours(RetryAtNode),
    ];
    let drills = get(
        newest_drills(parts::cluster_drills),
        "listClusterDrills",
        "Lists the restore drills of all members",
    );
    let scrub = job(
        jobs::scrub,
        "scrubCluster",
        "Starts a job that checks the memory and files of all members for corruption",
    );
    let autopilot = get(
        newest(parts::autopilot),
        "getAutopilot",
        "Lists the members that the leader has promoted or removed automatically",
    );
    let members = [
        get(plain(parts::members), "listMembers", "Lists the members as this node knows them"),
        post(cluster::add, "addMember", "Adds a node as a learner").or(&[404, 409]),
    ];
    let member = [
        get(cluster::member, "getMember", "Describes a member"),
        delete(cluster::remove, "removeMember", "Removes a member permanently").or(&[409]),
    ];
    let promote = post(cluster::promote, "promoteMember", "Makes a learner a voter");
    ApiRouter::default()
        .route("/settings", settings)
        .route("/leader", leader)
        .route("/protection", protection)
        .route(
            "/protection/stored",
            [put(
                node::store_protection,
                "storeProtection",
                "Changes rate limits and overload settings permanently, or fails if there is no quorum",
            )
            .honours(RetryAtNode)
            .or(&[409])],
        )
        .route("/drills", [drills])
        .route("/scrub", [scrub])
        .route("/autopilot", [autopilot])
        .route("/members", members)
        .route("/members/{id}", member)
        .route("/members/{id}/promote", [promote.or(&[409])])
}

fn backup_routes() -> ApiRouter {
    let base =
        post(plain(backup::archive_base), "archiveBase", "Writes a full copy to the archive");
    let bases = get(plain(backup::bases), "listBases", "Lists the full copies in the archive");
    let lost = get(
        recovery::lost_writes,
        "listLostWrites",
        "Lists the writes that were lost in failovers between sites or in restores",
    );
    let verify = job(
        jobs::verify,
        "verifyBackup",
        "Starts a job that verifies what this cluster has archived",
    );
    let restore = job(
        jobs::restore_keys,
        "restoreKeysFromBackup",
        "Starts a job that puts keys back as they were at a time or revision",
    );
    let drills = [
        get(
            newest_drills(parts::drills),
            "listDrills",
            "Lists the latest restore drills of this node",
        ),
        post(plain(backup::start_drill), "startDrill", "Starts a restore drill on this node")
            .honours(RetryAtNode)
            .or(&[409]),
    ];
    ApiRouter::default()
        .route(
            "/",
            [get(plain(parts::backup), "backup", "Describes the archive as this node sees it")],
        )
        .route("/base", [base.honours(RetryAtNode).or(&[409])])
        .route("/bases", [bases.or(&[409])])
        .route("/lost-writes", [lost.or(&[409])])
        .route("/verify", [verify])
        .route("/restore-keys", [restore.with_force().priority(Priority::Scan)])
        .route("/drills", drills)
}

/// An operation that starts a job. It is rejected with 409 while the node runs another one.
fn job<T: 'static>(
    handler: impl ApiHandler<T>,
    id: &'static str,
    summary: &'static str,
) -> RouteOperation {
    post(handler, id, summary).honours(RetryAtNode).with_text(OF_KEYS).or(&[409])
}

fn site_routes() -> ApiRouter {
    let change_roles = |change: RoleChange, id, summary| {
        [site_command(recovery::change_roles, id, summary).with(change)]
    };
    let switchover = change_roles(
        RoleChange::Switchover,
        "switchOver",
        "Makes the standby the primary, without losing a write",
    );
    let failover = change_roles(
        RoleChange::Failover,
        "failOver",
        "Makes the standby take over from a lost primary",
    );
    let failback =
        change_roles(RoleChange::Failback, "failBack", "Switches back to the original primary");
    let drill = change_roles(
        RoleChange::Drill,
        "drillSites",
        "Tests the standby by making it the primary and switching back",
    );
    let cancel = site_command(
        recovery::cancel,
        "cancelFailover",
        "Cancels a pending switchover or failover",
    );
    let pause = site_command(with_body(sites::pause), "pauseFailover", "Pauses automatic failover");
    let resume =
        site_command(with_body(sites::resume), "resumeFailover", "Resumes automatic failover");
    let rules = site_command(
        with_body(pair::set),
        "setPairRules",
        "Changes the archive and failover rules that both sites share",
    );
    let apply = site_command(
        with_body(pair::apply),
        "applyPairOptions",
        "Sets the archive and failover rules to the values in the voters' configuration",
    );
    let witness = site_command(
        with_body(pair::move_witness),
        "moveWitness",
        "Makes both sites use another witness",
    );
    let check_witness = site_command(
        with_body(pair::check_witness),
        "checkWitness",
        "Checks whether this site can use the given witness",
    );
    let leave = site_command(
        recovery::leave,
        "leavePair",
        "Makes the primary continue as a single site, without a standby or a witness",
    );
    ApiRouter::default()
        .route(
            "/",
            [get(
                plain(parts::site),
                "site",
                "Reports whether this site is the primary or the standby, and its lag",
            )
            .or(&[409])],
        )
        .route("/switchover", switchover)
        .route("/failover", failover)
        .route("/failback", failback)
        .route("/drill", drill)
        .route("/cancel", [cancel])
        .route("/pause", [pause])
        .route("/resume", [resume])
        .route("/pair/rules", [rules])
        .route(
            "/pair",
            [get(
                plain(parts::pair),
                "pair",
                "Lists the archive and failover rules that both sites share",
            )],
        )
        .route("/pair/apply", [apply])
        .route("/pair/witness", [witness])
        .route("/pair/witness/check", [check_witness])
        .route("/pair/leave", [leave])
}

/// A command for a site, which is rejected with 409 if the site cannot carry it out.
fn site_command<T: 'static>(
    handler: impl ApiHandler<T>,
    id: &'static str,
    summary: &'static str,
) -> RouteOperation {
    post(handler, id, summary).honours(RetryAtNode).or(&[409])
}
