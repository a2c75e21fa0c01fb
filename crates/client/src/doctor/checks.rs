//! Turns the measurements of a cluster into findings, by [`thresholds`]. Pure.

mod archive;
mod certificates;
mod encryption;

use std::collections::BTreeSet;

use archive::archive;
use certificates::certificates;
use encryption::encryption;
use mainstay_diagnosis::{Deployment, MemberState, Severity, Site, text::count, thresholds};

use super::{ClusterProbe, Finding, NodeObservation};
use crate::{Election, FormatReport};

/// The name of a node in the findings.
pub(super) fn name(observed: &NodeObservation) -> String {
    observed.node.name.clone().unwrap_or_else(|| observed.node.id.to_string())
}

/// The subject of a finding about a whole cluster: its label if there are several.
pub(super) fn subject(deployment: &Deployment, site: &Site) -> String {
    let clusters = deployment.sites.iter().filter(|site| site.responded()).count();
    if clusters > 1 { site.label() } else { "-".to_owned() }
}

/// Compares all measurements with their thresholds.
pub(super) fn measure(examined: &ClusterProbe, deployment: &Deployment) -> Vec<Finding> {
    let nodes: Vec<&NodeObservation> =
        examined.probes.iter().filter_map(|asked| asked.observation.as_ref().ok()).collect();
    if nodes.is_empty() {
        return Vec::new();
    }
    let mut findings = vec![versions(&nodes), clocks(&nodes)];
    for site in deployment.sites.iter().filter(|site| site.responded()) {
        let mut nodes = nodes.clone();
        nodes.retain(|observed| observed.cluster.cluster_id == site.cluster_id);
        let of_cluster = [formats(&nodes), Some(elections(&nodes, examined.now_ms)), lag(&nodes)];
        let of_cluster = of_cluster.into_iter().flatten();
        findings.extend(of_cluster.map(|it| Finding { subject: subject(deployment, site), ..it }));
        findings.extend(nodes.iter().flat_map(|observed| round_trips(observed, site)));
    }
    for observed in &nodes {
        findings.extend([sync(observed), space(observed), quota(observed), scheduling(observed)]);
        findings.extend(certificates(observed));
    }
    let backups = || nodes.iter().filter_map(|it| Some((name(it), it.backup.as_ref()?)));
    // All nodes share the archive, so its worst finding stands for the others.
    let archives = backups().filter_map(|(node, it)| Some((archive(&node, it)?, it.archives)));
    let worst = archives.max_by_key(|(finding, writes)| (finding.verdict, *writes));
    findings.extend(worst.map(|(finding, _writes)| finding));
    findings.extend(encryption(backups()));
    findings
}

fn versions(nodes: &[&NodeObservation]) -> Finding {
    let versions: BTreeSet<&str> =
        nodes.iter().map(|observed| observed.node.version.as_str()).collect();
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
fn formats(nodes: &[&NodeObservation]) -> Option<Finding> {
    let known: Vec<(&NodeObservation, &FormatReport)> = nodes
        .iter()
        .filter_map(|observed| Some((*observed, observed.node.formats.as_ref()?)))
        .collect();
    let in_force = known.iter().map(|(_told, formats)| formats.in_force).max()?;
    let behind: Vec<String> = known
        .iter()
        .filter(|(_told, formats)| !(formats.oldest..=formats.newest).contains(&in_force))
        .map(|(observed, _formats)| name(observed))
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
fn clocks(nodes: &[&NodeObservation]) -> Finding {
    let mut apart_ms = 0;
    let mut who = None;
    for one in nodes {
        for other in nodes {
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
    Finding::judged(thresholds::CLOCK_DIFFERENCE_MS.judge(apart_ms), "clock", "-", found, remedy)
}

/// Whether a failure caused this change of leader. The first election of a cluster changes none.
fn is_unplanned(election: &Election) -> bool {
    let is_first = election.previous.is_none() && election.cause == "no_leader";
    !is_first && !["operator", "shutdown", "preferred_zone"].contains(&election.cause.as_str())
}

/// The unplanned changes of leader in the last 15 minutes.
fn elections(nodes: &[&NodeObservation], now_ms: u64) -> Finding {
    let recent = nodes.iter().filter_map(|observed| observed.detector.as_ref()).map(|detector| {
        let is_recent = |election: &&Election| {
            now_ms.saturating_sub(election.at_ms) < thresholds::ELECTIONS_PERIOD_MS
        };
        detector.elections.iter().filter(is_recent).filter(|it| is_unplanned(it)).count()
    });
    let changes = recent.max().unwrap_or(0);
    let found = format!("{} of leader in 15 min", count(changes, "unplanned change"));

    let remedy = "`mainstay detector` says why each was held: a disk, a link or a busy machine; \
                  docs/runbook/slow-disk.md";
    Finding::judged(thresholds::UNPLANNED_ELECTIONS.judge(changes), "elections", "-", found, remedy)
}

fn sync(observed: &NodeObservation) -> Finding {
    let disk = &observed.node.disk;
    let remedy = "give the data directory a faster disk of its own; docs/runbook/slow-disk.md";
    if disk.oldest_sync_ms >= thresholds::STALLED_SYNC_MS {
        let found = format!("its disk has not answered for {:.0} ms", disk.oldest_sync_ms);
        return Finding::fail("sync", &name(observed), found, remedy);
    }
    let Some(p99_ms) = disk.sync_p99_ms else {
        return Finding::ok("sync", &name(observed), "nothing was synced yet".to_owned());
    };
    let found = format!("a sync takes up to {p99_ms:.1} ms (p99 of the last 1,000)");
    let severity = thresholds::SYNC_MS.judge(p99_ms);
    let is_busy = thresholds::SCHEDULING_LAG_MS.judge(scheduling_lag_ms(observed)) != Severity::Ok;
    if severity != Severity::Ok && is_busy {
        let remedy =
            "that includes the wait for a processor; check the disk once they are less busy";
        return Finding::warn("sync", &name(observed), found, remedy);
    }
    Finding::judged(severity, "sync", &name(observed), found, remedy)
}

fn space(observed: &NodeObservation) -> Finding {
    let disk = &observed.node.disk;
    let remedy = "make room, or move the directory to a larger disk; docs/runbook/full-disk.md";
    let Some(free_bytes) = disk.free_bytes else {
        let found = "the free space is unknown".to_owned();
        return Finding::warn("disk", &name(observed), found, remedy);
    };
    let found = format!("{} MiB are free", free_bytes / (1024 * 1024));
    if disk.reserve_in_use {
        let remedy = "make room in bytes (df) and inodes (df -i), or move the directory to a larger \
                      disk; docs/runbook/full-disk.md";
        return Finding::fail(
            "disk",
            &name(observed),
            format!("{found}; the reserve is in use"),
            remedy,
        );
    }
    let severity = thresholds::of_free_space(free_bytes, observed.node.store.bytes);
    Finding::judged(severity, "disk", &name(observed), found, remedy)
}

fn quota(observed: &NodeObservation) -> Finding {
    let store = &observed.node.store;
    let percent = store.bytes.saturating_mul(100) / store.quota_bytes.max(1);
    let found =
        format!("{percent} % of {} MiB, {}", store.quota_bytes >> 20, count(store.keys, "key"));
    let remedy = "delete what is not needed, then compact, or raise quota_bytes; \
                  docs/runbook/full-disk.md";
    if store.full {
        Finding::fail("quota", &name(observed), found, remedy)
    } else if store.warning {
        Finding::warn("quota", &name(observed), found, remedy)
    } else {
        Finding::ok("quota", &name(observed), found)
    }
}

fn scheduling_lag_ms(observed: &NodeObservation) -> f64 {
    observed.detector.as_ref().map_or(0.0, |detector| detector.node.scheduling_lag_ms)
}

fn scheduling(observed: &NodeObservation) -> Finding {
    let late_ms = scheduling_lag_ms(observed);
    let found = format!("its timers are {late_ms:.1} ms late");
    let remedy = "the machine is too busy: give the node processors of its own";
    let severity = thresholds::SCHEDULING_LAG_MS.judge(late_ms);
    Finding::judged(severity, "processor", &name(observed), found, remedy)
}

/// The round-trip times to the other nodes, and those that it does not hear although they are up.
fn round_trips(observed: &NodeObservation, site: &Site) -> Vec<Finding> {
    let mut findings = Vec::new();
    for peer in &observed.node.peers {
        let to = peer.name.clone().unwrap_or_else(|| peer.id.to_string());
        if !peer.healthy {
            let is_up = |id| site.member(id).is_some_and(|it| it.state == MemberState::Up);
            if site.leader.is_some() && !(is_up(peer.id) && is_up(observed.node.id)) {
                // The diagnosis has a condition for that member.
                continue;
            }
            findings.push(Finding::fail(
                "link",
                &name(observed),
                format!("does not hear {to}"),
                "repair the network between their peer addresses; docs/runbook/failing-link.md",
            ));
            continue;
        }
        let found = format!("{:.1} ms to {to} and back", peer.round_trip_ms);
        let remedy = "unless the machines are too busy, bring the nodes closer to each other; \
                      docs/runbook/tuning.md";
        let severity = thresholds::ROUND_TRIP_MS.judge(peer.round_trip_ms);
        findings.push(Finding::judged(severity, "link", &name(observed), found, remedy));
    }
    findings
}

/// Which node lags behind the most.
fn lag(nodes: &[&NodeObservation]) -> Option<Finding> {
    let committed =
        nodes.iter().map(|observed| observed.cluster.node.committed_index).max().unwrap_or(0);
    let behind = |observed: &&&NodeObservation| {
        committed.saturating_sub(observed.cluster.node.applied_index)
    };
    let last = nodes.iter().max_by_key(behind)?;
    let found = match behind(&last) {
        0 => "no node is behind".to_owned(),
        1 => format!("{} is 1 entry behind", name(last)),
        entries => format!("{} is {entries} entries behind", name(last)),
    };

    let remedy = "it catches up if its disk and link work; `mainstay status` shows how fast";
    Some(Finding::judged(thresholds::LAG_ENTRIES.judge(behind(&last)), "lag", "-", found, remedy))
}

#[cfg(test)]
mod tests;
