//! The measurements of a node's disk, store, connections and resources.

use std::time::Duration;

use mainstay_api::{
    Capacity, DiskReport, FormatReport, HeldUpFormat, LimitReport, NodeReport, PeerReport, Span,
    StoreReport,
};
use mainstay_consensus::{Cluster, OtherSiteFormat, Replica, Status};
use mainstay_kv::Store;
use mainstay_monitoring::{MemberNames, VERSION, milliseconds, process};
use mainstay_service::{AdmissionLoad, LimitCounts};
use mainstay_storage::Storage;

use crate::node::Node;

/// `free_bytes` is the free space on the disk.
pub(crate) fn of(node: &Node, free_bytes: Option<u64>) -> NodeReport {
    let Node { log, replica, cluster, .. } = node;
    let status = cluster.status();
    let names = MemberNames::of(&status);
    let (protocols, formats) = versions(replica, cluster, &names);
    let (space, keys) = replica.read(|store| (Store::space(store), store.key_count()));
    let counters = cluster.counters();
    let peer = |(id, round_trip): (&u64, &Duration)| {
        let versions = counters.peer_versions.get(id);
        PeerReport {
            id: *id,
            name: names.owned(*id),
            healthy: status.members.get(id).is_some_and(|member| member.healthy),
            round_trip_ms: milliseconds(*round_trip),
            failures: counters.peer_failures.get(id).copied().unwrap_or(0),
            protocol: versions.map(|versions| versions.protocol.into()),
            formats: versions.map(|versions| span(versions.formats)),
        }
    };
    NodeReport {
        id: status.node_id,
        name: names.owned(status.node_id),
        version: VERSION.to_owned(),
        protocols,
        formats,
        // Taken after everything that waits, because the client compares it with its own clock.
        wall_clock_ms: mainstay_world::wall_clock_ms(),
        uptime_ms: Some(mainstay_world::whole_ms(node.started.elapsed())),
        founder_in_cluster: cluster.link_problems().founder_in_cluster,
        disk: disk(&status, log.storage().as_ref(), free_bytes),
        store: StoreReport {
            bytes: space.bytes,
            quota_bytes: space.quota_bytes,
            keys,
            warning: space.warning,
            full: space.full,
        },
        peers: counters.peer_round_trips.iter().map(peer).collect(),
        certificates: (node.certificates)(),
    }
}

/// What the node uses of its resources.
pub(crate) fn capacity(node: &Node, disk_free_bytes: Option<u64>) -> Capacity {
    let (space, connections) = (node.replica.read(Store::space), (node.connections)());
    Capacity {
        uptime_ms: milliseconds(node.started.elapsed()),
        busy_ms: milliseconds(process::busy_time()),
        applied_index: node.cluster.status().applied_index,
        memory_bytes: process::resident_bytes(),
        memory_bytes_max: node.service.load().memory_bytes_max,
        store_bytes: space.bytes,
        quota_bytes: space.quota_bytes,
        log_bytes: node.log.storage().map_or(0, |storage| storage.log_bytes()),
        disk_free_bytes,
        connections: connections.open as u64,
        connections_max: connections.max as u64,
    }
}

/// The requests that have met each limit.
pub(crate) fn limits(load: &AdmissionLoad) -> Vec<LimitReport> {
    let report = |&LimitCounts { limit, refused, delayed, observed, .. }| LimitReport {
        name: String::from(limit),
        refused,
        delayed,
        observed,
    };
    load.limits.iter().map(report).collect()
}

/// The other site as what holds a format up.
fn other_site(format: OtherSiteFormat) -> String {
    match format {
        OtherSiteFormat::Unknown(why) => {
            format!("a possible standby, which cannot be checked ({why}),")
        }
        OtherSiteFormat::Unchecked | OtherSiteFormat::Absent => {
            "the check for a standby".to_owned()
        }
        OtherSiteFormat::Supports(_) => "the other site, which is not upgraded yet,".to_owned(),
    }
}

/// The supported versions of the peer protocol and the replicated format, and the format in force.
fn versions(replica: &Replica, cluster: &Cluster, names: &MemberNames) -> (Span, FormatReport) {
    let versions = cluster.versions();
    let (oldest, newest) = versions.formats;
    let held_up = cluster.held_up_format().map(|held| HeldUpFormat {
        newest: held.format,
        for_ms: milliseconds(held.since),
        by: held
            .by
            .iter()
            .map(|id| names.display_name(*id))
            .chain(held.other_site.map(other_site))
            .collect(),
    });
    let in_force = replica.read(|store| store.settings().format);
    (span(versions.protocols), FormatReport { oldest, newest, in_force, held_up })
}

fn span<N: Into<u64>>((oldest, newest): (N, N)) -> Span {
    Span { oldest: oldest.into(), newest: newest.into() }
}

/// The state of the disk; mostly zero before the node belongs to a cluster.
fn disk(status: &Status, storage: Option<&Storage>, free_bytes: Option<u64>) -> DiskReport {
    let syncs = storage.map(Storage::sync_stats);
    let oldest = storage.and_then(|storage| storage.progress().oldest_unfinished);
    DiskReport {
        syncs: syncs.as_ref().map_or(0, |syncs| syncs.count),
        sync_p99_ms: syncs.and_then(|syncs| syncs.recent_p99).map(milliseconds),
        oldest_sync_ms: milliseconds(oldest.unwrap_or(Duration::ZERO)),
        log_bytes: storage.map_or(0, Storage::log_bytes),
        free_bytes,
        reserve_in_use: status.disk_nearly_full,
    }
}
