//! What operators see when a background task of a node fails.

use std::{
    cell::OnceCell,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mainstay_node::RunError;
use mainstay_storage::PeerSecret;
use mainstay_world::{
    BugInjector, Buggify, Disk, DiskCall, DiskInterposer, DiskIntervention, InterposedDisk,
    NodeEvent, RealNet, TaskFailure, spawn_critical, spawn_restarted,
};
use tokio::sync::mpsc;

use crate::harness::{Node, with_node};

#[test]
fn a_task_that_panics_or_returns_shows_in_health_and_metrics_and_is_restarted() {
    with_node(async |node| {
        assert_eq!(node.get("/health").await.json()["status"], "healthy");
        for (name, panics, how) in [("one", true, "panicked"), ("two", false, "ended unexpectedly")]
        {
            let (restarted, mut restarts) = mpsc::unbounded_channel();
            let mut is_first = true;
            let start = move || {
                let (fails, restarted) = (std::mem::take(&mut is_first), restarted.clone());
                async move {
                    assert!(!(fails && panics), "a secret");
                    if !fails {
                        restarted.send(()).expect("the test listens");
                        pending().await
                    }
                }
            };
            node.scope.clone().run(async { drop(spawn_restarted(name, start)) }).await;
            restarts.recv().await.expect("it is restarted");

            let health = node.get("/health").await.json();
            assert_eq!([&health["status"], &health["health"]], ["degraded", "true"]);
            let reason = health["reason"].as_str().expect("is text");
            assert!(
                reason.contains(&format!("the task {name} {how} and is restarted")),
                "{reason}"
            );
            assert!(!health.to_string().contains("a secret"), "{health}");
            let page = String::from_utf8_lossy(&node.get("/metrics").await.body).into_owned();
            for metric in ["mainstay_task_failing", "mainstay_task_failures_total"] {
                assert!(page.contains(&format!("{metric}{{task=\"{name}\"}} 1")), "{page}");
                assert!(page.contains(&format!("{metric}{{task=\"alerts\"}} 0")), "{page}");
            }
        }
        assert_eq!(node.get("/readyz/tasks").await.status, 503);
        assert_eq!(node.get("/readyz").await.status, 200);
        assert_eq!(node.put("/v1/kv/a", "1").await.status, 200);
        node
    });
}

/// Once it is armed, panics in the task that syncs a file or that applies an entry.
#[derive(Debug, Clone, Default)]
struct Bug(Arc<AtomicBool>);

impl Bug {
    fn arm(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn strike_if(&self, is_here: bool) {
        assert!(!(is_here && self.0.load(Ordering::Relaxed)), "on purpose");
    }
}

impl DiskInterposer for Bug {
    fn intervene(&self, call: DiskCall) -> DiskIntervention {
        self.strike_if(call == DiskCall::SyncData);
        DiskIntervention::Pass
    }
}

impl BugInjector for Bug {
    fn note(&self, event: NodeEvent) {
        self.strike_if(matches!(event, NodeEvent::Worked { .. }));
    }
}

/// Writes to a node that is about to fail, and waits until it ends by itself.
async fn failure_of(mut node: Node) -> TaskFailure {
    let _any_response = node.open("PUT", "/v1/kv/a", &[], "1".into()).await;
    let error = node.ended().await.expect_err("it has failed");
    assert!(error.to_string().contains("so the node has ended"), "{error}");
    let RunError::Task(failure) = error else { panic!("{error}") };
    failure
}

#[tokio::test]
async fn a_panic_in_the_storage_ends_the_node() {
    let (bug, real_disk) = (Bug::default(), OnceCell::new());
    let wrap = |disk| {
        real_disk.get_or_init(|| Arc::clone(&disk));
        Arc::new(InterposedDisk::new(disk, bug.clone())) as Arc<dyn Disk>
    };
    let node = Node::start(&wrap, Arc::new(RealNet), Buggify::none()).await;
    // Until then another task syncs a file, too, and might be the one that panics.
    let disk = real_disk.get().expect("the node has a disk");
    node.until("the cluster's secret is in force", async |_node| {
        let Ok(Some(owner)) = PeerSecret::owner(disk).await else { return false };
        matches!(PeerSecret::load(disk, &owner).await, Ok(Some(secret)) if secret.in_force)
    })
    .await;
    bug.arm();
    let failure = failure_of(node).await;
    assert!(failure.panicked && failure.task.starts_with("log-"), "{failure}");
}

#[tokio::test]
async fn a_panic_in_a_task_of_openraft_ends_the_node() {
    let bug = Bug::default();
    let buggify = Buggify::with(Arc::new(bug.clone()));
    let node = Node::start(&|disk| disk, Arc::new(RealNet), buggify).await;
    bug.arm();
    assert_eq!(failure_of(node).await.to_string(), "the task raft panicked");
}

#[tokio::test]
async fn a_critical_task_that_returns_ends_the_node() {
    let node = Node::start(&|disk| disk, Arc::new(RealNet), Buggify::none()).await;
    node.scope.clone().run(async { spawn_critical("vital", async {}) }).await;
    assert_eq!(failure_of(node).await.to_string(), "the task vital ended unexpectedly");
}
