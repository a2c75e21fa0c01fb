//! What clients see when the disk is full or fails.

use std::{
    assert_matches, fs, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mainstay_node::ExitReason;
use mainstay_world::{Disk, DiskCall, DiskInterposer, DiskIntervention, InterposedDisk};

use crate::harness::{Node, in_fast_time, with_node_on};

/// The faults that are currently injected into the disk.
#[derive(Debug, Default)]
pub(crate) struct Trouble {
    full: AtomicBool,
    failing: AtomicBool,
}

/// Injects the faults into the operations of a disk.
struct InFront(Arc<Trouble>);

impl DiskInterposer for InFront {
    fn intervene(&self, call: DiskCall) -> DiskIntervention {
        let failing = self.0.failing.load(Ordering::Relaxed);
        let full = self.0.full.load(Ordering::Relaxed);
        match call {
            DiskCall::Write | DiskCall::SyncData if failing => {
                DiskIntervention::Fail(io::Error::other("the disk is broken"))
            }
            DiskCall::Write | DiskCall::FreeBytes if full => {
                DiskIntervention::Fail(io::ErrorKind::StorageFull.into())
            }
            _ => DiskIntervention::Pass,
        }
    }
}

fn troubled(trouble: &Arc<Trouble>) -> impl Fn(Arc<dyn Disk>) -> Arc<dyn Disk> {
    let trouble = Arc::clone(trouble);
    move |disk| Arc::new(InterposedDisk::new(disk, InFront(Arc::clone(&trouble))))
}

#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers_by_itself() {
    let trouble = Arc::new(Trouble::default());
    with_node_on(troubled(&trouble), async |node: Node| {
        node.put("/v1/kv/a", "1").await;
        trouble.full.store(true, Ordering::Relaxed);
        node.until("writes are refused", async |node| {
            let refused =
                node.send("PUT", "/v1/kv/a", &[("mainstay-timeout-ms", "300")], "2").await;
            refused.status == 503 && refused.json()["reason"] == "disk_reserve"
        })
        .await;
        let refused = node.put("/v1/kv/a", "3").await;
        assert_eq!(refused.code(), "read_only");
        assert_eq!(refused.json()["took_effect"], "no");
        assert!(refused.json()["detail"].as_str().is_some_and(|d| d.contains("the data is safe")));
        assert_eq!(node.get("/v1/kv/a?consistency=stale").await.status, 200);
        let health = node.get("/health").await;
        assert_eq!((health.status.as_u16(), &health.json()["status"]), (200, &"degraded".into()));
        assert_eq!(health.json()["health"], "false");

        trouble.full.store(false, Ordering::Relaxed);
        node.until("writes go on", async |node| node.put("/v1/kv/a", "4").await.status == 200)
            .await;
        assert_eq!(node.get("/v1/kv/a").await.body, "4");
        node
    });
}

#[test]
fn a_node_whose_disk_failed_serves_from_memory_and_asks_to_be_started_again() {
    let trouble = Arc::new(Trouble::default());
    let reason = with_node_on(troubled(&trouble), async |node: Node| {
        node.put("/v1/kv/a", "1").await;
        trouble.failing.store(true, Ordering::Relaxed);
        let unknown = node.send("PUT", "/v1/kv/a", &[("mainstay-timeout-ms", "500")], "2").await;
        assert!([503, 504].contains(&unknown.status.as_u16()), "{:?}", unknown.body);
        node.until("the failure is known", async |node| {
            let refused = node.put("/v1/kv/b", "1").await;
            refused.status == 503 && refused.json()["reason"] == "storage_failed"
        })
        .await;
        let stale = node.get("/v1/kv/a?consistency=stale").await;
        assert_eq!(stale.status, 200);
        assert_ne!(stale.header("mainstay-staleness-ms"), "");
        assert_eq!(node.get("/livez").await.status, 200);
        let ready = node.get("/readyz").await;
        assert_eq!(ready.status, 503);
        assert!(String::from_utf8_lossy(&ready.body).contains("[-]storage failed"), "{ready:?}");
        let health = node.get("/health").await.json();
        assert_eq!((&health["status"], &health["health"]), (&"degraded".into(), &"false".into()));
        node
    });
    assert_matches!(reason, ExitReason::StorageFailed { .. });
    assert_eq!(reason.exit_code(), 74);
}

#[test]
fn root_can_save_the_only_copy_after_the_node_has_stopped_serving_stale_reads() {
    let trouble = Arc::new(Trouble::default());
    with_node_on(troubled(&trouble), async |node: Node| {
        node.put("/v1/kv/a", "1").await;
        node.put("/v1/auth/users/root", r#"{"password":"x"}"#).await;
        node.put("/v1/auth/users/root/roles/root", "").await;
        assert_eq!(node.post("/v1/auth/enable", "").await.status, 200);
        // `root:x` in base64.
        let root = [("authorization", "Basic cm9vdDp4"), ("mainstay-timeout-ms", "500")];
        let has_fact = async |node: &Node, fact: &str| {
            let report = node.send("GET", "/v1/node/report", &root[..1], "").await;
            report.json()["facts"].to_string().contains(fact)
        };
        trouble.failing.store(true, Ordering::Relaxed);
        node.until("a write has reached the failing disk", async |node| {
            node.send("PUT", "/v1/kv/a", &root, "2").await;
            has_fact(node, "storage_failed").await
        })
        .await;
        fs::remove_dir_all(node.directory.path()).expect("is removed");
        node.until("the node knows that it has the only copy", async |node| {
            has_fact(node, "only_copy").await
        })
        .await;

        in_fast_time(mainstay_world::sleep(Duration::from_mins(3))).await;
        node.until("the node no longer trusts its permissions", async |node| {
            let read = node.send("GET", "/v1/kv/a?consistency=stale", &root[..1], "").await;
            read.status == 503 && read.code() == "cut_off"
        })
        .await;
        let saved = node.send("GET", "/v1/snapshot?consistency=stale", &root[..1], "").await;
        assert_eq!(saved.status, 200, "{:?}", saved.body);
        assert_eq!(node.get("/v1/snapshot?consistency=stale").await.status, 401);
        node
    });
}
