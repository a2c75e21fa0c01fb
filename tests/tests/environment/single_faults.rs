//! After any single fault, every healthy node must accept writes within two seconds, measured at
//! each node, and leases that are renewed through it must not end.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use mainstay_tests::{
    BackgroundWriter, Client, Cluster, Signal, SmallDisk, or_skip, outage, until,
};
use tokio::task::JoinHandle;

use crate::PROGRAM;

/// The maximum time for which a healthy node may refuse writes.
const OUTAGE_MAX: Duration = Duration::from_secs(2);

/// The number of logical clients, so that some writes are in progress when the fault begins.
const LOAD: usize = 12;

/// The number of acknowledged writes before the fault.
const SOME: usize = 200;

/// The time to live of the leases: longer than an election, but short enough to detect a node that
/// refuses renewals for some seconds.
const LEASE_TTL_MS: u64 = 3_000;

/// The interval of the renewals.
const RENEWAL: Duration = Duration::from_millis(200);

/// The number of renewals after the fault. They take longer than the lease's time to live.
const RENEWALS: usize = 20;

/// Space for one new node and its reserve, in MiB.
const DISK_MIB: u64 = 110;

/// A lease that is renewed through one node, even after errors.
struct RenewedLease {
    renewals: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl RenewedLease {
    async fn start(client: &Client) -> Self {
        let id = client.grant_lease(LEASE_TTL_MS).await;
        let renewals = Arc::<AtomicUsize>::default();
        let (client, counter) = (client.clone(), Arc::clone(&renewals));
        let task = tokio::spawn(async move {
            let mut pace = tokio::time::interval(RENEWAL);
            loop {
                pace.tick().await;
                let path = format!("/v1/leases/{id}/keep-alive");
                let renewal = client.request("POST", &path).timeout_ms(500);
                match renewal.within(Duration::from_millis(500)).send().await {
                    Ok(response) if response.status == 200 => {
                        counter.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok(response) => assert_ne!(response.status, 404, "{}", response.text()),
                    Err(_no_response) => {}
                }
            }
        });
        Self { renewals, task }
    }

    /// Waits until the lease has been renewed for longer than its time to live.
    async fn outlives_its_ttl(self) {
        let before = self.renewals.load(Ordering::Relaxed);
        until("a lease that lives on", async || {
            assert!(!self.task.is_finished(), "the lease ended although it was renewed");
            let more = self.renewals.load(Ordering::Relaxed) - before;
            if more >= RENEWALS { Ok(()) } else { Err(format!("{more} renewals")) }
        })
        .await;
        self.task.abort();
    }
}

/// Causes `fault` on node `faulty` under load, and checks all other nodes.
async fn assert_others_serve(cluster: &Cluster, faulty: usize, fault: impl FnOnce()) {
    let healthy = cluster.others(faulty);
    let healthy: Vec<_> = healthy.into_iter().map(|at| cluster[at].client().clone()).collect();
    let writer = BackgroundWriter::start(&cluster.clients(), "load", LOAD);
    let mut leases = Vec::new();
    for client in &healthy {
        leases.push(RenewedLease::start(client).await);
    }
    writer.acknowledges(SOME).await;
    fault();
    let lasted = outage(&healthy, Instant::now()).await;
    assert!(lasted < OUTAGE_MAX, "a healthy node took no writes for {lasted:?}");
    for lease in leases {
        lease.outlives_its_ttl().await;
    }
    let history = writer.stop().await;
    for client in &healthy {
        history.assert_kept_by(client).await;
    }
}

#[tokio::test]
#[ignore = "second tier: hostile environment"]
async fn a_killed_leader_keeps_no_survivor_from_taking_writes() {
    let cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    assert_others_serve(&cluster, leader, || cluster[leader].signal(Signal::Kill)).await;
}

#[tokio::test]
#[ignore = "second tier: hostile environment"]
async fn a_frozen_leader_with_open_connections_keeps_no_follower_from_taking_writes() {
    let cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    assert_others_serve(&cluster, leader, || cluster[leader].signal(Signal::Stop)).await;
}

#[tokio::test]
#[ignore = "second tier: hostile environment"]
async fn a_frozen_follower_disturbs_nobody() {
    let cluster = Cluster::three(PROGRAM).await;
    let leader = cluster.leader().await;
    let follower = cluster.others(leader)[0];
    assert_others_serve(&cluster, follower, || cluster[follower].signal(Signal::Stop)).await;
    assert_eq!(cluster.leader_of(&cluster.others(follower)).await, leader);
}

#[tokio::test]
#[ignore = "second tier: hostile environment"]
async fn a_leader_whose_disk_alone_is_full_hands_over_to_a_node_with_room() {
    let disks = [(); 3].map(|()| SmallDisk::mount(DISK_MIB));
    let Some(disks) = or_skip(disks.into_iter().collect::<Result<Vec<_>, _>>()) else { return };
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    for (at, disk) in disks.iter().enumerate() {
        cluster[at].plan.data_dir = disk.path().join("data");
    }
    cluster.start_all();
    cluster.serves().await;
    let leader = cluster.leader().await;
    assert_others_serve(&cluster, leader, || disks[leader].fill()).await;
    assert_ne!(cluster.leader().await, leader, "a node without room leads");
}
