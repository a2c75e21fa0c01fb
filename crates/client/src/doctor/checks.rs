//! The measurements of a cluster and their thresholds. Pure functions from responses to findings.
//!
//! The thresholds are documented in `docs/guides/operations.md`; change them together.

mod archive;
mod certificates;
mod encryption;

use std::{collections::BTreeSet, time::Duration};

use archive::archive;
use certificates::certificates;
use encryption::encryption;
use mainstay_diagnosis::{Deployment, MemberState, Site, text::count};
use mainstay_world::whole_ms;

use super::{ClusterProbe, Finding, NodeObservation};
use crate::{Election, FormatReport};

/// Syncs above this make writes slow.
const SYNC_MS_WARN: f64 = 10.0;
/// Syncs above this are not supported.
const SYNC_MS_FAIL: f64 = 1_000.0;
/// A disk whose oldest sync has been pending for this long hangs.
const STALL_MS_FAIL: f64 = 1_000.0;
/// Free space below this may soon be used up.
const FREE_BYTES_WARN: u64 = 1024 * 1024 * 1024;
/// A difference between wall clocks above this makes logs and backups hard to compare.
const CLOCK_MS_WARN: u64 = 500;
/// A difference between wall clocks above this means that one of them is wrong.
const CLOCK_MS_FAIL: u64 = 30_000;
/// A round trip above this is half of what is supported. The diagnosis names one beyond that.
const ROUND_TRIP_MS_WARN: f64 = 500.0;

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
pub(super) fn name(status: &NodeObservation) -> String {
    status.node.name.clone().unwrap_or_else(|| status.node.id.to_string())
}

/// The subject of a finding about a whole cluster: its label if there are several.
pub(super) fn subject(deployment: &Deployment, site: &Site) -> String {
    let clusters = deployment.sites.iter().filter(|site| site.responded()).count();
    if clusters > 1 { site.label() } else { "-".to_owned() }
}

/// Compares all measurements with their thresholds.
pub(super) fn measure(examined: &ClusterProbe, deployment: &Deployment) -> Vec<Finding> {
    let status: Vec<&NodeObservation> =
        examined.probes.iter().filter_map(|asked| asked.observation.as_ref().ok()).collect();
    if status.is_empty() {
        return Vec::new();
    }
    let mut findings = vec![versions(&status), clocks(&status)];
    for site in deployment.sites.iter().filter(|site| site.responded()) {
        let mut nodes = status.clone();
        nodes.retain(|status| status.cluster.cluster_id == site.cluster_id);
        let of_cluster = [formats(&nodes), Some(elections(&nodes, examined.now_ms)), lag(&nodes)];
        let of_cluster = of_cluster.into_iter().flatten();
        findings.extend(of_cluster.map(|it| Finding { subject: subject(deployment, site), ..it }));
        findings.extend(nodes.iter().flat_map(|status| round_trips(status, site)));
    }
    for status in &status {
        findings.extend([sync(status), space(status), quota(status), scheduling(status)]);
        findings.extend(certificates(status));
    }
    let backups = || status.iter().filter_map(|it| Some((name(it), it.backup.as_ref()?)));
    // All nodes share the archive, so its worst finding stands for the others.
    let archives = backups().filter_map(|(node, it)| Some((archive(&node, it)?, it.archives)));
    let worst = archives.max_by_key(|(finding, writes)| (finding.verdict, *writes));
    findings.extend(worst.map(|(finding, _writes)| finding));
    findings.extend(encryption(backups()));
    findings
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
        Finding::ok("format", "-", format!("format {in_force} is in force, which is the newest"))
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

/// Whether a failure caused this change of leader. The first election of a cluster changes none.
fn is_unplanned(election: &Election) -> bool {
    let is_first = election.previous.is_none() && election.cause == "no_leader";
    !is_first && !["operator", "shutdown", "preferred_zone"].contains(&election.cause.as_str())
}

/// The unplanned changes of leader in the last 15 minutes.
fn elections(status: &[&NodeObservation], now_ms: u64) -> Finding {
    let span_ms = whole_ms(ELECTIONS_SPAN);
    let recent = status.iter().filter_map(|status| status.detector.as_ref()).map(|detector| {
        let is_recent = |election: &&Election| now_ms.saturating_sub(election.at_ms) < span_ms;
        detector.elections.iter().filter(is_recent).filter(|it| is_unplanned(it)).count()
    });
    let changes = recent.max().unwrap_or(0);
    let found = format!("{} of leader in 15 min", count(changes, "unplanned change"));
    if changes < ELECTIONS_WARN {
        return Finding::ok("elections", "-", found);
    }
    let remedy = "`mainstay detector` says why each was held: a disk, a link or a busy machine; \
                  docs/runbook/slow-disk.md";
    Finding::warn("elections", "-", found, remedy)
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
    if p99_ms >= SYNC_MS_WARN && scheduling_lag_ms(status) >= SCHEDULING_MS_WARN {
        let remedy =
            "that includes the wait for a processor; check the disk once they are less busy";
        Finding::warn("sync", &name(status), found, remedy)
    } else if p99_ms >= SYNC_MS_FAIL {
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
        let found = "the free space is unknown".to_owned();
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
    let found =
        format!("{percent} % of {} MiB, {}", store.quota_bytes >> 20, count(store.keys, "key"));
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

fn scheduling_lag_ms(status: &NodeObservation) -> f64 {
    status.detector.as_ref().map_or(0.0, |detector| detector.node.scheduling_lag_ms)
}

fn scheduling(status: &NodeObservation) -> Finding {
    let late_ms = scheduling_lag_ms(status);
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

/// The round-trip times to the other nodes, and those that it does not hear although they are up.
fn round_trips(status: &NodeObservation, site: &Site) -> Vec<Finding> {
    let mut findings = Vec::new();
    for peer in &status.node.peers {
        let to = peer.name.clone().unwrap_or_else(|| peer.id.to_string());
        if !peer.healthy {
            let is_up = |id| site.member(id).is_some_and(|it| it.state == MemberState::Up);
            if site.leader.is_some() && !(is_up(peer.id) && is_up(status.node.id)) {
                // The diagnosis has a condition for that member.
                continue;
            }
            findings.push(Finding::fail(
                "link",
                &name(status),
                format!("does not hear {to}"),
                "repair the network between their peer addresses; docs/runbook/lost-node.md",
            ));
            continue;
        }
        let found = format!("{:.1} ms to {to} and back", peer.round_trip_ms);
        let remedy = "unless the machines are too busy, bring the nodes closer to each other; \
                      docs/runbook/tuning.md";
        findings.push(if peer.round_trip_ms >= ROUND_TRIP_MS_WARN {
            Finding::warn("link", &name(status), found, remedy)
        } else {
            Finding::ok("link", &name(status), found)
        });
    }
    findings
}

/// Which node lags behind the most.
fn lag(status: &[&NodeObservation]) -> Option<Finding> {
    let committed =
        status.iter().map(|status| status.cluster.node.committed_index).max().unwrap_or(0);
    let behind =
        |status: &&&NodeObservation| committed.saturating_sub(status.cluster.node.applied_index);
    let last = status.iter().max_by_key(behind)?;
    let found = match behind(&last) {
        0 => "no node is behind".to_owned(),
        1 => format!("{} is 1 entry behind", name(last)),
        entries => format!("{} is {entries} entries behind", name(last)),
    };
    if behind(&last) < LAG_WARN {
        return Some(Finding::ok("lag", "-", found));
    }
    let remedy = "it catches up if its disk and link work; `mainstay status` shows how fast";
    Some(Finding::warn("lag", "-", found, remedy))
}

#[cfg(test)]
mod tests;
