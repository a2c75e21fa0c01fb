//! The metrics of the store, of its files, and of damage to either.

use mainstay_kv::Store;
use mainstay_repair::RepairPhase;
use mainstay_replica::damage::Damage;
use mainstay_storage::Storage;

use super::page::{Histogram, Page};
use crate::{
    node::Node,
    report::{integrity_status, measurements},
};

pub(super) fn write(node: &Node, page: &mut Page<'_>) {
    let (report, read) =
        (measurements::of(node, None), |count: fn(&Store) -> u64| node.replica.read(count));
    page.part(&report.formats);
    page.part(&report.store);
    page.parts(report.peers.iter().map(|peer| ([("To", peer.id.to_string())], peer)));
    let help = "The size of the store; unlike in etcd, it equals the total size";
    page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", help, report.store.bytes);
    let help = "The lowest readable revision";
    page.gauge("etcd_debugging_mvcc_compact_revision", help, read(Store::compact_revision));
    page.gauge("mainstay_leases", "The number of leases", read(Store::lease_count));
    page.gauge("mainstay_sessions", "The number of client sessions", read(Store::session_count));
    let help = "Idempotency keys that the cluster still remembers";
    page.gauge("mainstay_idempotency_keys", help, read(Store::idempotency_key_count));
    if let Some(storage) = node.log.storage() {
        page.part(&report.disk);
        log(node, &storage, page);
        values(node, &storage, page);
    }
    integrity(node, page);
}

fn log(node: &Node, storage: &Storage, page: &mut Page<'_>) {
    let stats = storage.sync_stats();
    // The buckets of the storage are cumulative, those of `Histogram` are not.
    let mut below = 0;
    let mut buckets = Vec::with_capacity(stats.buckets.len() + 1);
    for (bound, count) in &stats.buckets {
        buckets.push((bound.as_secs_f64(), count - below));
        below = *count;
    }
    buckets.push((f64::INFINITY, stats.count - below));
    let syncs = Histogram { sum: stats.sum.as_secs_f64(), buckets };
    let help = "The time to write to the Raft log and sync it";
    page.histograms(("etcd_disk_wal_fsync_duration_seconds", help), [([], syncs)]);
    let applies = Histogram::from(&node.cluster.counters().apply_times);
    let help = "The time to apply a batch of log entries to the store in memory";
    page.histograms(("etcd_disk_backend_commit_duration_seconds", help), [([], applies)]);
    page.counter("mainstay_log_written_bytes", "Bytes written to the log", stats.bytes_written);
}

fn values(node: &Node, storage: &Storage, page: &mut Page<'_>) {
    let (cached, cold) =
        node.replica.read(|store| (store.cached_value_bytes(), store.cold_value_bytes()));
    let (files, limit) = (storage.value_files().stats(), storage.value_options().cache_bytes);
    page.gauge(
        "mainstay_value_cache_bytes",
        "The size of the large values that are cached in memory",
        cached,
    );
    page.gauge(
        "mainstay_value_cache_bytes_max",
        "The configured size of the cache for large values",
        limit,
    );
    page.gauge(
        "mainstay_cold_value_bytes",
        "The size of the large values that are kept only on disk",
        cold,
    );
    page.gauge(
        "mainstay_value_file_bytes",
        "The size of the files that hold large values",
        files.bytes,
    );
    let reads = [("page_cache", files.cached_reads), ("disk", files.disk_reads)];
    let reads = reads.map(|(source, count)| ([("source", source.to_owned())], count));
    page.counters(
        (
            "mainstay_cold_reads",
            "Reads of large values from their files, by source: the page cache or the disk",
        ),
        reads,
    );
}

fn integrity(node: &Node, page: &mut Page<'_>) {
    let report = integrity_status::of(node);
    page.part(&report);
    page.parts(report.verified.iter().map(|pass| ([("part", pass.part.clone())], pass)));
    let damaged = Damage::KINDS.iter().map(|kind| {
        let is_damaged = report.damage.iter().any(|damage| damage.kind == *kind);
        ([("kind", (*kind).to_owned())], f64::from(is_damaged))
    });
    page.gauges(("mainstay_damaged", "Whether this node has unrepaired damage"), damaged);
    let now = node.repairs.status().phase;
    let phases =
        RepairPhase::ALL.map(|it| ([("phase", it.as_str().to_owned())], f64::from(it == now)));
    let help = "The phase of this node's repair: the series with the current phase is 1";
    page.gauges(("mainstay_repair_phase", help), phases);
    // They are counted in the local history, since a repair may restart the node.
    let events = node.repairs.event_count();
    page.counter(
        "mainstay_repair_events",
        "Steps that this node has taken to repair damaged data",
        events,
    );
}
