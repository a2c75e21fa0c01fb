//! More load than the cluster can take, too little memory, and dependencies that fail together.
//!
//! The usual clients run beside the crowds, so all rules for them hold under these conditions, too.

use super::{Scenario, five_nodes, three_nodes, usual};
use crate::{
    checkers::Rule,
    cluster::Shape,
    driver::{Story, Stuck},
    rng::Dice,
    simulated::bucket::BucketHardship,
    workload::{
        Errand,
        open_loop::{Crowd, Deed, Tally},
    },
};

pub(super) const STACK_UNDER_LOAD: Scenario = Scenario {
    name: "protective-stack-under-load",
    summary: "a client offers three times the capacity and keeps a lease, while one of five nodes fails",
    shape: distant,
    workload: usual,
    story: stack_under_load,
};

pub(super) const FAILING_DEPENDENCIES: Scenario = Scenario {
    name: "failing-dependencies",
    summary: "the object store and both endpoints of a client fail one after the other",
    shape: archived,
    workload: usual,
    story: failing_dependencies,
};

pub(super) const MEMORY_EXHAUSTION: Scenario = Scenario {
    name: "memory-exhaustion",
    summary: "writes fill the memory of the nodes; scans are shed first, and a compaction helps",
    shape: three_nodes,
    workload: usual,
    story: memory_exhaustion,
};

pub(super) const RETURNING_CLIENTS: Scenario = Scenario {
    name: "returning-clients",
    summary: "ten thousand clients connect within a second after all nodes lost power",
    shape: three_nodes,
    workload: usual,
    story: returning_clients,
};

/// Simulated work takes no time, so a node's capacity is determined by a low concurrency limit and
/// a constant commit latency.
fn distant(dice: &mut Dice) -> Shape {
    Shape { link_ms_min: 8, link_ms_max: 8, ..five_nodes(dice) }
}

fn archived(dice: &mut Dice) -> Shape {
    Shape { is_archived: true, ..five_nodes(dice) }
}

fn stack_under_load(story: &mut Story) -> Result<(), Stuck> {
    story.protect("concurrency", "12");
    story.protect("client_concurrency", "6");
    story.begin()?;
    story.run_ms(2_000);
    let title = story.title()?;
    let failing = story.another(title.leader);
    let loaded = [story.another(failing)];
    // Measures the capacity with a backlog that outlasts the measurement and never times out.
    let backlog = Crowd { calls: 900, timeout_ms: 30_000, ..Crowd::writing(&loaded, 0, 1_000) };
    let began_ms = now_ms(story);
    let served = run(story, backlog)?.served(began_ms + 500..began_ms + 2_500);
    let capacity = served / 2;
    let began_ms = now_ms(story);
    let flood =
        story.gather(Crowd { keeps_lease: true, ..Crowd::writing(&loaded, 3 * capacity, 7_000) });
    story.run_ms(2_000);
    story.kill_process(failing);
    story.run_ms(3_000);
    story.restart(failing);
    await_end(story, &flood)?;
    demand_lease(story, &flood);
    let goodput = flood.served(began_ms + 1_000..began_ms + 7_000) / 6;
    story.note(format!("capacity {capacity}/s, goodput {goodput}/s"));
    story.demand(capacity > 0 && goodput * 100 >= capacity * 90, Rule::Goodput, || {
        format!("{goodput} writes a second under overload, {capacity} before")
    });
    let afterwards = run(story, Crowd::writing(&loaded, capacity * 95 / 100, 2_000))?;
    demand_all_served(story, &afterwards, Rule::Goodput);
    story.demand_same_title(title, "a node was overloaded");
    Ok(())
}

fn failing_dependencies(story: &mut Story) -> Result<(), Stuck> {
    const OUTAGE_SECONDS: u32 = 5;
    const PER_SECOND: u32 = 50;
    story.begin()?;
    story.run_ms(1_000);
    let leader = story.wait_for_leader()?;
    let (dead, cut_off) = ((leader + 1) % 5, (leader + 2) % 5);
    let reads = Crowd::writing(&[dead, cut_off], PER_SECOND.into(), 9_000);
    let calls = reads.calls;
    let crowd = story.gather(Crowd { deed: Deed::Scan, timeout_ms: 600, ..reads });
    story.bucket().set(BucketHardship { is_away: true, ..BucketHardship::default() });
    story.run_ms(500);
    // The partitioned node still answers with errors, so the client keeps trying other nodes.
    let cut = story.partition(&[cut_off]);
    story.run_ms(500);
    story.kill_process(dead);
    // A dead host is silent, so the third failure is the timeout (300 ms) of the third call.
    story.run_ms(400);
    let before = crowd.dialled(dead);
    story.run_ms(u64::from(OUTAGE_SECONDS) * 1_000);
    let dialled = crowd.dialled(dead) - before;
    story.restart(dead);
    let restarted_ms = now_ms(story);
    await_end(story, &crowd)?;
    let retries: u32 =
        crowd.lock().failed.iter().map(|(_at, error)| error.attempts.saturating_sub(1)).sum();
    let served = crowd.lock().served_ms.iter().find_map(|at| at.checked_sub(restarted_ms));
    story.note(format!(
        "{dialled} attempts at the dead node, {retries} retries, served after {served:?} ms"
    ));
    // The retry budget: a reserve of 50, ten per second, and one for every five calls.
    story.demand(retries <= 50 + 10 * 10 + calls / 5, Rule::RetriesBounded, || {
        format!("{calls} calls in ten seconds were retried {retries} times")
    });
    story.demand(dialled <= 2 * OUTAGE_SECONDS as usize, Rule::CascadeEnds, || {
        format!("{dialled} attempts at a dead node in the {OUTAGE_SECONDS} s after three failures")
    });
    story.demand(served.is_some_and(|ms| ms <= 1_100), Rule::CascadeEnds, || {
        format!("the first call succeeded {served:?} ms after the restart of the node")
    });
    story.end(cut);
    story.bucket().set(BucketHardship::default());
    story.wait_for_writes(5)
}

fn memory_exhaustion(story: &mut Story) -> Result<(), Stuck> {
    const LIMIT: usize = 1 << 20;
    const VALUE: usize = 8 * 1024;
    story.protect("memory_bytes", &LIMIT.to_string());
    let leader = story.begin()?;
    let steady = Crowd { timeout_ms: 200, ..Crowd::writing(&[leader], 40, 8_000) };
    let scans = story.gather(Crowd { deed: Deed::Scan, ..steady.clone() });
    let puts = run(story, Crowd { deed: Deed::Put(VALUE), keeps_lease: true, ..steady })?;
    demand_lease(story, &puts);
    let stored = puts.lock().served_ms.len() * VALUE;
    story.demand((LIMIT * 3 / 4..LIMIT).contains(&stored), Rule::MemoryBounded, || {
        format!("nodes with {LIMIT} bytes of memory took {stored} bytes")
    });
    let [last_scan, last_put] = [scans, puts].map(|tally| tally.lock().served_ms.last().copied());
    story.demand(last_scan.is_some() && last_scan < last_put, Rule::MemoryBounded, || {
        format!("the last scan was served at {last_scan:?} ms, the last put at {last_put:?} ms")
    });
    let compaction = story.send(Errand::Compact { through: leader });
    story.wait_for_errand(compaction)?;
    story.run_ms(1_000);
    let again = run(story, Crowd { deed: Deed::Scan, ..Crowd::writing(&[leader], 20, 500) })?;
    demand_all_served(story, &again, Rule::MemoryBounded);
    Ok(())
}

fn returning_clients(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    story.cut_all_power();
    story.run_ms(500);
    story.heal();
    let crowd = |host: u32| {
        let nodes = [host % 3, (host + 1) % 3, (host + 2) % 3];
        Crowd { deed: Deed::Return, timeout_ms: 5_000, ..Crowd::writing(&nodes, 1_000, 1_000) }
    };
    let crowds: Vec<_> = (0..10).map(|host| story.gather(crowd(host))).collect();
    story.wait_for_writes(1)?;
    let title = story.title()?;
    for crowd in &crowds {
        await_end(story, crowd)?;
        demand_all_served(story, crowd, Rule::Goodput);
    }
    story.demand_same_title(title, "all clients returned");
    Ok(())
}

fn run(story: &mut Story, crowd: Crowd) -> Result<Tally, Stuck> {
    let tally = story.gather(crowd);
    await_end(story, &tally).map(|()| tally)
}

fn await_end(story: &mut Story, crowd: &Tally) -> Result<(), Stuck> {
    story.wait("end of a crowd's calls", 60_000, |_story| crowd.lock().is_done)
}

fn demand_lease(story: &Story, crowd: &Tally) {
    story.demand(!crowd.lock().lost_lease, Rule::UrgentPasses, || {
        "a program lost its lease while its writes were refused".to_owned()
    });
}

fn demand_all_served(story: &Story, crowd: &Tally, rule: Rule) {
    let failed = &crowd.lock().failed;
    story.demand(failed.is_empty(), rule, || {
        format!(
            "{} calls failed, the first at {} ms: {}",
            failed.len(),
            failed[0].0,
            failed[0].1.failure
        )
    });
}

fn now_ms(story: &Story) -> u64 {
    story.now_us() / 1_000
}
