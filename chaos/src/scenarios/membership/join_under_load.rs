//! Nodes join a busy cluster whose early log entries are purged, so that they receive a snapshot.
//! The sender or the receiver may have a fault meanwhile.

use mainstay_world::Rng;

use super::{other_running_node, settle, wait_for_vote};
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::{Scenario, default_workload, disturbances::inject_random_fault},
    workload::{AdminOp, Workload},
};

pub(in crate::scenarios) const JOIN_UNDER_LOAD: Scenario = Scenario {
    name: "join-under-load",
    summary: "nodes join a busy cluster through a snapshot, during faults of another node and compactions",
    spec,
    workload,
    script,
};

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { spares: 2, log_bytes_min: 16 * 1024, ..ClusterSpec::default() }
}

fn workload(rng: &mut Rng) -> Workload {
    Workload { writers: 6, pause_ms: 5..=40, value_bytes: 600, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.wait_for_writes(300)?;
    for node in driver.spares() {
        let through = other_running_node(driver, node);
        driver.start_to_join(node, through);
        // The fault starts before the node is a member, while it receives the snapshot, or shortly
        // after.
        let ms = driver.rng().between(1..=600);
        driver.run_ms(ms);
        let disturbed = if driver.rng().percent(60) { node } else { driver.random_node() };
        let fault =
            if driver.rng().percent(70) { inject_random_fault(driver, disturbed) } else { None };
        let compact = driver.send(AdminOp::Compact { through });
        let ms = driver.rng().between(100..=6_000);
        driver.run_ms(ms);
        if let Some(fault) = fault {
            driver.end(fault);
        }
        super::restart_ended_nodes(driver);
        driver.restart(disturbed);
        driver.wait_for_admin_op(compact)?;
        wait_for_vote(driver, node)?;
        let snapshot = driver.state(node).and_then(|state| state.snapshot);
        driver.note(format!("node {node} has a vote, and a snapshot at entry {snapshot:?}"));
        driver.wait_for_writes(20)?;
    }
    settle(driver)
}
