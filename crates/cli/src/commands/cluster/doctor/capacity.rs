//! `mainstay doctor --capacity`: how far each member is from its limits, and which limit comes
//! first.
//!
//! It observes the present load and adds none. The rate of writes at a full event loop is a linear
//! extrapolation, which is low as a rule, because batches grow with the load.

use std::time::Duration;

use mainstay_client::{Capacity, Client, diagnosis::thresholds::CAPACITY_SHARE, doctor::Finding};

use crate::commands::cluster::each_member;

/// The time between the two readings from which rates are computed.
const OBSERVATION: Duration = Duration::from_secs(3);

/// Below this rate, heartbeats and the cluster's own entries dominate the load.
const WRITES_PER_SECOND_MIN: f64 = 100.0;

/// The log that is kept for a member that is behind, unless the store is large.
const LOG_BYTES_KEPT: f64 = 256.0 * MIB;

const MIB: f64 = 1024.0 * 1024.0;

/// The use of one resource of one node.
struct ResourceUsage {
    resource: &'static str,
    /// The fraction of the limit that is used; 1 if it is reached.
    share: f64,
    detail: String,
    remedy: &'static str,
}

/// A resource whose use or limit a node could not report.
struct UnknownUsage {
    resource: &'static str,
    reason: &'static str,
    remedy: &'static str,
}

pub(super) async fn check(client: &Client) -> anyhow::Result<Vec<Finding>> {
    let each = each_member::call(client, None, async |member| {
        let before = member.capacity().await?.value;
        mainstay_world::sleep(OBSERVATION).await;
        Ok((before, member.capacity().await?.value))
    })
    .await?;
    let remedy = "its capacity is unknown; run mainstay doctor";
    let silent = each.errors.into_iter().map(|(it, why)| Finding::fail("reach", &it, why, remedy));
    Ok(silent.chain(judge(&each.nodes.into_iter().collect::<Vec<_>>())).collect())
}

/// A finding for each resource of each node, and a last one for the nearest limit.
fn judge(readings: &[(String, (Capacity, Capacity))]) -> Vec<Finding> {
    let (mut usages, mut unknown) = (Vec::new(), Vec::new());
    for (node, (before, now)) in readings {
        let all = [
            writes(before, now),
            memory(now),
            Ok(quota(before, now)),
            disk(now),
            Ok(connections(now)),
        ];
        for usage in all {
            match usage {
                Ok(usage) => usages.push((node, usage)),
                Err(UnknownUsage { resource, reason, remedy }) => {
                    unknown.push(Finding::warn(
                        resource,
                        node,
                        format!("unknown: {reason}"),
                        remedy,
                    ));
                }
            }
        }
    }
    let limit = if unknown.is_empty() { "the nearest limit" } else { "the nearest known limit" };
    let nearest = usages.iter().max_by(|(_, one), (_, other)| one.share.total_cmp(&other.share));
    let first = nearest.map(|(node, ResourceUsage { resource, share, .. })| {
        let found = format!("{resource}: {limit}, at {:.0} %", 100.0 * share);
        Finding::ok("first", node, found)
    });
    let findings =
        usages.into_iter().map(|(node, ResourceUsage { resource, share, detail, remedy })| {
            let found = format!("{:.0} %: {detail}", 100.0 * share);
            Finding::judged(CAPACITY_SHARE.judge(share), resource, node, found, remedy)
        });
    findings.chain(unknown).chain(first).collect()
}

/// The growth of a number per second; `None` if the node restarted between the readings.
fn rate(before: &Capacity, now: &Capacity, number: fn(&Capacity) -> f64) -> Option<f64> {
    let seconds = (now.uptime_ms - before.uptime_ms) / 1_000.0;
    (seconds > 0.0).then(|| (number(now) - number(before)) / seconds)
}

fn writes(before: &Capacity, now: &Capacity) -> Result<ResourceUsage, UnknownUsage> {
    let busy = rate(before, now, |it| it.busy_ms / 1_000.0);
    let rates = busy.zip(rate(before, now, |it| it.applied_index as f64));
    let (busy, writes) = rates.ok_or(UnknownUsage {
        resource: "writes",
        reason: "the node restarted during the observation",
        remedy: "run this command again",
    })?;
    let share = busy.clamp(0.001, 1.0);
    let detail = if writes < WRITES_PER_SECOND_MIN {
        format!("{writes:.0} a second, too few to estimate the limit")
    } else {
        format!("{writes:.0} a second; the event loop has time for about {:.0}", writes / share)
    };
    let remedy = "spread clients over all members, limit the busiest with mainstay protection, or \
                  use faster processors; see docs/runbook/slow-disk.md";
    Ok(ResourceUsage { resource: "writes", share, detail, remedy })
}

/// A node that installs a snapshot holds twice what its store has in memory, which is at most the
/// size of the store and that of the process.
fn memory(now: &Capacity) -> Result<ResourceUsage, UnknownUsage> {
    let (used, limit) = now.memory_bytes.zip(now.memory_bytes_max).ok_or(UnknownUsage {
        resource: "memory",
        reason: "the node reads its memory use and limit from /proc, which its system lacks",
        remedy: "watch the memory of the process with the tools of that system",
    })?;
    let (used, limit) = (used as f64, limit.max(1) as f64);
    let peak = used + used.min(now.store_bytes as f64);
    let detail =
        format!("{} now and {} while catching up, of {}", size(used), size(peak), size(limit));
    let remedy = "give the node more memory, or delete keys and compact";
    Ok(ResourceUsage { resource: "memory", share: peak / limit, detail, remedy })
}

fn quota(before: &Capacity, now: &Capacity) -> ResourceUsage {
    let (used, limit) = (now.store_bytes as f64, now.quota_bytes.max(1) as f64);
    let mut detail = format!("{} of {}", size(used), size(limit));
    let growth = rate(before, now, |it| it.store_bytes as f64);
    if let Some(growth) = growth.filter(|growth| *growth > 0.0 && used < limit) {
        detail += &format!("; full in {} without compaction", period((limit - used) / growth));
    }
    let remedy = "delete keys and compact, or raise quota_bytes; see docs/runbook/full-disk.md";
    ResourceUsage { resource: "quota", share: used / limit, detail, remedy }
}

/// Beside what it holds now, the disk needs room for the next snapshot and the longest log.
fn disk(now: &Capacity) -> Result<ResourceUsage, UnknownUsage> {
    let free = now.disk_free_bytes.ok_or(UnknownUsage {
        resource: "disk",
        reason: "the node could not read the free space of its disk",
        remedy: "run mainstay doctor, and check the disk on that machine",
    })?;
    let (store, free) = (now.store_bytes as f64, free.max(1) as f64);
    let needed = store + (LOG_BYTES_KEPT.max(2.0 * store) - now.log_bytes as f64).max(0.0);
    let detail = format!("log and snapshots may grow by {}, of {} free", size(needed), size(free));
    let remedy = "make room on its disk; see docs/runbook/full-disk.md";
    Ok(ResourceUsage { resource: "disk", share: needed / free, detail, remedy })
}

fn connections(now: &Capacity) -> ResourceUsage {
    ResourceUsage {
        resource: "connections",
        share: now.connections as f64 / now.connections_max.max(1) as f64,
        detail: format!("{} of {}", now.connections, now.connections_max),
        remedy: "have clients share connections, or raise the node's limit of open files",
    }
}

fn size(bytes: f64) -> String {
    match bytes / MIB {
        mib @ ..1024.0 => format!("{mib:.0} MiB"),
        mib => format!("{:.1} GiB", mib / 1024.0),
    }
}

fn period(seconds: f64) -> String {
    match seconds / 3_600.0 {
        hours @ ..2.0 => format!("{:.0} min", hours * 60.0),
        hours @ ..48.0 => format!("{hours:.0} h"),
        hours => format!("{:.0} days", hours / 24.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn before() -> Capacity {
        Capacity {
            uptime_ms: 1_000.0,
            memory_bytes: Some(300 << 20),
            memory_bytes_max: Some(4 << 30),
            store_bytes: 100 << 20,
            quota_bytes: 1 << 30,
            log_bytes: 56 << 20,
            disk_free_bytes: Some(10 << 30),
            connections: 50,
            connections_max: 1_000,
            ..Capacity::default()
        }
    }

    fn lines(now: Capacity) -> Vec<String> {
        let findings = judge(&[("n1".to_owned(), (before(), now))]).into_iter();
        findings.map(|it| format!("{} {} {}", it.verdict.as_str(), it.check, it.found)).collect()
    }

    #[test]
    fn two_readings_give_the_distance_from_each_limit() {
        let now = Capacity {
            uptime_ms: 3_000.0,
            busy_ms: 500.0,
            applied_index: 4_000,
            store_bytes: 102 << 20,
            ..before()
        };
        let expected = [
            "ok writes 25 %: 2000 a second; the event loop has time for about 8000",
            "ok memory 10 %: 300 MiB now and 402 MiB while catching up, of 4.0 GiB",
            "ok quota 10 %: 102 MiB of 1.0 GiB; full in 15 min without compaction",
            "ok disk 3 %: log and snapshots may grow by 302 MiB, of 10.0 GiB free",
            "ok connections 5 %: 50 of 1000",
            "ok first writes: the nearest limit, at 25 %",
        ];
        assert_eq!(lines(now), expected);
    }

    #[test]
    fn near_limits_warn_or_fail_and_unknown_values_are_named() {
        let now = Capacity {
            uptime_ms: 5.0,
            memory_bytes_max: None,
            disk_free_bytes: Some(200 << 20),
            connections: 800,
            ..before()
        };
        let expected = [
            "ok quota 10 %: 100 MiB of 1.0 GiB",
            "fail disk 150 %: log and snapshots may grow by 300 MiB, of 200 MiB free",
            "warn connections 80 %: 800 of 1000",
            "warn writes unknown: the node restarted during the observation",
            "warn memory unknown: the node reads its memory use and limit from /proc, which its \
             system lacks",
            "ok first disk: the nearest known limit, at 150 %",
        ];
        assert_eq!(lines(now), expected);
    }
}
