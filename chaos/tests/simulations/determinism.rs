//! Tests that a seed always produces the same run, in a new process as well as after other runs. If
//! this fails, the output of `chaos replay --trace` for both cases shows the first difference.

use crate::{WORKERS, clean_run, on_all_cores, plan};

/// Scenarios that cover all possible sources of differences: crashes, clocks, snapshots, crash
/// points, nodes that join and leave, and gRPC clients.
const SCENARIOS: [&str; 11] = [
    "swarm",
    "restart-storm",
    "crash-points",
    "skewed-clocks",
    "members-come-and-go",
    "replace-a-lost-disk",
    "change-interrupted",
    "join-under-load",
    "lost-site",
    "etcd-swarm",
    "etcd-snapshots",
];

#[test]
#[ignore = "second tier"]
fn a_seed_gives_the_same_run_in_a_new_process_and_after_other_runs() {
    on_all_cores(SCENARIOS.to_vec(), |scenario| {
        let afresh = WORKERS.execute_in_new_process(&plan(scenario, 1, None));
        let afresh = afresh.expect("the program starts").to_json();
        // The processes are shared with all other tests, so they have usually executed runs before.
        let among_others = clean_run(scenario, 1);
        assert_eq!(afresh.trace_hash, among_others.trace_hash, "{scenario} differs");
    });
}

#[test]
#[ignore = "second tier"]
fn different_seeds_give_different_runs() {
    let [one, two] = [1, 2].map(|seed| clean_run("swarm", seed));
    assert_ne!(one.trace_hash, two.trace_hash);
    assert!(one.coverage["acknowledged-writes"] > 0, "nothing happened");
}
