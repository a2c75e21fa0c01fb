//! More load than the cluster can take, too little memory, and dependencies that fail together.
//!
//! The usual clients run beside the open-loop clients, so all rules for them hold under these
//! conditions, too.
//!
//! The size of the store stands for the memory of a simulated node. `scripts/bench.sh overload` overloads
//! real processes.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload, five_nodes, three_nodes};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    simulated::bucket::BucketFaults,
    workload::{
        AdminOp,
        open_loop::{OpenLoopClient, OpenLoopOp, OpenLoopStats},
    },
};

pub(super) const STACK_UNDER_LOAD: Scenario = Scenario {
    name: "protective-stack-under-load",
    summary: "a client offers three times the capacity and keeps a lease, while one of five nodes fails",
    spec: distant,
    workload: default_workload,
    script: stack_under_load,
};

pub(super) const FAILING_DEPENDENCIES: Scenario = Scenario {
    name: "failing-dependencies",
    summary: "the object store and both endpoints of a client fail one after the other",
    spec: archived,
    workload: default_workload,
    script: failing_dependencies,
};

pub(super) const MEMORY_EXHAUSTION: Scenario = Scenario {
    name: "memory-exhaustion",
    summary: "writes fill the memory of the nodes; scans are shed first, and a compaction helps",
    spec: filling_memory,
    workload: default_workload,
    script: memory_exhaustion,
};

pub(super) const RETURNING_CLIENTS: Scenario = Scenario {
    name: "returning-clients",
    summary: "ten thousand clients connect within a second after all nodes lost power",
    spec: three_nodes,
    workload: default_workload,
    script: returning_clients,
};

/// Simulated work takes no time, so a node's capacity is determined by a low concurrency limit and
/// a constant commit latency.
fn distant(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { link_ms_min: 8, link_ms_max: 8, ..five_nodes(rng) }
}

fn filling_memory(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { fills_memory: true, ..three_nodes(rng) }
}

fn archived(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { is_archived: true, ..five_nodes(rng) }
}

fn stack_under_load(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.protect("concurrency", "12");
    driver.protect("client_concurrency", "6");
    driver.begin()?;
    driver.run_ms(2_000);
    let leadership = driver.leadership()?;
    let failing = driver.other_node(leadership.leader);
    let loaded = [driver.other_node(failing)];
    // Measures the capacity with a backlog that outlasts the measurement and never times out.
    let backlog = OpenLoopClient {
        calls: 900,
        timeout_ms: 30_000,
        ..OpenLoopClient::writing(&loaded, 0, 1_000)
    };
    let began_ms = now_ms(driver);
    let served = run(driver, backlog)?.served(began_ms + 500..began_ms + 2_500);
    let capacity = served / 2;
    let began_ms = now_ms(driver);
    let flood = driver.start_open_loop(OpenLoopClient {
        keeps_lease: true,
        ..OpenLoopClient::writing(&loaded, 3 * capacity, 7_000)
    });
    driver.run_ms(2_000);
    driver.kill_process(failing);
    driver.run_ms(3_000);
    driver.restart(failing);
    await_end(driver, &flood)?;
    require_lease(driver, &flood);
    let goodput = flood.served(began_ms + 1_000..began_ms + 7_000) / 6;
    driver.note(format!("capacity {capacity}/s, goodput {goodput}/s"));
    driver.require(capacity > 0 && goodput * 100 >= capacity * 90, Rule::Goodput, || {
        format!("{goodput} writes a second under overload, {capacity} before")
    });
    let afterwards = run(driver, OpenLoopClient::writing(&loaded, capacity * 95 / 100, 2_000))?;
    require_all_served(driver, &afterwards, Rule::Goodput);
    driver.require_same_leader(leadership, "a node was overloaded");
    Ok(())
}

fn failing_dependencies(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    const OUTAGE_SECONDS: u32 = 5;
    const PER_SECOND: u32 = 50;
    driver.begin()?;
    driver.run_ms(1_000);
    let leader = driver.wait_for_leader()?;
    let (dead, cut_off) = ((leader + 1) % 5, (leader + 2) % 5);
    let reads = OpenLoopClient::writing(&[dead, cut_off], PER_SECOND.into(), 9_000);
    let calls = reads.calls;
    let load =
        driver.start_open_loop(OpenLoopClient { op: OpenLoopOp::Scan, timeout_ms: 600, ..reads });
    driver.bucket().set(BucketFaults { is_down: true, ..BucketFaults::default() });
    driver.run_ms(500);
    // The partitioned node still responds with errors, so the client keeps trying other nodes.
    let cut = driver.inject(Fault::Partition, &[cut_off]);
    driver.run_ms(500);
    driver.kill_process(dead);
    // A dead host is silent, so the third failure is the timeout (300 ms) of the third attempt. That
    // comes later if the kill broke a call, and the client tried the other node first.
    let at_kill = load.dialled(dead);
    driver.wait("third attempt at the dead node", 2_000, |_| load.dialled(dead) >= at_kill + 3)?;
    driver.run_ms(310);
    let before = load.dialled(dead);
    driver.run_ms(u64::from(OUTAGE_SECONDS) * 1_000);
    let dialled = load.dialled(dead) - before;
    driver.restart(dead);
    let restarted_ms = now_ms(driver);
    await_end(driver, &load)?;
    let retries: u32 =
        load.lock().failed.iter().map(|(_at, error)| error.attempts.saturating_sub(1)).sum();
    let served = load.lock().served_ms.iter().find_map(|at| at.checked_sub(restarted_ms));
    driver.note(format!(
        "{dialled} attempts at the dead node, {retries} retries, served after {served:?} ms"
    ));
    // The retry budget: a reserve of 50, ten per second, and one for every five calls.
    driver.require(retries <= 50 + 10 * 10 + calls / 5, Rule::RetriesBounded, || {
        format!("{calls} calls in ten seconds were retried {retries} times")
    });
    driver.require(dialled <= 2 * OUTAGE_SECONDS as usize, Rule::CascadeEnds, || {
        format!("{dialled} attempts at a dead node in the {OUTAGE_SECONDS} s after three failures")
    });
    driver.require(served.is_some_and(|ms| ms <= 1_100), Rule::CascadeEnds, || {
        format!("the first call succeeded {served:?} ms after the restart of the node")
    });
    driver.end(cut);
    driver.bucket().set(BucketFaults::default());
    driver.wait_for_writes(5)
}

fn memory_exhaustion(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    const LIMIT: usize = 1 << 20;
    const VALUE: usize = 8 * 1024;
    driver.protect("memory_bytes", &LIMIT.to_string());
    let leader = driver.begin()?;
    let steady =
        OpenLoopClient { timeout_ms: 200, ..OpenLoopClient::writing(&[leader], 40, 8_000) };
    let scans = driver.start_open_loop(OpenLoopClient { op: OpenLoopOp::Scan, ..steady.clone() });
    let puts =
        run(driver, OpenLoopClient { op: OpenLoopOp::Put(VALUE), keeps_lease: true, ..steady })?;
    require_lease(driver, &puts);
    let stored = puts.lock().served_ms.len() * VALUE;
    driver.require((LIMIT * 3 / 4..LIMIT).contains(&stored), Rule::MemoryBounded, || {
        format!("nodes with {LIMIT} bytes of memory took {stored} bytes")
    });
    let [last_scan, last_put] = [scans, puts].map(|stats| stats.lock().served_ms.last().copied());
    driver.require(last_scan.is_some() && last_scan < last_put, Rule::MemoryBounded, || {
        format!("the last scan was served at {last_scan:?} ms, the last put at {last_put:?} ms")
    });
    let compaction = driver.send(AdminOp::Compact { through: leader });
    driver.wait_for_admin_op(compaction)?;
    driver.run_ms(1_000);
    let again = run(
        driver,
        OpenLoopClient { op: OpenLoopOp::Scan, ..OpenLoopClient::writing(&[leader], 20, 500) },
    )?;
    require_all_served(driver, &again, Rule::MemoryBounded);
    Ok(())
}

fn returning_clients(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.cut_all_power();
    driver.run_ms(500);
    driver.heal();
    let load = |host: u32| {
        let nodes = [host % 3, (host + 1) % 3, (host + 2) % 3];
        OpenLoopClient {
            op: OpenLoopOp::Reconnect,
            timeout_ms: 5_000,
            ..OpenLoopClient::writing(&nodes, 1_000, 1_000)
        }
    };
    let loads: Vec<_> = (0..10).map(|host| driver.start_open_loop(load(host))).collect();
    driver.wait_for_writes(1)?;
    let leadership = driver.leadership()?;
    for load in &loads {
        await_end(driver, load)?;
        require_all_served(driver, load, Rule::Goodput);
    }
    driver.require_same_leader(leadership, "all clients returned");
    Ok(())
}

fn run(driver: &mut ScenarioDriver, load: OpenLoopClient) -> Result<OpenLoopStats, WaitTimeout> {
    let stats = driver.start_open_loop(load);
    await_end(driver, &stats).map(|()| stats)
}

fn await_end(driver: &mut ScenarioDriver, load: &OpenLoopStats) -> Result<(), WaitTimeout> {
    driver.wait("end of the open-loop load", 60_000, |_driver| load.lock().is_done)
}

fn require_lease(driver: &ScenarioDriver, load: &OpenLoopStats) {
    driver.require(!load.lock().lost_lease, Rule::UrgentPasses, || {
        "a program lost its lease while its writes were refused".to_owned()
    });
}

fn require_all_served(driver: &ScenarioDriver, load: &OpenLoopStats, rule: Rule) {
    let failed = &load.lock().failed;
    driver.require(failed.is_empty(), rule, || {
        format!(
            "{} calls failed, the first at {} ms: {}",
            failed.len(),
            failed[0].0,
            failed[0].1.failure
        )
    });
}

fn now_ms(driver: &ScenarioDriver) -> u64 {
    driver.now_us() / 1_000
}
