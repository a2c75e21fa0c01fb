//! The checks of a cluster and their thresholds. Pure functions from responses to findings.
//!
//! The thresholds are documented in `docs/guides/operations.md`; change them together.

mod archive;
mod certificates;
mod encryption;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use archive::archive;
use certificates::certificates;
use encryption::encryption;
use mainstay_world::whole_ms;

use super::{ClusterProbe, Finding, NodeObservation};
use crate::{Cluster, FormatReport, Member};

/// Syncs above this make writes slow.
const SYNC_MS_WARN: f64 = 10.0;
/// Syncs above this endanger the leadership: the leader may soon stall.
const SYNC_MS_FAIL: f64 = 100.0;
/// A disk whose oldest sync has been pending for this long hangs.
const STALL_MS_FAIL: f64 = 1_000.0;
/// Free space below this may soon be used up.
const FREE_BYTES_WARN: u64 = 1024 * 1024 * 1024;
/// A difference between wall clocks above this makes logs and backups hard to compare.
const CLOCK_MS_WARN: u64 = 500;
/// A difference between wall clocks above this means that one of them is wrong.
const CLOCK_MS_FAIL: u64 = 30_000;
/// The fraction of a heartbeat interval above which a round trip is too long. The acknowledgement
/// of a heartbeat that arrives after more than three quarters of the interval does not count for
/// the leader's lease.
const ROUND_TRIP_PART_WARN: f64 = 0.25;
/// See [`ROUND_TRIP_PART_WARN`].
const ROUND_TRIP_PART_FAIL: f64 = 0.75;
/// The number of committed entries that a node may lag behind.
const LAG_WARN: u64 = 10_000;
/// The delay of timers above which a node is too busy.
const SCHEDULING_MS_WARN: f64 = 20.0;
/// The delay of timers above which elections may be triggered.
const SCHEDULING_MS_FAIL: f64 = 100.0;
/// The number of elections within [`ELECTIONS_SPAN`] that neither an operator nor a shutdown
/// caused.
const ELECTIONS_WARN: usize = 4;
/// The period in which elections are counted.
const ELECTIONS_SPAN: Duration = Duration::from_secs(15 * 60);

/// The name of a node in the findings.
fn name(status: &NodeObservation) -> String {
    status.node.name.clone().unwrap_or_else(|| status.node.id.to_string())
}

/// Runs all checks.
pub(super) fn judge(examined: &ClusterProbe) -> Vec<Finding> {
    let status: Vec<&NodeObservation> =
        examined.probes.iter().filter_map(|asked| asked.observation.as_ref().ok()).collect();
    let mut findings = reach(examined, &status);
    if status.is_empty() {
        return findings;
    }
    findings.push(one_cluster(&status));
    findings.push(quorum(&status));
    findings.push(versions(&status));
    findings.extend(formats(&status));
    findings.push(clocks(&status));
    findings.push(elections(&status, examined.now_ms));
    for status in &status {
        findings.extend(serving(status));
        findings.push(sync(status));
        findings.push(space(status));
        findings.push(quota(status));
        findings.push(scheduling(status));
        findings.extend(round_trips(status));
        findings.extend(certificates(status));
        findings.extend(status.backup.as_ref().and_then(|backup| archive(&name(status), backup)));
    }
    let backups = status.iter().filter_map(|status| Some((name(status), status.backup.as_ref()?)));
    findings.extend(encryption(backups));
    findings.push(lag(&status));
    findings
}

/// Which nodes respond.
fn reach(examined: &ClusterProbe, status: &[&NodeObservation]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for asked in &examined.probes {
        match &asked.observation {
            Ok(status) => {
                findings.push(Finding::ok(
                    "reach",
                    &name(status),
                    format!("answers at {}", asked.endpoint),
                ));
            }
            Err(why) => findings.push(Finding::fail(
                "reach",
                &asked.endpoint,
                format!("does not answer: {why}"),
                "start the node, or correct the address; docs/runbook/lost-node.md",
            )),
        }
    }
    let responded: BTreeSet<u64> = status.iter().map(|status| status.node.id).collect();
    let addresses: BTreeSet<String> =
        examined.probes.iter().map(|asked| asked.endpoint.clone()).collect();
    let mut silent: Vec<&Member> = status
        .iter()
        .flat_map(|status| &status.cluster.members)
        .filter(|member| !responded.contains(&member.id))
        .filter(|member| !member.client_urls.iter().any(|url| addresses.contains(url)))
        .collect();
    silent.sort_by_key(|member| member.id);
    silent.dedup_by_key(|member| member.id);
    findings.extend(silent.into_iter().map(|member| {
        Finding::warn(
            "reach",
            &member.name,
            "is a member, and its client address cannot be used".to_owned(),
            "start the node with --advertise-client-urls that others can reach",
        )
    }));
    findings
}

fn one_cluster(status: &[&NodeObservation]) -> Finding {
    // Members differ in their epoch while the sites change roles.
    let mut clusters = BTreeMap::new();
    for status in status {
        let epoch = clusters.entry(status.cluster.cluster_id).or_default();
        *epoch = status.cluster.epoch.max(*epoch);
    }
    let clusters: BTreeSet<(u64, u64)> = clusters.into_iter().collect();
    match clusters.iter().collect::<Vec<_>>()[..] {
        [(0, _)] => Finding::fail(
            "cluster",
            "-",
            "the nodes are in no cluster yet".to_owned(),
            "start all nodes of the bootstrap list; the log of the first says what it waits for",
        ),
        [(id, epoch)] => Finding::ok("cluster", "-", format!("{id} in epoch {epoch}")),
        _ => Finding::fail(
            "cluster",
            "-",
            format!("{} clusters or epochs answer", clusters.len()),
            "name the nodes of one cluster with --endpoints; a node that was left behind by a \
             recovery must be stopped",
        ),
    }
}

fn quorum(status: &[&NodeObservation]) -> Finding {
    let best =
        status.iter().max_by_key(|status| (status.cluster.leader.is_some(), status.cluster.term));
    let Some(cluster) = best.map(|status| &status.cluster) else {
        return Finding::fail("quorum", "-", "nobody answers".to_owned(), "start the nodes");
    };
    let voters = cluster.members.iter().filter(|member| member.voter);
    let (all, healthy) = voters
        .fold((0, 0), |(all, healthy), member| (all + 1, healthy + i32::from(member.healthy)));
    let found = format!(
        "{healthy} of {all} voters answer each other; failures tolerated now: {}",
        cluster.failures_tolerated.max(0)
    );
    match (cluster.leader, cluster.failures_tolerated) {
        (None, _) | (_, ..0) => Finding::fail(
            "quorum",
            "-",
            format!("{found}; there is no leader with a quorum"),
            "start the missing nodes; if their directories are lost, docs/runbook/lost-quorum.md",
        ),
        (Some(_), 0) => Finding::warn(
            "quorum",
            "-",
            found,
            "bring back or replace the missing node, or add nodes; docs/runbook/lost-node.md",
        ),
        (Some(_), _) => Finding::ok("quorum", "-", found),
    }
}

fn versions(status: &[&NodeObservation]) -> Finding {
    let versions: BTreeSet<&str> =
        status.iter().map(|status| status.node.version.as_str()).collect();
    let found = versions.into_iter().collect::<Vec<_>>();
    if let [version] = found[..] {
        return Finding::ok("version", "-", format!("all run {version}"));
    }
    Finding::warn(
        "version",
        "-",
        format!("versions {} run together", found.join(" and ")),
        "finish the upgrade; docs/runbook/rolling-upgrade.md",
    )
}

/// Whether every node supports the format in force, and which nodes prevent a newer one.
fn formats(status: &[&NodeObservation]) -> Option<Finding> {
    let known: Vec<(&NodeObservation, &FormatReport)> =
        status.iter().filter_map(|status| Some((*status, status.node.formats.as_ref()?))).collect();
    let in_force = known.iter().map(|(_told, formats)| formats.in_force).max()?;
    let behind: Vec<String> = known
        .iter()
        .filter(|(_told, formats)| !(formats.oldest..=formats.newest).contains(&in_force))
        .map(|(status, _formats)| name(status))
        .collect();
    if !behind.is_empty() {
        return Some(Finding::fail(
            "format",
            "-",
            format!("format {in_force} is in force, and {} cannot follow it", behind.join(", ")),
            "start these nodes with the version that the others run; \
             docs/runbook/rolling-upgrade.md",
        ));
    }
    if let Some(held) = known.iter().find_map(|(_told, formats)| formats.held_up.as_ref()) {
        return Some(Finding::warn(
            "format",
            "-",
            format!(
                "format {in_force} is in force; {} holds format {} up, for {} min under this leader",
                held.by.join(", "),
                held.newest,
                (held.for_ms / 60_000.0).floor(),
            ),
            "finish the upgrade, or remove members that do not come back; \
             docs/runbook/rolling-upgrade.md",
        ));
    }
    let newest = known.iter().map(|(_told, formats)| formats.newest).max()?;
    Some(if newest > in_force {
        let found = format!("format {in_force} is in force, and not all nodes know {newest}");
        Finding::warn("format", "-", found, "finish the upgrade; docs/runbook/rolling-upgrade.md")
    } else {
        Finding::ok("format", "-", format!("format {in_force} is in force, the newest of all"))
    })
}

/// The minimum difference between the wall clocks of the nodes, given the error of each
/// measurement.
fn clocks(status: &[&NodeObservation]) -> Finding {
    let mut apart_ms = 0;
    let mut who = None;
    for one in status {
        for other in status {
            let between = one.clock.offset_ms.saturating_sub(other.clock.offset_ms);
            let doubt = one.clock.uncertainty_ms.saturating_add(other.clock.uncertainty_ms);
            let at_least = u64::try_from(between).unwrap_or(0).saturating_sub(doubt);
            if at_least > apart_ms {
                apart_ms = at_least;
                who = Some((name(one), name(other)));
            }
        }
    }
    let (found, remedy) = match who {
        None => ("no two wall clocks are measurably apart".to_owned(), ""),
        Some((ahead, behind)) => (
            format!("{ahead} is at least {apart_ms} ms ahead of {behind}"),
            "synchronise the clocks (NTP): nothing in the store depends on them, but log lines and \
             backups are told apart by them",
        ),
    };
    match apart_ms {
        0..CLOCK_MS_WARN => Finding::ok("clock", "-", found),
        CLOCK_MS_WARN..CLOCK_MS_FAIL => Finding::warn("clock", "-", found, remedy),
        _ => Finding::fail("clock", "-", found, remedy),
    }
}

/// Elections in the last 15 minutes that neither an operator nor a shutdown caused.
fn elections(status: &[&NodeObservation], now_ms: u64) -> Finding {
    let span_ms = whole_ms(ELECTIONS_SPAN);
    let recent = status.iter().filter_map(|status| status.detector.as_ref()).map(|detector| {
        let counts = |election: &&crate::Election| {
            now_ms.saturating_sub(election.at_ms) < span_ms
                && !["operator", "shutdown"].contains(&election.cause.as_str())
        };
        detector.elections.iter().filter(counts).count()
    });
    let count = recent.max().unwrap_or(0);
    let found = format!("{count} unasked changes of leader in 15 min");
    if count < ELECTIONS_WARN {
        return Finding::ok("elections", "-", found);
    }
    let remedy = "`mainstay detector` says why each was held: a disk, a link or a busy machine; \
                  docs/runbook/slow-disk.md";
    Finding::warn("elections", "-", found, remedy)
}

/// Whether the node serves writes, and if not, why.
fn serving(status: &NodeObservation) -> Vec<Finding> {
    let node = &status.cluster.node;
    let mut findings = Vec::new();
    if let Some(trouble) = &node.trouble {
        let remedy = "for a new directory, let it join again as a new member, \
            docs/runbook/wiped-node.md; for another version, docs/runbook/rolling-upgrade.md";
        findings.push(Finding::fail("serving", &name(status), trouble.clone(), remedy));
    }
    if let Some(reason) = &node.read_only {
        if reason == "disaster_recovery" {
            let what = "refuses writes: its site is a standby, or is closed".to_owned();
            findings.push(Finding::warn(
                "serving",
                &name(status),
                what,
                "mainstay dr status tells which",
            ));
            return findings;
        }
        if reason == "operator" {
            findings.push(Finding::warn(
                "serving",
                &name(status),
                "refuses writes: an operator made the cluster read-only".to_owned(),
                "mainstay read-only off, when whoever did it agrees; docs/guides/read-only.md",
            ));
            return findings;
        }
        let remedy = match reason.as_str() {
            "disk_reserve" => {
                "delete what is not needed, then compact, or make room on its disk; \
                 docs/runbook/full-disk.md"
            }
            "quota" => {
                "delete what is not needed, then compact, or raise quota_bytes; \
                 docs/runbook/full-disk.md"
            }
            "storage_failed" => {
                "restart the node; if it fails again, replace its disk and directory"
            }
            "no_quorum" => "see quorum above",
            "import" => "repeat mainstay import-etcd to go on with it, or --abandon it",
            "disaster_recovery" => "write at the site that has the title",
            _ => "docs/guides/read-only.md says when this passes",
        };
        let found = format!("refuses writes: {reason}");
        findings.push(Finding::fail("serving", &name(status), found, remedy));
    }
    if findings.is_empty() {
        findings.push(Finding::ok("serving", &name(status), "takes writes".to_owned()));
    }
    findings
}

fn sync(status: &NodeObservation) -> Finding {
    let disk = &status.node.disk;
    let remedy = "give the data directory a faster disk of its own; docs/runbook/slow-disk.md";
    if disk.oldest_sync_ms >= STALL_MS_FAIL {
        let found = format!("its disk has not answered for {:.0} ms", disk.oldest_sync_ms);
        return Finding::fail("sync", &name(status), found, remedy);
    }
    let Some(p99_ms) = disk.sync_p99_ms else {
        return Finding::ok("sync", &name(status), "nothing was synced yet".to_owned());
    };
    let found = format!("a sync takes up to {p99_ms:.1} ms (p99 of the last 1,000)");
    if p99_ms >= SYNC_MS_FAIL {
        Finding::fail("sync", &name(status), found, remedy)
    } else if p99_ms >= SYNC_MS_WARN {
        Finding::warn("sync", &name(status), found, remedy)
    } else {
        Finding::ok("sync", &name(status), found)
    }
}

fn space(status: &NodeObservation) -> Finding {
    let disk = &status.node.disk;
    let remedy = "make room, or move the directory to a larger disk; docs/runbook/full-disk.md";
    let Some(free_bytes) = disk.free_bytes else {
        let found = "the disk does not say how much is free".to_owned();
        return Finding::warn("disk", &name(status), found, remedy);
    };
    let found = format!("{} MiB are free", free_bytes / (1024 * 1024));
    // A new snapshot is written before the old one is deleted, so there must be space for both.
    let expected = FREE_BYTES_WARN.max(status.node.store.bytes.saturating_mul(2));
    if disk.reserve_in_use {
        Finding::fail("disk", &name(status), format!("{found}; the reserve is in use"), remedy)
    } else if free_bytes < expected {
        Finding::warn("disk", &name(status), found, remedy)
    } else {
        Finding::ok("disk", &name(status), found)
    }
}

fn quota(status: &NodeObservation) -> Finding {
    let store = &status.node.store;
    let percent = store.bytes.saturating_mul(100) / store.quota_bytes.max(1);
    let found = format!("{percent} % of {} MiB, {} keys", store.quota_bytes >> 20, store.keys);
    let remedy = "delete what is not needed, then compact, or raise quota_bytes; \
                  docs/runbook/full-disk.md";
    if store.full {
        Finding::fail("quota", &name(status), found, remedy)
    } else if store.warning {
        Finding::warn("quota", &name(status), found, remedy)
    } else {
        Finding::ok("quota", &name(status), found)
    }
}

fn scheduling(status: &NodeObservation) -> Finding {
    let late_ms = status.detector.as_ref().map_or(0.0, |detector| detector.node.scheduling_lag_ms);
    let found = format!("its timers are {late_ms:.1} ms late");
    let remedy = "the machine is too busy: give the node processors of its own";
    if late_ms >= SCHEDULING_MS_FAIL {
        Finding::fail("processor", &name(status), found, remedy)
    } else if late_ms >= SCHEDULING_MS_WARN {
        Finding::warn("processor", &name(status), found, remedy)
    } else {
        Finding::ok("processor", &name(status), found)
    }
}

/// The round-trip times to the other nodes, and the nodes that it does not hear.
fn round_trips(status: &NodeObservation) -> Vec<Finding> {
    let heartbeat_ms = heartbeat_ms(&status.cluster);
    let mut findings = Vec::new();
    for peer in &status.node.peers {
        let to = peer.name.clone().unwrap_or_else(|| peer.id.to_string());
        if !peer.healthy {
            findings.push(Finding::fail(
                "link",
                &name(status),
                format!("does not hear {to}"),
                "start that node, or repair the way to its peer address; docs/runbook/lost-node.md",
            ));
            continue;
        }
        let found = format!("{:.1} ms to {to} and back", peer.round_trip_ms);
        let remedy = "nodes this far apart need the timings of the profile wan; \
                      docs/reference/configuration.md";
        findings.push(if peer.round_trip_ms >= heartbeat_ms * ROUND_TRIP_PART_FAIL {
            Finding::fail("link", &name(status), found, remedy)
        } else if peer.round_trip_ms >= heartbeat_ms * ROUND_TRIP_PART_WARN {
            Finding::warn("link", &name(status), found, remedy)
        } else {
            Finding::ok("link", &name(status), found)
        });
    }
    findings
}

fn heartbeat_ms(cluster: &Cluster) -> f64 {
    let setting = cluster.settings.get("heartbeat_ms");
    setting.and_then(serde_json::Value::as_f64).unwrap_or(50.0)
}

/// Which node lags behind the most.
fn lag(status: &[&NodeObservation]) -> Finding {
    let committed =
        status.iter().map(|status| status.cluster.node.committed_index).max().unwrap_or(0);
    let behind =
        |status: &&&NodeObservation| committed.saturating_sub(status.cluster.node.applied_index);
    let Some(last) = status.iter().max_by_key(behind) else {
        return Finding::ok("lag", "-", "nobody answers".to_owned());
    };
    let found = format!("{} is {} entries behind", name(last), behind(&last));
    if behind(&last) < LAG_WARN {
        return Finding::ok("lag", "-", found);
    }
    let remedy = "it catches up if its disk and link are well; `mainstay status` shows how fast";
    Finding::warn("lag", "-", found, remedy)
}

#[cfg(test)]
mod tests;
